//! Every command and flag of `coreline-bench` that a release had is still there, and the keys of scenario files.

use coreline_testkit::surface;

#[test]
fn nothing_that_a_release_had_is_gone() {
    let mut today = surface::of_command(coreline_bench::cli::definition());
    // Rows of the table of keys begin with the key.
    let keys = coreline_bench::scenario::key_table();
    today.extend(keys.lines().filter_map(|row| Some(format!("key {}", row.strip_prefix("| `")?.split('`').next()?))));
    today.extend(coreline_bench::scenario::names().map(|name| format!("scenario {name}")));
    surface::check("coreline-bench.surface", &today);
}
