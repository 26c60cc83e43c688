//! `Symptom`: the kinds of health's findings, each with its section on the manual's page "Troubleshooting".

use super::Finding;

const PAGE: &str = "docs/operate/troubleshooting.md";

macro_rules! symptoms {
    ($($name:ident: $anchor:literal,)+) => {
        /// A kind of finding. The test `tidy` fails if the page lacks its section.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs)]
        pub enum Symptom {
            $($name,)+
        }

        impl Symptom {
            /// Every kind.
            pub const ALL: &[Symptom] = &[$(Symptom::$name),+];

            fn anchor(self) -> &'static str {
                match self {
                    $(Symptom::$name => $anchor,)+
                }
            }
        }
    };
}

symptoms! {
    NodeDown: "a-node-is-down",
    SickNode: "a-node-is-sick",
    BadLink: "a-bad-link",
    WrongClock: "a-wrong-clock",
    WrongAddress: "a-wrong-address",
    Maintenance: "unfinished-maintenance",
    FullDisk: "a-full-disk",
    FailedDisk: "a-disk-does-not-work",
    DamagedRecords: "damaged-records",
    StoppedWork: "background-work-has-stopped",
    TierFails: "tiered-storage-fails",
    NoLeader: "a-partition-has-no-leader",
    OutOfSync: "replicas-are-out-of-sync",
    TooFewCopies: "too-few-copies",
    TooFewRacks: "too-few-racks",
    LateRecords: "records-that-return-too-late",
    GivenUpJobs: "a-queue-gives-records-up",
    DeletedTopic: "a-deleted-topic",
    ClosedTopic: "a-topic-stays-locked",
    Standby: "a-standby-is-held-up",
    Defaults: "a-default-does-not-apply",
    NoController: "no-controller",
    StaleMetadata: "stale-metadata",
    LostMajority: "a-lost-majority",
    Limit: "a-limit-is-near",
    Certificate: "a-certificate-expires",
    LockedOut: "you-are-locked-out",
    NoAuthorization: "logins-without-acls",
    FutileDenial: "a-denial-does-not-apply-as-written",
    NoRing: "a-node-runs-without-io_uring",
    OpenPort: "a-port-has-no-authentication",
}

impl Symptom {
    /// The page and the section that have its steps.
    pub fn place(self) -> String {
        format!("{PAGE}#{}", self.anchor())
    }

    /// Makes a finding of this kind.
    pub fn finding(self, what: impl Into<String>, next: impl Into<String>) -> Finding {
        Finding { what: what.into(), next: next.into(), see: self.place() }
    }
}
