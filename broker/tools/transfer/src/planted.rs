//! Deliberate faults of shrink, backup, migration and the standby, which tests must find or recover from.
//!
//! The variable `CORELINE_PLANTED_FAULT` chooses one, or else the simulation. A release build has none of them.

/// A fault that can be planted.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// A shrink merges partitions that have the same key.
    ShrinkMixesKeys,
    /// A backup takes every gap in the offsets for harmless.
    BackupTrustsGaps,
    /// So does a migration.
    MigrationTrustsGaps,
    /// A restore into a cluster in use adds the backup's rules.
    RestoreAddsRules,
    /// A wave of a migration writes the source's rules over those of the operator.
    WaveUndoesOperator,
    /// The promotion of a standby cuts no log.
    PromotionCutsNothing,
    /// A rejoin does not ask which site is the newer one.
    RejoinTrustsAddresses,
    /// A standby deletes every topic that its source lacks.
    AbsenceIsDeletion,
    /// A standby copies the ACLs of its source only once.
    RulesCopiedOnce,
    /// A standby claims each recovery point before the copy has reached it.
    PointCountsEarly,
    /// A promotion fails after it has aborted the open transactions. `tests/cluster/standby/promoting.rs` resumes it.
    PromotionEndsEarly,
    /// A rejoin ends when it has written its point. `tests/cluster/standby/second_loss.rs` has this one and the rest.
    RejoinEndsLocked,
    /// It ends before its first cut.
    RejoinEndsUncut,
    /// A command ends when it has removed a topic in order to copy it anew.
    EndsBeforeCopyingAnew,
    /// `produce` ends when lost records are acknowledged, before it has stored their receipts.
    HandBackEndsEarly,
}

impl Fault {
    pub(crate) fn is_planted(self) -> bool {
        let chosen = || match coreline_client::world::simulated() {
            Some(world) => world.planted().map(str::to_owned),
            None => std::env::var("CORELINE_PLANTED_FAULT").ok(),
        };
        cfg!(debug_assertions) && chosen().is_some_and(|chosen| chosen == format!("{self:?}"))
    }

    /// Ends the command as a kill would.
    pub fn exit_if_planted(self) {
        if self.is_planted() {
            note!("a planted fault");
            assert!(coreline_client::world::simulated().is_none(), "a planted fault");
            std::process::exit(1);
        }
    }
}
