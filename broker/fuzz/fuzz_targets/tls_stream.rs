//! TLS records to and from rustls, in any cut and changed on the way.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    coreline_dataplane::net::tls::fuzz::stream(input);
});
