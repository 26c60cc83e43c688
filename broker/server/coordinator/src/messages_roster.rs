//! Requests about share groups and streams groups, and their responses. Part of [`crate::messages`].

use std::collections::BTreeSet;

use bytes::Bytes;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_heartbeat::{InternalTopic, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use coreline_wire::{ErrorCode, TopicId};

use crate::group::share::StateTopic;
use crate::messages::{GroupRequest, GroupResponse};

/// How long a [`ShareStep::Hold`] lasts if it is not released.
pub const HOLD_MS: u32 = 20_000;

/// A heartbeat of a member of a share group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareHeartbeat {
    /// The group.
    pub group_id: String,
    /// The id that the member has chosen.
    pub member_id: String,
    /// 0 joins, -1 leaves.
    pub member_epoch: i32,
    /// Its rack, if that has changed.
    pub rack_id: Option<String>,
    /// Its subscription, if that has changed.
    pub topics: Option<BTreeSet<String>>,
    /// The client's name for itself.
    pub client_id: String,
    /// Its address, `/127.0.0.1`.
    pub client_host: String,
}

/// The coordinator's part in an administrator's work on the delivery state of a share group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareStep {
    /// Changes nothing.
    List,
    /// Keeps members and other administrators out of an empty group.
    Hold {
        /// Partitions that get state. With a list, a missing group is created.
        add: Option<Vec<StateTopic>>,
    },
    /// Ends a hold.
    Release {
        /// See [`ShareTopics::hold`].
        hold: i64,
        /// Topics whose state is deleted.
        forget: Vec<TopicId>,
    },
    /// Deletes a held group whose state is deleted.
    Delete {
        /// See [`ShareTopics::hold`].
        hold: i64,
    },
}

/// The answer to a [`ShareStep`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareTopics {
    /// Identifies the hold.
    pub hold: i64,
    /// The partitions that may have delivery state. Their topics may be deleted by now.
    pub topics: Vec<StateTopic>,
}

/// A heartbeat of a member of a streams group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamsHeartbeat {
    /// As it was sent.
    pub request: StreamsGroupHeartbeatRequest,
    /// The client's name for itself.
    pub client_id: String,
    /// Its address, `/127.0.0.1`.
    pub client_host: String,
}

/// The answer to it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamsAnswer {
    /// For the member.
    pub response: StreamsGroupHeartbeatResponse,
    /// For the handler to create, with the member's rights.
    pub missing_topics: Vec<InternalTopic>,
    /// Stands for the response's `partitions_by_user_endpoint`, which the members of a large group share.
    pub encoded_endpoints: Option<Bytes>,
}

impl StreamsAnswer {
    /// A refusal.
    pub fn error(error: ErrorCode) -> Self {
        StreamsAnswer { response: StreamsGroupHeartbeatResponse { error, ..Default::default() }, ..StreamsAnswer::default() }
    }

    /// The body of the response.
    pub fn encoded(&self, version: i16) -> Vec<u8> {
        let mut body = self.response.encoded(version);
        if let Some(endpoints) = &self.encoded_endpoints {
            // The body ends with a null array in their place, and no tagged fields.
            assert!(body.ends_with(&[0, 0]) && self.response.partitions_by_user_endpoint.is_none(), "{:?}", self.response);
            body.truncate(body.len() - 2);
            body.reserve_exact(endpoints.len() + 1);
            body.extend_from_slice(endpoints);
            body.push(0);
        }
        body
    }
}

impl GroupRequest {
    /// Whether it gets or keeps a place in a group.
    pub fn is_of_member(&self) -> bool {
        use GroupRequest::{ConsumerHeartbeat, Heartbeat, Join, ShareHeartbeat, StreamsHeartbeat, Sync};
        matches!(self, Join(_) | Sync(_) | Heartbeat(_) | ConsumerHeartbeat(_) | ShareHeartbeat(_) | StreamsHeartbeat(_))
    }

    /// Whether it creates its share group or streams group if that is missing.
    pub(crate) fn creates_roster(&self) -> bool {
        match self {
            GroupRequest::ShareHeartbeat(asked) => asked.member_epoch == 0,
            GroupRequest::StreamsHeartbeat(asked) => asked.request.member_epoch == 0,
            other => matches!(other, GroupRequest::ShareAdmin(_, ShareStep::Hold { add: Some(_) })),
        }
    }
}

impl GroupResponse {
    /// Adds the reason to a refusal that has a place for it.
    pub(crate) fn with_message(mut self, message: String) -> Self {
        match &mut self {
            GroupResponse::ConsumerHeartbeat(answer) => answer.message = Some(message),
            GroupResponse::ConsumerDescribe(answer) => answer.message = Some(message),
            GroupResponse::StreamsHeartbeat(answer) => answer.response.message = Some(message),
            GroupResponse::StreamsDescribe(answer) => answer.message = Some(message),
            _ => {}
        }
        self
    }
}
