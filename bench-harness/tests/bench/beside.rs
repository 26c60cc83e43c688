//! The `coreline` executable beside the harness, which a whole build has. Without it a test says so and passes; with `CI=true` it fails.

use std::path::Path;

/// The harness, if `coreline` lies beside it.
pub(crate) fn bench() -> Option<&'static Path> {
    let bench = Path::new(env!("CARGO_BIN_EXE_coreline-bench"));
    if bench.with_file_name("coreline").is_file() {
        return Some(bench);
    }
    coreline_testkit::machine::missing("coreline", "build it with `cargo build -p coreline-broker`");
    None
}

/// That `coreline`.
pub(crate) fn coreline() -> Option<String> {
    Some(bench()?.with_file_name("coreline").display().to_string())
}
