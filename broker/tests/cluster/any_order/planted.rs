//! Tests the test: each fault of `broker/tools/transfer/src/planted.rs` must make some seed fail, with the right complaint.

use coreline_testkit::nodes::report;

use super::operation::{Operation, mix};
use super::world::nodes_of;

/// Every fault must be found below this seed.
const SEEDS_MAX: u64 = 2_000;

struct Planted {
    name: &'static str,
    /// Only the seeds that draw from these operations are run.
    needs: &'static [Operation],
    /// One of these is part of the right complaint.
    complaints: &'static [&'static str],
}

const RETURNED: &[&str] = &["a deleted key has a value again", "an aborted or uncommitted record is read"];
/// With `--verify`, the cutover finds the difference itself.
const RETURNED_OR_DIFFERS: &[&str] = &[RETURNED[0], RETURNED[1], "the target differs from the source"];

const FAULTS: [Planted; 5] = [
    Planted { name: "ShrinkMixesKeys", needs: &[Operation::Shrink], complaints: &["an old value wins"] },
    Planted { name: "BackupTrustsGaps", needs: &[Operation::Backup, Operation::Purge], complaints: RETURNED },
    Planted { name: "MigrationTrustsGaps", needs: &[Operation::Migrate, Operation::Purge], complaints: RETURNED_OR_DIFFERS },
    Planted { name: "RestoreAddsRules", needs: &[Operation::Restore], complaints: &["rights have changed"] },
    Planted { name: "WaveUndoesOperator", needs: &[Operation::Migrate], complaints: &["undone a change of the operator"] },
];

#[test]
#[ignore = "long: it runs seeds until each fault is found; `CORELINE_PLANTED=NAME` selects one"]
fn every_planted_fault_is_found() {
    let chosen = std::env::var("CORELINE_PLANTED").ok();
    let faults = Vec::from_iter(FAULTS.iter().filter(|fault| chosen.as_ref().is_none_or(|name| name == fault.name)));
    assert!(!faults.is_empty(), "there is no fault {chosen:?}");
    for fault in faults {
        let can_find = |seed: &u64| nodes_of(*seed) == 1 && fault.needs.iter().all(|needed| mix(*seed).contains(needed));
        let failures = (0..SEEDS_MAX).filter(can_find).filter_map(|seed| super::run(seed, Some(fault.name)).err());
        let mut failures = failures.inspect(|failure| report(&format!("{}: {failure}", fault.name)));
        let is_found = failures.any(|failure| fault.complaints.iter().any(|complaint| failure.contains(complaint)));
        assert!(is_found, "no seed below {SEEDS_MAX} finds {}", fault.name);
    }
}
