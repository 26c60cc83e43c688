//! Any calls of other nodes to the controller.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    coreline_broker::cluster::fuzz::calls(input);
});
