//! The tours that need only `coreline` and a shell.

use coreline_testkit::tour;

use crate::CORELINE;

#[test]
fn the_readme_works_as_written() {
    assert!(tour::has_every_block("README.md"), "the README has a block that is not marked for the tour");
    tour::run(CORELINE, "README.md");
}

#[test]
fn the_reference_of_the_commands_works_as_written() {
    tour::run(CORELINE, "broker/docs/reference/cli.md");
}
