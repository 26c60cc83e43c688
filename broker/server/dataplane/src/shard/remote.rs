//! Messages between the metadata shard and the others: requests to its controller and group coordinator, and its publications.

use coreline_wire::error_code::ErrorCode;
use futures_util::future::LocalBoxFuture;

use crate::controller::client::ControllerTransport;
use crate::controller::{ControllerError, ControllerRequest, ControllerResponse};
use crate::coordinator::LocalFuture;
use crate::coordinator::client::GroupTransport;
use crate::coordinator::messages::{GroupRequest, GroupResponse};
use crate::metadata::Publication;
use crate::metadata::publish::Publisher;
use crate::runtime::ShardId;
use crate::shard::messages::{Mesh, ShardReply, ShardRequest};

/// Sends controller requests from any shard to the metadata shard.
pub struct MeshController(pub Mesh);

impl ControllerTransport for MeshController {
    fn submit(&self, request: ControllerRequest) -> LocalBoxFuture<'_, Result<ControllerResponse, ControllerError>> {
        Box::pin(async move {
            match self.0.call(ShardId::METADATA, ShardRequest::Controller(Box::new(request))).await {
                Ok(ShardReply::Controller(answer)) => answer,
                Ok(_) => Err(ControllerError::Failed("an answer of another kind".into())),
                Err(_) => Err(ControllerError::Stopping),
            }
        })
    }
}

/// Sends publications from the metadata shard to every shard, itself included.
pub struct MeshPublisher(pub Mesh);

impl Publisher for MeshPublisher {
    fn publish(&self, publication: Publication) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let all = self.0.shards().map(|id| self.0.call(id, ShardRequest::Publish(publication.clone())));
            for answer in futures_util::future::join_all(all).await {
                if answer.is_err() {
                    // The shard has ended, so the process is ending. Never report that all shards have applied the publication.
                    std::future::pending::<()>().await;
                }
            }
        })
    }
}

/// Sends group requests from any shard to the metadata shard. If the caller goes away, the mesh call and the driver's future there are
/// dropped, which cancels a parked request.
pub struct MeshGroups(pub Mesh);

impl GroupTransport for MeshGroups {
    fn call(&self, request: GroupRequest) -> LocalFuture<'static, GroupResponse> {
        let mesh = self.0.clone();
        let refusal = request.refuse(ErrorCode::CoordinatorNotAvailable);
        Box::pin(async move {
            match mesh.call(ShardId::METADATA, ShardRequest::Group(request)).await {
                Ok(ShardReply::Group(response)) => response,
                Ok(_) | Err(_) => refusal,
            }
        })
    }
}
