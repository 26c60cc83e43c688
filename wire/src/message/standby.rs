//! The requests that make a cluster the standby of another one, and end that. They travel as [`Control::Standby`].
//!
//! A cluster is a standby while it has the closed topic [`TOPIC`]. All its other topics are then closed too, obey the run of that topic,
//! and have its source. Clients cannot create topics. The requests need the feature `safety.version`.
//!
//! [`Control::Standby`]: super::import::Control::Standby

use serde::{Deserialize, Serialize};

use super::import::{Refusal, Run};
use super::site::{Promotion, Watch};
use crate::ids::{TopicId, TopicPartition};

/// Its note says who copies, and its last record has the newest recovery point.
pub const TOPIC: &str = "__coreline-standby";
/// The source of a standby's topics is this and the cluster id of the other site.
pub const SOURCE: &str = "standby of cluster ";
/// The note of a topic that was undeleted on a standby. The command reads it as JSON.
pub const UNDELETED_NOTE: &str = r#"{"is_undeleted":true}"#;

/// What a standby says when it refuses a change.
pub const REFUSAL: &str = "This cluster is a standby: use the live site, or run `coreline standby promote`.";

/// Whether the note of a standby's topic says what [`UNDELETED_NOTE`] says. A command may have added fields.
pub fn is_undeleted(note: &str) -> bool {
    note.contains(UNDELETED_NOTE.trim_matches(['{', '}']))
}

/// Whether a client follows its bootstrap name to the live site while the old site still answers. `software` is the name and the version of
/// its library, with a space between them. `None` for a library that has not been tried.
pub fn follows_a_switch(software: &str) -> Option<bool> {
    let (name, version) = software.split_once(' ')?;
    // Some bindings of librdkafka have versions of their own, and name that of the library after them.
    let (version, first) = match (name, version.rsplit_once("rdkafka-")) {
        ("apache-kafka-java", _) => (version, (4, 0)),
        (_, Some((_, version))) => (version, (2, 16)),
        ("librdkafka" | "confluent-kafka-go" | "confluent-kafka-dotnet", _) => (version, (2, 16)),
        _ => return None,
    };
    let mut numbers = version.trim_start_matches('v').split(['.', '-']).map(|number| number.parse::<u32>().ok());
    let (major, minor) = (numbers.next()??, numbers.next()??);
    // Confluent Platform numbers Java's client in its own way: its 8.0 is Kafka's 4.0.
    let is_of_platform = name == "apache-kafka-java" && (version.ends_with("-ccs") || version.ends_with("-ce"));
    Some(if is_of_platform { major >= 8 } else { (major, minor) >= first })
}

/// Whether a topic holds the records of another one while a standby copies that anew. Its name is [`TOPIC`], a hyphen and that topic's id.
pub fn is_fallback(name: &str) -> bool {
    name.strip_prefix(TOPIC).is_some_and(|rest| rest.starts_with('-'))
}

/// Unless a variant says otherwise, the answer is that of other [controls](super::import::Control). Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Begins a run that has all topics. The answer names [`TOPIC`].
    Take {
        /// What the caller has found. If that has changed, the error is PRODUCER_FENCED.
        claim: Claim,
        /// It begins with [`SOURCE`].
        source: String,
        /// The new note of [`TOPIC`].
        note: String,
    },
    /// Opens all topics and removes [`TOPIC`]. It does nothing on a cluster that is no standby.
    Open {
        /// The run that has them.
        run: Run,
    },
    /// Truncates logs on all their replicas, also on those that return later. POLICY_VIOLATION if the tier has such records.
    Cut {
        /// The run that has the topic.
        run: Run,
        /// The topic.
        topic: TopicId,
        /// By partition.
        cuts: Vec<(i32, Cut)>,
    },
    /// Promises that no log will be cut below these offsets. Compaction and uploads to the tier stay below them. Without offsets,
    /// it only checks the run.
    Settle {
        /// The run that has the topics.
        run: Run,
        /// By topic and partition.
        offsets: Vec<(TopicId, Vec<(i32, i64)>)>,
    },
    /// The broker that is asked writes one file to its `lost/tails/`, unless it has that. The batches follow the request as they are.
    Keep {
        /// Whose records they are.
        partition: TopicPartition,
        /// The kind of the file.
        kind: TailKind,
    },
    /// Is answered with [`CredentialsResponse`]. Only for administrators.
    Credentials {
        /// The checksum of the encoded list that the caller has already.
        known: Option<u32>,
    },
    /// Sets and removes credentials on a standby, at most one for each user. Only for administrators.
    SetCredentials(Vec<(Login, Option<Keys>)>),
    /// As [`PauseCommits`](super::import::Control::PauseCommits), but answered when the commits that were under way have all their markers.
    DrainCommits {
        /// The longest time of the pause.
        ms: u32,
    },
    /// Ends that pause. REQUEST_TIMED_OUT unless the broker has sent no marker of a commit since its answer.
    ResumeCommits {
        /// Its name.
        pause: u64,
    },
    /// Notes where the copies end before a promotion. The logs no longer show that when retention has passed those offsets.
    Fork {
        /// The run that has the topics.
        run: Run,
        /// By topic and partition.
        forks: Vec<(TopicId, Vec<(i32, Fork)>)>,
    },
    /// Is answered with [`ForkResponse`].
    ForkOf(TopicPartition),
    /// Renames a [fallback](is_fallback). A topic that has the name is deleted in the same step.
    Reinstate {
        /// The run that has the topics.
        run: Run,
        /// The fallback.
        topic: TopicId,
        /// Its name from now on.
        name: String,
        /// The time of that deletion.
        now_ms: i64,
    },
    /// Is answered with a [`Look`](super::site::Look). This and all later variants need [`FEATURE`](super::site::FEATURE).
    Look,
    /// Is answered with those of these topics that the site is known to have deleted.
    Removed(Vec<TopicId>),
    /// As `Open`, and counts the promotion.
    Promote {
        /// The run that has the topics.
        run: Run,
        /// What the site remembers of it.
        promotion: Promotion,
    },
    /// Tells a live site about its standby. Any other site ignores it.
    Report {
        /// The first producer id of the site that is meant.
        site: Option<i64>,
        /// What it remembers.
        watch: Watch,
    },
    /// A live site forgets the standby with this address, or all.
    Forget(Option<String>),
    /// Is answered with the [`Room`] of the broker that is asked.
    Room,
    /// Notes the [gaps](super::gaps) that closed topics have just got. The leader that has appended them asks for this.
    Gaps {
        /// The run that has the topics.
        run: Run,
        /// By topic and partition.
        gaps: Vec<(TopicId, Vec<(i32, std::ops::Range<i64>)>)>,
    },
}

