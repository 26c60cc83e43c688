//! The tours of the manual that need other programs. `smoke` has the others.

mod secured_cluster;

use coreline_testkit::{needs, tour};

use crate::CORELINE;

#[test]
fn getting_started_works_as_written() {
    const PAGE: &str = "broker/docs/operate/getting-started.md";
    assert!(tour::has_every_block(PAGE), "{PAGE} has a block that is not marked for the tour");
    needs!("kcat", "curl", "jq");
    tour::run(CORELINE, PAGE);
}
