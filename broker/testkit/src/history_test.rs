//! Shows that `History` accepts a correct log and finds each kind of fault.

use bytes::Bytes;

use crate::history::{CheckResult, History, value};

/// A log of producer 7 with these record numbers.
fn log(start: i64, numbers: &[u64]) -> Vec<(i64, Bytes)> {
    (start..).zip(numbers.iter().map(|number| Bytes::from(value((7, *number), 5)))).collect()
}

/// Records 0 to 2 are acknowledged.
fn history() -> History {
    let mut history = History::default();
    history.acknowledged(0, 0, &[(7, 0), (7, 1), (7, 2)]).unwrap();
    history
}

#[track_caller]
fn finds(verdict: CheckResult, words: &str) {
    assert!(verdict.as_ref().is_err_and(|error| error.contains(words)), "{verdict:?} does not say {words:?}");
}

#[test]
fn the_checker_finds_lost_doubled_reordered_and_changed_records() {
    assert_eq!(history().check(0, 0, &log(0, &[0, 1, 2])), Ok(()));
    assert_eq!(history().check(0, 0, &log(0, &[0, 1, 2, 3])), Ok(()), "a record may be stored although its response was lost");
    finds(history().check(0, 0, &log(0, &[0, 1])), "are lost");
    finds(history().check(0, 0, &log(0, &[0, 2, 3])), "is lost");
    finds(history().check(0, 1, &log(1, &[1, 2])), "the log starts at 1");
    finds(history().check(0, 0, &log(0, &[0, 1, 2, 2])), "doubled");
    finds(history().check(0, 0, &log(0, &[0, 1, 2, 4, 3])), "reordered");
    finds(history().acknowledged(0, 2, &[(8, 0)]), "is lost");
    finds(history().acknowledged(0, 3, &[(7, 2)]), "doubled");
    finds(history().read(0, 0, 3, &[(0, Bytes::from_static(b"7-0-ab"))]), "changed");
    finds(history().read(0, 0, 3, &log(1, &[1])), "expected offset 0");
    finds(history().read(0, 0, 2, &log(0, &[0, 1, 2])), "high watermark");
}

#[test]
fn the_checker_accepts_deletions_that_a_client_asked_for() {
    let mut history = history();
    history.acknowledged(0, 3, &[(7, 3)]).unwrap();
    assert_eq!((history.delete_before(0, 2), history.start(0, 2)), (2, Ok(())));
    finds(history.start(0, 3), "are lost");
    assert_eq!((history.delete_before(0, 9), history.check(0, 3, &log(3, &[3]))), (3, Ok(())));
}

#[test]
fn the_checker_accepts_losses_only_after_it_is_told_to() {
    let mut history = history();
    finds(history.latest(0, 3, 1), "are lost");
    history.excuse();
    assert_eq!((history.latest(0, 3, 1), history.check(0, 0, &log(0, &[0, 2]))), (Ok(()), Ok(())));
}

#[test]
fn the_checker_finds_deleted_records_that_are_back() {
    let mut history = history();
    history.deleting(0, 3);
    assert_eq!(history.check(0, 0, &log(0, &[0, 1, 2])), Ok(()), "the request may have been lost");
    history.deleted(0, 3);
    finds(history.check(0, 0, &log(0, &[0, 1, 2])), "were deleted");
    assert_eq!(history.check(0, 3, &[]), Ok(()));
}

#[test]
fn after_a_power_cut_the_checker_accepts_gaps_but_no_new_loss() {
    let after_cut = || {
        let mut history = history();
        history.forget();
        history.acknowledged(0, 1, &[(7, 3)]).unwrap();
        history
    };
    assert_eq!(after_cut().check(0, 0, &log(0, &[0, 3])), Ok(()));
    finds(after_cut().check(0, 0, &log(0, &[0])), "are lost");
    finds(after_cut().check(0, 0, &log(0, &[0, 3, 1])), "reordered");
}

#[test]
fn the_checker_finds_committed_offsets_that_go_back() {
    let mut history = History::default();
    [5, 8, 9].into_iter().for_each(|offset| history.committing("g", 0, offset));
    assert_eq!(history.committed("g", 0, None, None), Ok(()));
    assert_eq!(history.committed("g", 0, None, Some(8)), Ok(()));
    let floor = history.floor("g", 0);
    finds(history.committed("g", 0, floor, Some(5)), "goes back");
    finds(history.committed("g", 0, floor, None), "goes back");
    finds(history.committed("g", 0, floor, Some(10)), "nobody has committed");
    history.commit_timed_out("g", 0, 5);
    assert_eq!(history.committed("g", 0, floor, Some(5)), Ok(()));
}
