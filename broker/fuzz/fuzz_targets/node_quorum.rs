//! Any entries, records and snapshots of the metadata quorum.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    coreline_broker::cluster::fuzz::quorum(input);
});