/// The bytes that a node can add to its `lost/tails/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// Within `log.dir.lost.max.bytes`.
    pub allowed_bytes: u64,
    /// On its disk, beside the reserve. `None` if that is not known.
    pub free_bytes: Option<u64>,
}

impl Request {
    /// Whether it needs [`FEATURE`](super::site::FEATURE).
    pub fn needs_feature(&self) -> bool {
        matches!(
            self,
            Request::Promote { .. }
                | Request::Gaps { .. }
                | Request::Report { .. }
                | Request::Forget(_)
                | Request::Take { claim: Claim::Live { .. }, .. }
        )
    }
}

/// The state in which a command expects the cluster that it takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Claim {
    /// It has no topics but internal ones.
    Empty,
    /// It is a standby in this run.
    Run(Run),
    /// Any state. Open topics are closed with [`Purpose::Handover`](super::import::Purpose::Handover).
    Lock {
        /// The wall clock, which the broker that is asked fills in. Its clients are told to bootstrap again for a while from then on.
        now_ms: i64,
    },
    /// As `Lock`, for a live site that has counted so many promotions. Needs [`FEATURE`](super::site::FEATURE).
    Live {
        /// See [`Site::promotions`](super::site::Site::promotions).
        promotions: u32,
        /// As for `Lock`.
        now_ms: i64,
    },
}

/// Whether the records of a file in `lost/tails/` are to be sent again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TailKind {
    /// The file may have their only copy.
    #[default]
    Lost,
    /// A standby has cut them at a promotion, or after that of another one. The old site had them too, and its rejoin keeps them.
    Promotion,
    /// A rejoin could not tell whether the live site has had them, because that has deleted their offsets.
    Doubtful,
}

impl TailKind {
    /// All kinds.
    pub const ALL: [TailKind; 3] = [TailKind::Lost, TailKind::Promotion, TailKind::Doubtful];

    /// The end of a file's name.
    pub fn extension(self) -> &'static str {
        match self {
            TailKind::Lost => "tail",
            TailKind::Promotion => "promotion",
            TailKind::Doubtful => "doubtful",
        }
    }
}

/// The end of a log that is void. The metadata log stores this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The first offset that goes.
    pub offset: i64,
    /// No void batch has a later leader epoch, and every batch that takes the place of one has.
    pub last_epoch: i32,
}

/// The end of what a promoted site has copied of a log. The metadata log stores this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The first offset that is its own.
    pub offset: i64,
    /// The leader epoch of the batch before it.
    pub last_epoch: i32,
}

/// `None` if the partition was no copy at the last promotion.
pub type ForkResponse = Result<Option<Fork>, Refusal>;

/// A user's name with Kafka's code of a SCRAM mechanism.
pub type Login = (String, i8);

/// What a broker stores in place of a password (RFC 5802).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Keys {
    pub salt: Vec<u8>,
    pub iterations: u32,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(hidden)")
    }
}

/// All credentials in the order of their logins; `None` if the caller has them.
pub type CredentialsResponse = Result<Option<Vec<(Login, Keys)>>, Refusal>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_libraries_that_are_known_to_move_are_promised() {
        for (software, moves) in [
            ("librdkafka 2.16.0", Some(true)),
            ("librdkafka 2.15.1", Some(false)),
            ("librdkafka 2.2.0", Some(false)),
            ("confluent-kafka-python 2.14.0-rdkafka-2.14.0", Some(false)),
            ("confluent-kafka-javascript 1.9.0-librdkafka-2.17.0", Some(true)),
            ("apache-kafka-java 3.9.1", Some(false)),
            ("apache-kafka-java 4.0.0", Some(true)),
            ("apache-kafka-java 7.9.0-ccs", Some(false)),
            ("apache-kafka-java unknown", None),
            ("kgo 1.22.4", None),
            ("", None),
        ] {
            assert_eq!(follows_a_switch(software), moves, "{software}");
        }
    }
}
