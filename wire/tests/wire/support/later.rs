//! Sample requests in versions that `kafka-protocol` does not know, by our own codecs.

use bytes::Bytes;
use coreline_wire::message::api_versions::{self, ApiVersionsRequest};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::offset_commit::{self, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic};
use coreline_wire::message::offset_fetch::{self, OffsetFetchGroup, OffsetFetchRequest};
use coreline_wire::message::share::{Acknowledgement, FetchLimits, ShareRequest};
use coreline_wire::message::txn_offset_commit::{self, TxnOffsetCommitRequest};
use coreline_wire::message::write_txn_markers::{WritableMarker, WriteTxnMarkersRequest};
use coreline_wire::{ApiKey, TopicId};

const ID: TopicId = TopicId([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]);

/// The sample's body; `None` for every other version.
pub(super) fn body(api: ApiKey, version: i16) -> Option<Bytes> {
    let mut out = Vec::new();
    match api {
        ApiKey::OffsetCommit if version == offset_commit::VERSION => {
            let noted = OffsetCommitPartition { index: 4, offset: 1234, leader_epoch: 3, metadata: Some("note".into()) };
            let bare = OffsetCommitPartition { leader_epoch: -1, metadata: None, ..noted.clone() };
            let request = OffsetCommitRequest {
                group_id: "group".into(),
                generation_id_or_member_epoch: 7,
                member_id: "member".into(),
                group_instance_id: Some("instance".into()),
                topics: vec![OffsetCommitTopic { topic_id: ID, partitions: vec![noted, bare] }],
            };
            request.write(&mut out, version);
        }
        ApiKey::ApiVersions if version == api_versions::VERSION => {
            ApiVersionsRequest {
                software_name: "client".into(),
                software_version: "1.0".into(),
                cluster_id: Some("cluster".into()),
                node_id: 3,
            }
            .write(&mut out, version);
        }
        ApiKey::TxnOffsetCommit if version == txn_offset_commit::VERSION => {
            let commit = OffsetCommitRequest::decode(&body(ApiKey::OffsetCommit, 10)?, 10).ok()?;
            TxnOffsetCommitRequest { transactional_id: "copier".into(), producer_id: 4000, producer_epoch: 2, commit }
                .write(&mut out, version);
        }
        ApiKey::OffsetFetch if version == offset_fetch::VERSION => {
            let group = OffsetFetchGroup {
                group_id: "group".into(),
                member_id: Some("member".into()),
                member_epoch: 6,
                topics: Some(vec![(ID, vec![0, 1])]),
            };
            let all = OffsetFetchGroup { group_id: "other".into(), member_epoch: -1, ..OffsetFetchGroup::default() };
            OffsetFetchRequest { groups: vec![group, all], require_stable: true }.write(&mut out, version);
        }
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => {
            let id = |partition| coreline_wire::TopicPartition { topic: ID, partition };
            let request = ShareRequest {
                group_id: Some("group".into()),
                member_id: Some("member".into()),
                session_epoch: 7,
                limits: FetchLimits { max_wait_ms: 500, min_bytes: 1, max_bytes: 4096, max_records: 10, batch_size: 5, acquire_mode: 1 },
                renews: true,
                partitions: vec![(id(3), vec![Acknowledgement::all(20, 29, 1)])],
                forgotten: vec![id(4)],
            };
            request.write(api, version, &mut out);
        }
        ApiKey::WriteTxnMarkers => {
            let topics = vec![("events".into(), vec![0, 3])];
            let marker = WritableMarker {
                producer_id: 4000,
                producer_epoch: 2,
                committed: true,
                topics,
                coordinator_epoch: 9,
                transaction_version: 2,
            };
            WriteTxnMarkersRequest { markers: vec![marker] }.write(&mut out, version);
        }
        _ => return None,
    }
    Some(out.into())
}

/// What a body of such a version holds, in readable form; `None` for every other version.
pub(super) fn debug(api: ApiKey, version: i16, body: &Bytes) -> Option<Result<String, String>> {
    let told = match api {
        ApiKey::OffsetCommit if version == offset_commit::VERSION => OffsetCommitRequest::decode(body, version).map(|r| format!("{r:#?}")),
        ApiKey::ApiVersions if version == api_versions::VERSION => ApiVersionsRequest::decode(body, version).map(|r| format!("{r:#?}")),
        ApiKey::TxnOffsetCommit if version == txn_offset_commit::VERSION => {
            TxnOffsetCommitRequest::decode(body, version).map(|r| format!("{r:#?}"))
        }
        ApiKey::OffsetFetch if version == offset_fetch::VERSION => OffsetFetchRequest::decode(body, version).map(|r| format!("{r:#?}")),
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge if version > 1 => ShareRequest::decode(api, body, version).map(|r| format!("{r:#?}")),
        ApiKey::WriteTxnMarkers => WriteTxnMarkersRequest::decode(body, version).map(|r| format!("{r:#?}")),
        _ => return None,
    };
    Some(told.map_err(|error| error.to_string()))
}
