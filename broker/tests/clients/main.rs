//! Stock Kafka clients and tools against the real process. The folders without a Rust module hold the client programs.
#![allow(clippy::unwrap_used)]
#![allow(clippy::disallowed_methods, reason = "a test process has no shards: it sleeps while it waits for its brokers")]

mod groups;
mod interop;
mod operations;
mod queues;
mod serializers;
mod start;
mod tools;

/// The program under test.
const CORELINE: &str = env!("CARGO_BIN_EXE_coreline");

/// Runs a command of `coreline` with some input. Returns its standard output, or all its output if it fails.
fn coreline(bootstrap: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    coreline_testkit::cli::run(CORELINE, bootstrap, arguments, input).result()
}
