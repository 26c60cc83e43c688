//! Frames between nodes, in any cut and changed on the way.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    coreline_dataplane::peer::fuzz::frames(input);
});
