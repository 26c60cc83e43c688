//! [`GroupClient`]: sends requests from the handlers of any shard to the group coordinator, directly on its own shard and over the mesh
//! from others.
//!
//! A call may take minutes, for example a parked JoinGroup. Dropping its future cancels it, so a transport over the mesh must drop the
//! driver's future together with the caller's.

use std::rc::Rc;

use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::streams_group_describe::DescribedStreamsGroup;

use crate::messages::{
    CommitAnswer, ConsumerDescribeAnswer, ConsumerHeartbeat, ConsumerHeartbeatAnswer, DescribeAnswer, FetchAnswer, GroupRequest,
    GroupResponse, Heartbeat, JoinAnswer, JoinGroup, LeaveAnswer, LeaveGroup, ListAnswer, ListGroups, OffsetCommit, OffsetDelete,
    OffsetDeleteAnswer, OffsetFetch, ShareHeartbeat, ShareStep, ShareTopics, StreamsAnswer, StreamsHeartbeat, SyncAnswer, SyncGroup,
};
use crate::{CoordinatorLog, GroupDriver, LocalFuture, Runtime};

/// Sends a request to the driver and returns its response. Implemented by [`crate::GroupDriver`] and by the mesh.
pub trait GroupTransport {
    /// Returns the response, or a refusal with `COORDINATOR_NOT_AVAILABLE` if the coordinator cannot be reached. Dropping the future
    /// cancels the request.
    fn call(&self, request: GroupRequest) -> LocalFuture<'static, GroupResponse>;
}

impl<L: CoordinatorLog, R: Runtime> GroupTransport for GroupDriver<L, R> {
    fn call(&self, request: GroupRequest) -> LocalFuture<'static, GroupResponse> {
        let driver = self.clone();
        Box::pin(async move {
            match request {
                GroupRequest::Locate => GroupResponse::Located(driver.locate().await),
                request => driver.call(request).await,
            }
        })
    }
}

/// A shard's client of the group coordinator. Cheap to clone.
#[derive(Clone)]
pub struct GroupClient {
    transport: Rc<dyn GroupTransport>,
}

impl GroupClient {
    /// Creates the client on the coordinator's own shard, which calls the driver directly.
    pub fn local<L: CoordinatorLog, R: Runtime>(driver: &GroupDriver<L, R>) -> Self {
        GroupClient::new(Rc::new(driver.clone()))
    }

    /// Creates a client that uses `transport`.
    pub fn new(transport: Rc<dyn GroupTransport>) -> Self {
        GroupClient { transport }
    }

    /// Sends any request.
    pub async fn call(&self, request: GroupRequest) -> GroupResponse {
        self.transport.call(request).await
    }

    /// Checks whether the coordinator is available. Creates `__consumer_offsets` on first use.
    pub async fn locate(&self) -> ErrorCode {
        match self.call(GroupRequest::Locate).await {
            GroupResponse::Located(error) => error,
            other => mismatch(&other),
        }
    }

    /// JoinGroup.
    pub async fn join(&self, request: JoinGroup) -> JoinAnswer {
        match self.call(GroupRequest::Join(request)).await {
            GroupResponse::Join(answer) => answer,
            other => JoinAnswer::error(mismatch(&other), ""),
        }
    }

    /// SyncGroup.
    pub async fn sync(&self, request: SyncGroup) -> SyncAnswer {
        match self.call(GroupRequest::Sync(request)).await {
            GroupResponse::Sync(answer) => answer,
            other => SyncAnswer::error(mismatch(&other)),
        }
    }

    /// Heartbeat.
    pub async fn heartbeat(&self, request: Heartbeat) -> ErrorCode {
        match self.call(GroupRequest::Heartbeat(request)).await {
            GroupResponse::Heartbeat(error) => error,
            other => mismatch(&other),
        }
    }

    /// LeaveGroup.
    pub async fn leave(&self, request: LeaveGroup) -> LeaveAnswer {
        match self.call(GroupRequest::Leave(request)).await {
            GroupResponse::Leave(answer) => answer,
            other => LeaveAnswer { error: mismatch(&other), members: Vec::new() },
        }
    }

    /// OffsetCommit.
    pub async fn commit(&self, request: OffsetCommit) -> CommitAnswer {
        match self.call(GroupRequest::Commit(request)).await {
            GroupResponse::Commit(answer) => answer,
            other => {
                mismatch(&other);
                CommitAnswer::default()
            }
        }
    }

