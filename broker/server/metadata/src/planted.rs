//! Deliberate bugs that the simulation of a cluster and the model of replication must find. A release build has none of them.
//!
//! `planted!(Name)` marks the place of a bug. One bug at a time is active, chosen per thread, and only tests choose one.

/// Whether this bug is planted. The `cfg` is that of the crate which asks.
#[macro_export]
macro_rules! is_planted {
    ($bug:ident) => {
        cfg!(any(test, debug_assertions)) && $crate::planted::bugs::PLANTED.get() == Some($crate::planted::bugs::Bug::$bug)
    };
}

pub use is_planted as planted;

/// The list of bugs, and the choice of one.
pub mod bugs {
    use std::cell::Cell;

    macro_rules! bugs {
        ($($(#[doc = $text:literal])+ $name:ident,)+) => {
            /// A bug that can be planted.
            #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
            pub enum Bug {
                $($(#[doc = $text])+ $name,)+
            }

            /// All of them, in order.
            pub const ALL: &[Bug] = &[$(Bug::$name),+];
        };
    }

    bugs! {
        /// The high watermark does not wait for a follower that has not subscribed in this epoch.
        SilentFollowerIgnored,
        /// A follower reports the end of its log, whether or not its durability class is satisfied.
        WatermarkByArrivedEnd,
        /// The high watermark moves below the minimum of in-sync replicas.
        MinIsrIgnored,
        /// A replica stops counting when its removal from the ISR is requested.
        PendingShrinkCounts,
        /// A replica starts counting only when its admission to the ISR is published.
        PendingExpansionIgnored,
        /// The position of a follower counts although its log diverges.
        DivergingCounts,
        /// A subscription of another leader epoch is accepted.
        OldSubscriptionAccepted,
        /// A replica is admitted with its current broker epoch, not with that of its subscription.
        StaleBrokerEpochAdmits,
        /// A replica is admitted at the high watermark, although that is below the start of the epoch.
        AdmittedBeforeEpochStart,
        /// A follower truncates at the leader's end of the epoch without looking at its own.
        OwnEpochEndIgnored,
        /// A follower truncates at its high watermark, which may be behind the leader's.
        TruncatedAtWatermark,
        /// A follower's high watermark is the leader's, whatever its own log has.
        FollowerWatermarkUnbounded,
        /// acks=all is answered when the leader alone has the records. This bug and all after it are outside the model of replication.
        AcknowledgedBeforeFollowers,
        /// Commits leave out late followers however few replicas stay.
        CommittedBelowFloor,
        /// Commits leave out the only follower outside the leader's rack.
        LastRackSkipped,
        /// A slack ends when a member leaves the ISR, whatever the others have.
        SlackEndsWithLeaver,
        /// An answer to a comparison still counts in a later leader epoch, although its replica has acknowledged more since.
        OldAnswerCounts,
        /// A replica that has lost records counts in a comparison.
        LostLogAnswers,
        /// A leader leaves out a follower before the metadata have the slack.
        SlackUnannounced,
        /// A leader ends the slack before all members have caught up.
        SlackEndedEarly,
        /// The high watermark moves although the ISR is in too few racks.
        MinRacksIgnored,
        /// An append that has waited is placed although the lead was lost meanwhile.
        AppendAfterLostLead,
        /// Replicas stay eligible although the ISR is large enough for the high watermark to move without them.
        ElrKept,
        /// A node stays eligible after a stop that the topic's durability class does not survive.
        UncleanNodeEligible,
        /// An eligible replica leads after a start without comparing its log with the others.
        RestartedLogTrusted,
        /// Any live replica is elected when no member of the ISR or ELR is live.
        LeaderFromOutside,
        /// A node with an empty metadata log returns under the member id of its lost one.
        MemberIdKept,
        /// A vote reaches the disk only when its candidate has won.
        VoteNotFlushed,
        /// A start applies the whole metadata log, committed or not.
        AppliedBeforeCommitted,
        /// A coordinator serves when it has read to the high watermark, although its predecessor may have acknowledged more.
        CoordinatorHalfLoaded,
        /// A coordinator outlasts its leader epoch, and its appends are accepted when its node leads again.
        OldCoordinatorAppends,
        /// A task of a streams group is assigned before its owner has given it up.
        TaskAssignedEarly,
        /// A snapshot of the metadata forgets the deleted topics, and offsets count unless their topic is known to be deleted.
        OldOffsetServed,
        /// A replaced directory stays eligible only for partitions that had no leader at that moment.
        EligibleDirectoryForgotten,
        /// A replica takes the producers of all batches that it copies as just seen.
        CopiedProducersKept,
        /// A follower does not check the offsets and epochs of its leader's batches.
        PlacesUnchecked,
        /// A follower keeps nothing of what it cuts after an unclean election.
        OnlyCopyErased,
        /// Health does not ask the leaders whether their writes stand still.
        StallUnreported,
        /// Health overlooks replicas that are out of sync.
        ShortIsrUnreported,
        /// A node whose disk hangs sends ordinary heartbeats.
        HungDiskUnreported,
        /// The guard overlooks a shard that has no turns.
        StuckShardUnnoticed,
        /// A node's heartbeats leave out the links on which large packets vanish.
        VanishingPacketsUnreported,
        /// The controller counts every probation of a node as its first.
        RelapseForgotten,
        /// A node goes by its own clock, whatever the others show.
        OwnClockTrusted,
        /// A write of the metadata log that waits while the log moves to another disk is not repeated there.
        OvertakenWriteDropped,
        /// Followers do not take over from a leader that they cannot reach.
        UnreachableLeaderKept,
        /// Each request for a vote dials anew, and gives up after the election timeout.
        VoteDialsAnew,
        /// The quorum's leader gives its successor one election timeout to hear of a handover, and then stands for election itself.
        QuorumWonBack,
        /// A planned change of leader happens at once, whatever the successor has.
        LeadMovedAtOnce,
        /// acks=1 does not wait for the successor while the controller is asked to let it lead.
        AcknowledgedDuringHandover,
        /// A shard opens a log that the metadata give it, without waiting for the shard that has it.
        LogTakenAtOnce,
        /// A new replica reports records that it has not flushed, so the old one is removed too early.
        RemovedBeforeFlush,
        /// The replicas of a partition without a leader are replaced.
        RepairWithoutLeader,
        /// Repair replaces a replica that was absent during an unclean election.
        RepairAfterUncleanElection,
        /// An imported partition keeps a leader epoch below that of its source.
        EpochNotRaised,
        /// The cluster hands out producer ids that imported batches have.
        ProducerIdsNotMoved,
        /// An open transaction of an importing topic is aborted, because no coordinator here knows it.
        ImportedTransactionAborted,
        /// An import leaves out transaction markers.
        ImportedMarkerSkipped,
        /// An import is acknowledged in the topic's own durability class.
        ImportNotFlushed,
        /// A topic that is imported again under its id finds the logs of the first time.
        OldLogsKept,
        /// A closed topic takes records from producers.
        ClosedTopicTakesRecords,
        /// Records that were acquired for a share consumer but never sent count as delivered.
        UnsentDeliveryCounted,
        /// An offset after the batches that were read is acquired.
        AcquiredBeyondRead,
        /// Offsets that a stored share state does not mention count as finished.
        LoadedHoleArchived,
        /// Offsets that compaction has removed stay available.
        CompactedHoleKept,
        /// The deliveries of a share session that closes do not count.
        ClosedSessionUncounted,
        /// Records stay together up to their last delivery.
        BadRecordTakesBatch,
        /// A share state is not cut where the log was.
        ShareStateOutlivesLog,
        /// The share coordinator takes any write.
        ShareStateUnfenced,
        /// An acknowledgement is answered before its state is committed.
        AcceptedBeforeStored,
        /// A leader delivers to share consumers without a recent word from the share coordinator.
        DeposedLeaderDelivers,
        /// Each shard may fill the limits of a ShareFetch.
        ShareLimitsPerShard,
        /// Each ShareFetch of a session starts with the same partition.
        FirstSharePartitionFixed,
        /// A share session outlives its replacement, and its end releases that one's records.
        OldSessionReleases,
        /// The controller commits a schema although its subject has changed since the node's check.
        StaleSubjectAccepted,
        /// The id of a hard-deleted schema is given out again.
        SchemaIdUsedAgain,
        /// After a loss of metadata, schema ids go on where the remaining entries end.
        SchemaIdsNotJumped,
        /// The balancer moves partitions that an operator has placed.
        OperatorOverruled,
        /// The balancer elects another leader, and leaves the order of the replicas as it is.
        BalancedByElection,
        /// A node whose directories are all cordoned gets new replicas.
        CordonIgnored,
        /// A batch is appended although a marker has come since its permit. This bug and all after it need transactions.
        PermitOutlivesMarker,
        /// A first batch holds up all appends of its shard while it asks the coordinator.
        QueueHeldWhileAsking,
        /// A marker that raises the epoch ends a transaction of that same epoch.
        EqualEpochEndsTransaction,
        /// A second copy of a marker is appended, however late it comes.
        LateMarkerAccepted,
        /// The fence of a transaction raises the epoch by two.
        EpochRaisedTwice,
        /// A transaction is complete when all its markers but one are written.
        UnparkedOneMarkerEarly,
        /// The offset of a transaction replaces one that was committed after it.
        PendingOffsetOrderedByMarker,
        /// The controller takes a pack from a node that no longer leads.
        DeposedLeaderCommitsPack,
        /// Local retention does not stop at the committed tier end.
        LocalDeletionBeforeCommit,
        /// Records above the last stable offset are uploaded.
        UnstableRecordsUploaded,
        /// A leader whose log lacks uploaded records leads as it is.
        LeaderBehindTier,
        /// A leader that begins at the tier end writes no markers for the transactions that are open there.
        TierMarkersNotWritten,
        /// A failed read of the tier gives OFFSET_OUT_OF_RANGE.
        TierFailureResetsOffset,
        /// A sweep removes packs below the local start, not below the log start.
        LivePackSwept,
        /// A node removes objects whatever the store's marker says.
        CopyRemovesObjects,
        /// A new replica does not learn the producers of the tier.
        TierProducersIgnored,
        /// Uploads get only their share of the objective's budget, however much is produced.
        UploadsStarve,
        /// A node applies its own defaults of retention, whatever the other nodes keep.
        OwnDefaultDeletes,
        /// Local retention trusts the commit of a pack, and does not read the store.
        CommitTakenForProof,
        /// A follower of a tiered partition removes what its leader has removed.
        LeadersLocalStartTrusted,
        /// A follower that its leader has outrun drops its records without a look at the store.
        OutrunLogDropped,
        /// An answer from the tier lists an aborted transaction once for each pack that it has records in.
        AbortListedPerPack,
        /// The controller begins copies whatever room their targets have, and cancels them only for a full disk.
        RoomIgnored,
        /// A standby takes the changes of any client.
        StandbyGateOpen,
    }

    thread_local! {
        /// The bug in everything that runs on this thread.
        pub static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }
}
