//! The operations, and the mix of them that a seed draws from.

use coreline_testkit::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Produce,
    Transaction,
    Commit,
    Work,
    Grow,
    Shrink,
    MakeAnew,
    Undelete,
    ChangePolicy,
    Purge,
    Trim,
    ChangeRule,
    Backup,
    Restore,
    Replace,
    Migrate,
    CutOver,
    CancelMigration,
    Kill,
    MoveFolder,
    DiskAway,
    OnlyCopyAway,
}

/// Operations that often meet. A seed draws from a few of these, so that it gets deep into them within few steps.
const THEMES: [&[Operation]; 8] = {
    use Operation::*;
    [
        &[Grow, Shrink, Produce],
        &[Work, Work, Commit, Grow, Undelete],
        &[Transaction, Transaction, Commit, Undelete],
        &[Purge, Purge, ChangePolicy, Trim],
        &[Backup, Backup, Restore, Restore, Replace, ChangeRule],
        &[Migrate, Migrate, CutOver, CancelMigration, ChangeRule, ChangeRule, ChangeRule],
        &[Kill, MoveFolder, DiskAway, OnlyCopyAway],
        &[MakeAnew, Undelete, Trim, Commit, Kill, OnlyCopyAway],
    ]
};

/// The operations of a seed. One that stands here twice is drawn twice as often.
pub(super) fn mix(seed: u64) -> Vec<Operation> {
    let mut random = Random::new(!seed);
    let mut operations = vec![Operation::Produce; 2];
    // Any eight seeds in a row have all themes.
    operations.extend(THEMES[seed as usize % THEMES.len()]);
    for _ in 0..1 + random.below(3) {
        operations.extend(THEMES[random.below(THEMES.len() as u64) as usize]);
    }
    operations
}
