//! The `coreline` executable beside the harness, which a whole build has. Without it a test says so and passes; with `CI=true` it fails.

use std::path::Path;

/// The harness, if `coreline` lies beside it.
pub(crate) fn bench() -> Option<&'static Path> {
    let bench = Path::new(env!("CARGO_BIN_EXE_coreline-bench"));
    if bench.with_file_name("coreline").is_file() {
        return Some(bench);
    }
    assert!(std::env::var("CI").as_deref() != Ok("true"), "no coreline beside {}", bench.display());
    #[allow(clippy::print_stderr)] // A skip that nobody sees is a lie.
    {
        eprintln!("SKIPPED: no coreline beside {}; build it with: cargo build -p coreline-broker", bench.display());
    }
    None
}
