//! Any messages of a follower to its leader.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    coreline_dataplane::replication::fuzz::session(input);
});
