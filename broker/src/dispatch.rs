//! Maps the APIs that carry no records to their handlers. The data plane calls them through a pointer, because they are above it.
//!
//! `coreline_wire::api` declares the versions; a test checks that every API there has a handler. `metadata/src/access/rules.rs` has the
//! rights that each needs.

use std::rc::Rc;

use bytes::Bytes;
pub use coreline_dataplane::dispatch::*;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::request::{Begun, RequestContext};
use coreline_dataplane::security::rules;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::spare::BoxedFuture;
use coreline_wire::api::ApiKey;

use crate::handler;

macro_rules! handlers {
    (in the data plane: $($below:ident),*; $($api:ident => $module:ident,)*) => {
        /// The APIs that have a handler.
        pub const SERVED: &[ApiKey] = &[$(ApiKey::$below,)* $(ApiKey::$api),*];
        #[cfg(test)]
        const IN_DATA_PLANE: &[ApiKey] = &[$(ApiKey::$below),*];

        /// Starts a request that carries no records.
        pub(crate) fn begin_other(shard: &Rc<Shard>, api: ApiKey, ctx: RequestContext, body: Bytes) -> Begun {
            if rules::row(api).request.is_some() && !shard.gate(&ctx).admits() {
                return Begun::Done(handler::refused::answer(api, &ctx, body));
            }
            let shard = Rc::clone(shard);
            Begun::Pending(match api {
                $(ApiKey::$api => BoxedFuture::made_by(move || async move { handler::$module::handle(&shard, &ctx, body).await }),)*
                other => return Begun::Done(Err(HandlerError::close(format!("{other} has no handler")))),
            })
        }
    };
}

handlers! {
    in the data plane: Produce, Fetch, ShareFetch, ShareAcknowledge;
    ListOffsets => list_offsets,
    Metadata => metadata,
    OffsetCommit => offset_commit,
    OffsetFetch => offset_fetch,
    FindCoordinator => find_coordinator,
    JoinGroup => join_group,
    Heartbeat => heartbeat,
    LeaveGroup => leave_group,
    SyncGroup => sync_group,
    DescribeGroups => describe_groups,
    ListGroups => list_groups,
    ApiVersions => api_versions,
    CreateTopics => create_topics,
    DeleteTopics => delete_topics,
    DeleteRecords => delete_records,
    ImportControl => import_control,
    ImportAppend => import_append,
    DescribeSchemas => describe_schemas,
    AlterSchemas => alter_schemas,
    DeletedTopics => deleted_topics,
    InitProducerId => init_producer_id,
    OffsetForLeaderEpoch => offset_for_leader_epoch,
    AddOffsetsToTxn => add_offsets_to_txn,
    AddPartitionsToTxn => add_partitions_to_txn,
    DescribeTransactions => describe_transactions,
    EndTxn => end_txn,
    ListTransactions => list_transactions,
    TxnOffsetCommit => txn_offset_commit,
    WriteTxnMarkers => write_txn_markers,
    DescribeAcls => describe_acls,
    CreateAcls => create_acls,
    DeleteAcls => delete_acls,
    DescribeConfigs => describe_configs,
    AlterConfigs => alter_configs,
    AlterReplicaLogDirs => alter_replica_log_dirs,
    DescribeLogDirs => describe_log_dirs,
    CreatePartitions => create_partitions,
    DeleteGroups => delete_groups,
    ElectLeaders => elect_leaders,
    IncrementalAlterConfigs => incremental_alter_configs,
    AlterPartitionReassignments => alter_partition_reassignments,
    ListPartitionReassignments => list_partition_reassignments,
    OffsetDelete => offset_delete,
    DescribeClientQuotas => describe_client_quotas,
    AlterClientQuotas => alter_client_quotas,
    DescribeUserScramCredentials => describe_user_scram_credentials,
    SaslHandshake => sasl_handshake,
    SaslAuthenticate => sasl_authenticate,
    CreateDelegationToken => create_delegation_token,
    RenewDelegationToken => renew_delegation_token,
    ExpireDelegationToken => expire_delegation_token,
    DescribeDelegationToken => describe_delegation_token,
    AlterUserScramCredentials => alter_user_scram_credentials,
    DescribeQuorum => describe_quorum,
    UpdateFeatures => update_features,
    DescribeCluster => describe_cluster,
    DescribeProducers => describe_producers,
    UnregisterBroker => unregister_broker,
    GetTelemetrySubscriptions => get_telemetry_subscriptions,
    PushTelemetry => push_telemetry,
    ListConfigResources => list_config_resources,
    ConsumerGroupHeartbeat => consumer_group_heartbeat,
    ConsumerGroupDescribe => consumer_group_describe,
    ShareGroupHeartbeat => share_group_heartbeat,
    ShareGroupDescribe => share_group_describe,
    StreamsGroupHeartbeat => streams_group_heartbeat,
    StreamsGroupDescribe => streams_group_describe,
    DescribeShareGroupOffsets => describe_share_group_offsets,
    AlterShareGroupOffsets => alter_share_group_offsets,
    DeleteShareGroupOffsets => delete_share_group_offsets,
    DescribeTopicPartitions => describe_topic_partitions,
}

#[cfg(test)]
mod tests {
    use coreline_wire::api;

    use super::*;

    #[test]
    fn every_advertised_api_has_a_handler_and_no_other() {
        let mut served = SERVED.to_vec();
        served.sort_unstable();
        assert_eq!(served, api::ALL.iter().chain(api::OWN).map(|spec| spec.key).collect::<Vec<_>>());
    }

    #[test]
    fn the_data_plane_has_no_api_that_needs_a_right_as_a_whole() {
        assert!(IN_DATA_PLANE.iter().all(|api| rules::row(*api).request.is_none()), "only `begin_other` checks that right");
    }
}