    /// OffsetFetch of one group.
    pub async fn fetch(&self, request: OffsetFetch) -> FetchAnswer {
        match self.call(GroupRequest::Fetch(request)).await {
            GroupResponse::Fetch(answer) => answer,
            other => FetchAnswer { error: mismatch(&other), topics: Vec::new() },
        }
    }

    /// ListGroups.
    pub async fn list(&self, request: ListGroups) -> ListAnswer {
        match self.call(GroupRequest::List(request)).await {
            GroupResponse::Listed(answer) => answer,
            other => ListAnswer { error: mismatch(&other), groups: Vec::new() },
        }
    }

    /// DescribeGroups of one group.
    pub async fn describe(&self, group_id: String) -> DescribeAnswer {
        match self.call(GroupRequest::Describe(group_id)).await {
            GroupResponse::Described(answer) => answer,
            other => DescribeAnswer { error: mismatch(&other), ..DescribeAnswer::default() },
        }
    }

    /// DeleteGroups of one group.
    pub async fn delete(&self, group_id: String) -> ErrorCode {
        match self.call(GroupRequest::Delete(group_id)).await {
            GroupResponse::Deleted(error) => error,
            other => mismatch(&other),
        }
    }

    /// OffsetDelete.
    pub async fn delete_offsets(&self, request: OffsetDelete) -> OffsetDeleteAnswer {
        match self.call(GroupRequest::DeleteOffsets(request)).await {
            GroupResponse::DeletedOffsets(answer) => answer,
            other => OffsetDeleteAnswer { error: mismatch(&other), topics: Vec::new() },
        }
    }

    /// ConsumerGroupHeartbeat.
    pub async fn consumer_heartbeat(&self, request: ConsumerHeartbeat) -> ConsumerHeartbeatAnswer {
        match self.call(GroupRequest::ConsumerHeartbeat(Box::new(request))).await {
            GroupResponse::ConsumerHeartbeat(answer) => answer,
            other => ConsumerHeartbeatAnswer::error(mismatch(&other), None),
        }
    }

    /// ConsumerGroupDescribe of one group.
    pub async fn consumer_describe(&self, group_id: String) -> ConsumerDescribeAnswer {
        match self.call(GroupRequest::ConsumerDescribe(group_id)).await {
            GroupResponse::ConsumerDescribe(answer) => *answer,
            other => ConsumerDescribeAnswer::error(mismatch(&other), None),
        }
    }

    /// ShareGroupHeartbeat.
    pub async fn share_heartbeat(&self, request: ShareHeartbeat) -> ConsumerHeartbeatAnswer {
        match self.call(GroupRequest::ShareHeartbeat(Box::new(request))).await {
            GroupResponse::ConsumerHeartbeat(answer) => answer,
            other => ConsumerHeartbeatAnswer::error(mismatch(&other), None),
        }
    }

    /// ShareGroupDescribe of one group.
    pub async fn share_describe(&self, group_id: String) -> ConsumerDescribeAnswer {
        match self.call(GroupRequest::ShareDescribe(group_id)).await {
            GroupResponse::ConsumerDescribe(answer) => *answer,
            other => ConsumerDescribeAnswer::error(mismatch(&other), None),
        }
    }

    /// A step of an administrator on a share group.
    pub async fn share_admin(&self, group_id: &str, step: ShareStep) -> Result<ShareTopics, ErrorCode> {
        match self.call(GroupRequest::ShareAdmin(group_id.to_owned(), step)).await {
            GroupResponse::ShareAdmin(answer) => answer,
            other => Err(mismatch(&other)),
        }
    }

    /// StreamsGroupHeartbeat.
    pub async fn streams_heartbeat(&self, request: StreamsHeartbeat) -> StreamsAnswer {
        match self.call(GroupRequest::StreamsHeartbeat(Box::new(request))).await {
            GroupResponse::StreamsHeartbeat(answer) => *answer,
            other => StreamsAnswer::error(mismatch(&other)),
        }
    }

    /// StreamsGroupDescribe of one group.
    pub async fn streams_describe(&self, group_id: String) -> DescribedStreamsGroup {
        match self.call(GroupRequest::StreamsDescribe(group_id)).await {
            GroupResponse::StreamsDescribe(answer) => *answer,
            other => DescribedStreamsGroup { error: mismatch(&other), ..Default::default() },
        }
    }
}

/// Reports a response that does not match the request, which is a bug of the transport.
fn mismatch(response: &GroupResponse) -> ErrorCode {
    debug_assert!(false, "answer of another kind: {response:?}");
    tracing::error!(?response, "the group coordinator's answer is of another kind than the request");
    ErrorCode::UnknownServerError
}
