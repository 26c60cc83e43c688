//! Deliberate bugs that the model of replication (`replication/model_test/`) must find. They exist only in unit tests.
//!
//! `planted!(Name)` marks the place of a bug and is false in every other build. One bug at a time is active, chosen per thread.

#[cfg(not(test))]
macro_rules! planted {
    ($bug:ident) => {
        false
    };
}

#[cfg(test)]
macro_rules! planted {
    ($bug:ident) => {
        crate::partition::planted::bugs::PLANTED.get() == Some(crate::partition::planted::bugs::Bug::$bug)
    };
}

pub(crate) use planted;

#[cfg(test)]
pub(crate) mod bugs {
    use std::cell::Cell;

    macro_rules! bugs {
        ($($(#[doc = $text:literal])+ $name:ident,)+) => {
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            pub(crate) enum Bug {
                $($(#[doc = $text])+ $name,)+
            }

            pub(crate) const ALL: &[Bug] = &[$(Bug::$name),+];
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
    }

    thread_local! {
        pub(crate) static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }
}
