//! Keeps a group coordinator that may have been replaced from answering out of its memory.
//!
//! Writes need no check, because the followers do not acknowledge them. Reads need the node's lease, or else the word of the followers,
//! so that groups go on while only the quorum is down.

use std::cell::OnceCell;
use std::rc::{Rc, Weak};

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;

use super::ShardGroupDriver;
use crate::coordinator::machine::Machine;
use crate::coordinator::messages::{GroupRequest, GroupResponse};
use crate::coordinator::partition::partition_of;
use crate::coordinator::{GroupCoordinator, GroupTransport, LocalFuture};
use crate::shard::Shard;
use crate::time;

/// The way to the coordinator on its own shard, which is set before the first request.
pub struct CheckedGroups(pub ShardGroupDriver, pub Rc<OnceCell<Weak<Shard>>>);

impl GroupTransport for CheckedGroups {
    fn call(&self, request: GroupRequest) -> LocalFuture<'static, GroupResponse> {
        // Members stay with a coordinator that answers, even after their other connections have moved to the live site.
        let has_moved = |shard: Rc<Shard>| shard.image().has_just_become_standby(time::now_ms());
        if request.is_of_member() && self.1.get().and_then(Weak::upgrade).is_some_and(has_moved) {
            return Box::pin(std::future::ready(request.refuse(ErrorCode::NotCoordinator)));
        }
        let is_read = matches!(request, GroupRequest::Fetch(_) | GroupRequest::Describe(_) | GroupRequest::ConsumerDescribe(_));
        let is_heartbeat = matches!(request, GroupRequest::Heartbeat(_) | GroupRequest::ConsumerHeartbeat(_));
        let in_doubt = self.1.get().filter(|_| is_read || is_heartbeat).and_then(Weak::upgrade).and_then(|shard| {
            let (quorum, image) = (shard.quorum.clone().filter(|quorum| !quorum.has_lease())?, shard.image());
            let topic = image.topic_by_name(GroupCoordinator::TOPIC)?;
            let partition = partition_of(GroupCoordinator::key(&request)?, topic.partitions.len() as i32);
            Some((quorum, TopicPartition { topic: topic.id, partition }))
        });
        let Some((quorum, partition)) = in_doubt else { return GroupTransport::call(&self.0, request) };
        let driver = self.0.clone();
        Box::pin(async move {
            if quorum.is_confirmed(partition, is_read).await {
                driver.call(request).await
            } else {
                request.refuse(ErrorCode::NotCoordinator)
            }
        })
    }
}
