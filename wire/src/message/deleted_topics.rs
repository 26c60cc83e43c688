//! Coreline's own API DeletedTopics: lists the deleted topics whose files are still kept, brings one back, or frees it.
//!
//! It is not listed in ApiVersions: a broker that supports [`FEATURE`] has it. Version 0 has request header 1 and response header 0, and
//! a body is postcard, as for [`super::import`]. The rights are those on the name that a topic had.

use serde::{Deserialize, Serialize};

use super::import::Refusal;
use crate::ids::TopicId;

/// The feature from whose level 1 on deleted topics are kept.
pub const FEATURE: &str = "deletion.version";

/// A request, to any broker. Each one can be repeated. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Is answered with the deleted topics that the client may describe, the oldest first.
    List,
    /// Brings a topic back. Needs Delete on its old name and Create on the new one, and Read on the old name if they differ.
    /// The error is GROUP_SUBSCRIBED_TO_TOPIC while consumers may have positions in another topic with that name.
    Undelete {
        /// The deleted topic.
        id: TopicId,
        /// Its name from now on.
        name: String,
        /// A topic that has this name is deleted in the same step. Needs Delete on it.
        replaces: bool,
    },
    /// Removes deleted topics for good. Other ids are skipped. Needs Delete.
    Purge(Vec<TopicId>),
    /// The same as `Undelete`, which gets POLICY_VIOLATION if the ACLs of the new name allow more than those of the old one. From 0.3.0 on.
    #[allow(missing_docs)]
    UndeleteDespiteAcls { id: TopicId, name: String, replaces: bool },
    /// The same again, whatever consumers there are. It follows only GROUP_SUBSCRIBED_TO_TOPIC, so the ACLs are not compared again.
    UndeleteBesideConsumers(TopicId, String, bool),
}

/// A deleted topic that can be brought back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptTopic {
    /// The name that it had.
    pub name: String,
    /// Its name in DescribeLogDirs.
    pub hidden_name: String,
    /// Its id.
    pub id: TopicId,
    /// The number of its partitions.
    pub partitions: i32,
    /// When it was deleted, by the clock of the node that was asked to.
    pub deleted_at_ms: i64,
    /// How long it stays, as counted by the node that answers. The controller's count decides.
    pub left_ms: i64,
}

/// A response. Only [`Request::List`] is answered with topics.
pub type Response = Result<Vec<KeptTopic>, Refusal>;
