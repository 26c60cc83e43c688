//! Any TLS records from an end that has the keys.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    coreline_dataplane::net::tls::fuzz::forged(input);
});
