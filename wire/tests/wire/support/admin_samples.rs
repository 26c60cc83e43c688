//! Sample requests of the APIs that administer access, partitions, directories, features and the quorum; see `samples`.

use bytes::Bytes;
use coreline_wire::ApiKey;
use kafka_protocol::messages::{
    self as kp, BrokerId, alter_partition_reassignments_request as reassign, alter_replica_log_dirs_request as move_dir,
    describe_log_dirs_request as dirs, describe_producers_request as producers, describe_quorum_request as quorum,
    elect_leaders_request as elect, list_partition_reassignments_request as reassigning, update_features_request as features,
};

use super::samples::{encode, s, topic};

pub(super) fn body(api: ApiKey, v: i16) -> Bytes {
    match api {
        ApiKey::DescribeAcls => {
            let request = kp::DescribeAclsRequest::default().with_resource_type_filter(2).with_resource_name_filter(Some(s("events")));
            encode(request.with_pattern_type_filter(3).with_principal_filter(None).with_operation(1).with_permission_type(1), v)
        }
        ApiKey::CreateAcls => {
            let rule = kp::create_acls_request::AclCreation::default().with_resource_type(2).with_resource_name(s("events"));
            let rule = rule.with_resource_pattern_type(3).with_principal(s("User:alice")).with_host(s("*")).with_operation(3);
            encode(kp::CreateAclsRequest::default().with_creations(vec![rule.with_permission_type(3)]), v)
        }
        ApiKey::DeleteAcls => {
            let filter = kp::delete_acls_request::DeleteAclsFilter::default().with_resource_type_filter(2).with_resource_name_filter(None);
            let filter = filter.with_pattern_type_filter(1).with_principal_filter(Some(s("User:alice"))).with_host_filter(None);
            encode(kp::DeleteAclsRequest::default().with_filters(vec![filter.with_operation(1).with_permission_type(1)]), v)
        }
        ApiKey::AlterReplicaLogDirs => {
            let topics = vec![move_dir::AlterReplicaLogDirTopic::default().with_name(topic("events")).with_partitions(vec![0, 3])];
            let dir = move_dir::AlterReplicaLogDir::default().with_path(s("/data/1")).with_topics(topics);
            encode(kp::AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]), v)
        }
        ApiKey::DescribeLogDirs => {
            let one = dirs::DescribableLogDirTopic::default().with_topic(topic("events")).with_partitions(vec![0, 3]);
            encode(kp::DescribeLogDirsRequest::default().with_topics(Some(vec![one])), v)
        }
        ApiKey::ElectLeaders => {
            let one = elect::TopicPartitions::default().with_topic(topic("events")).with_partitions(vec![0, 3]);
            let request = kp::ElectLeadersRequest::default().with_topic_partitions(Some(vec![one])).with_timeout_ms(30_000);
            encode(request.with_election_type(i8::from(v >= 1)), v)
        }
        ApiKey::AlterPartitionReassignments => {
            let partition =
                |index, replicas| reassign::ReassignablePartition::default().with_partition_index(index).with_replicas(replicas);
            let partitions = vec![partition(0, Some(vec![BrokerId(1), BrokerId(2)])), partition(1, None)];
            let one = reassign::ReassignableTopic::default().with_name(topic("events")).with_partitions(partitions);
            let request = kp::AlterPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(vec![one]);
            encode(request.with_allow_replication_factor_change(v == 0), v)
        }
        ApiKey::ListPartitionReassignments => {
            let one =
                reassigning::ListPartitionReassignmentsTopics::default().with_name(topic("events")).with_partition_indexes(vec![0, 3]);
            encode(kp::ListPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(Some(vec![one])), v)
        }
        ApiKey::DescribeQuorum => {
            let partitions = vec![quorum::PartitionData::default().with_partition_index(0)];
            let one = quorum::TopicData::default().with_topic_name(topic("__cluster_metadata")).with_partitions(partitions);
            encode(kp::DescribeQuorumRequest::default().with_topics(vec![one]), v)
        }
        ApiKey::UpdateFeatures => {
            let update = features::FeatureUpdateKey::default().with_feature(s("group.version")).with_max_version_level(1);
            let update = if v == 0 { update.with_allow_downgrade(true) } else { update.with_upgrade_type(3) };
            let request = kp::UpdateFeaturesRequest::default().with_timeout_ms(30_000).with_feature_updates(vec![update]);
            encode(request.with_validate_only(v >= 1), v)
        }
        ApiKey::DescribeProducers => {
            let one = producers::TopicRequest::default().with_name(topic("events")).with_partition_indexes(vec![0, 3]);
            encode(kp::DescribeProducersRequest::default().with_topics(vec![one]), v)
        }
        ApiKey::DescribeUserScramCredentials => {
            let user = kp::describe_user_scram_credentials_request::UserName::default().with_name(s("alice"));
            encode(kp::DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user])), v)
        }
        ApiKey::SaslHandshake => encode(kp::SaslHandshakeRequest::default().with_mechanism(s("SCRAM-SHA-256")), v),
        ApiKey::SaslAuthenticate => encode(kp::SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from("n,,n=alice,r=abc")), v),
        ApiKey::CreateDelegationToken => {
            let renewer = kp::create_delegation_token_request::CreatableRenewers::default().with_principal_type(s("User"));
            let request = kp::CreateDelegationTokenRequest::default().with_renewers(vec![renewer.with_principal_name(s("bob"))]);
            encode(request.with_max_lifetime_ms(-1), v)
        }
        ApiKey::RenewDelegationToken => {
            encode(kp::RenewDelegationTokenRequest::default().with_hmac(Bytes::from("hmac")).with_renew_period_ms(60_000), v)
        }
        ApiKey::ExpireDelegationToken => {
            encode(kp::ExpireDelegationTokenRequest::default().with_hmac(Bytes::from("hmac")).with_expiry_time_period_ms(-1), v)
        }
        ApiKey::DescribeDelegationToken => {
            let owner = kp::describe_delegation_token_request::DescribeDelegationTokenOwner::default().with_principal_type(s("User"));
            encode(kp::DescribeDelegationTokenRequest::default().with_owners(Some(vec![owner.with_principal_name(s("alice"))])), v)
        }
        ApiKey::AlterUserScramCredentials => {
            use kp::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
            let gone = ScramCredentialDeletion::default().with_name(s("bob")).with_mechanism(2);
            let new = ScramCredentialUpsertion::default().with_name(s("alice")).with_mechanism(1).with_iterations(4096);
            let new = new.with_salt(Bytes::from("salt")).with_salted_password(Bytes::from("salted"));
            encode(kp::AlterUserScramCredentialsRequest::default().with_deletions(vec![gone]).with_upsertions(vec![new]), v)
        }
        ApiKey::UnregisterBroker => encode(kp::UnregisterBrokerRequest::default().with_broker_id(BrokerId(7)), v),
        ApiKey::ListConfigResources => {
            let types = if v >= 1 { vec![2, 16, 32] } else { Vec::new() };
            encode(kp::ListConfigResourcesRequest::default().with_resource_types(types), v)
        }
        other => unreachable!("{other} is in `samples`"),
    }
}
