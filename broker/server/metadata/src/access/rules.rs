//! The one table from an API to the rights that it needs. An API without a row does not compile.
//!
//! Handlers name resources, never operations: `gate.rs` takes those from here. The rows are those of Kafka 4.3.

use coreline_wire::acl::{Operation, ResourceType};
use coreline_wire::api::ApiKey;

/// The rights that an API needs.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// On the cluster, for the whole request. `dispatch.rs` checks it before the handler starts.
    pub request: Option<Operation>,
    /// On each resource that the request names, by type. The handler asks; a type that is missing here is refused.
    pub named: &'static [(ResourceType, Operation)],
    /// On the cluster, in place of the right on the first type in `named`.
    pub instead: Option<Operation>,
}

const FREE: Row = each(&[]);

const fn each(named: &'static [(ResourceType, Operation)]) -> Row {
    Row { request: None, named, instead: None }
}

const fn cluster(operation: Operation) -> Row {
    Row { request: Some(operation), ..FREE }
}

impl Row {
    const fn or_cluster(self, operation: Operation) -> Row {
        Row { instead: Some(operation), ..self }
    }

    /// The operation that is needed on resources of a type.
    pub fn operation(&self, resource: ResourceType) -> Option<Operation> {
        self.named.iter().find(|(named, _)| *named == resource).map(|(_, operation)| *operation)
    }
}

/// The row of an API.
pub const fn row(api: ApiKey) -> Row {
    use ApiKey as Api;
    use Operation::*;
    use ResourceType::*;
    match api {
        // The cluster: for internal topics.
        Api::Produce => each(&[(Topic, Write), (TransactionalId, Write), (Cluster, ClusterAction)]),
        // The cluster: with a replica id.
        Api::Fetch => each(&[(Topic, Read), (Cluster, ClusterAction)]),
        // Topics that Metadata creates need the row of CreateTopics.
        Api::ListOffsets | Api::Metadata | Api::DescribeTopicPartitions => each(&[(Topic, Describe)]),
        Api::OffsetForLeaderEpoch => each(&[(Topic, Describe)]).or_cluster(ClusterAction),
        Api::ShareFetch | Api::ShareAcknowledge => each(&[(Group, Read), (Topic, Read)]),
        Api::DescribeProducers => each(&[(Topic, Read)]),
        // Any one topic is enough.
        Api::InitProducerId => each(&[(Topic, Write), (TransactionalId, Write)]).or_cluster(IdempotentWrite),
        // The cluster: from version 4 on, which is for brokers, and then nothing else.
        Api::AddPartitionsToTxn => each(&[(TransactionalId, Write), (Topic, Write), (Cluster, ClusterAction)]),
        Api::AddOffsetsToTxn => each(&[(TransactionalId, Write), (Group, Read)]),
        Api::TxnOffsetCommit => each(&[(TransactionalId, Write), (Group, Read), (Topic, Read)]),
        Api::EndTxn => each(&[(TransactionalId, Write)]),
        Api::WriteTxnMarkers => each(&[(Cluster, ClusterAction)]).or_cluster(Alter),
        Api::DescribeTransactions => each(&[(TransactionalId, Describe), (Topic, Describe)]),
        Api::ListTransactions => each(&[(TransactionalId, Describe)]),

        Api::CreateTopics => each(&[(Topic, Create)]).or_cluster(Create),
        Api::DeleteTopics => each(&[(Topic, Delete)]).or_cluster(Delete),
        Api::DeleteRecords => each(&[(Topic, Delete)]),
        Api::CreatePartitions => each(&[(Topic, Alter)]),
        Api::DescribeConfigs => each(&[(Topic, DescribeConfigs), (Group, DescribeConfigs), (Cluster, DescribeConfigs)]),
        Api::AlterConfigs | Api::IncrementalAlterConfigs => each(&[(Topic, AlterConfigs), (Group, AlterConfigs), (Cluster, AlterConfigs)]),

        // The cluster: for keys of share groups.
        Api::FindCoordinator => each(&[(Group, Describe), (TransactionalId, Describe), (Cluster, ClusterAction)]),
        Api::JoinGroup | Api::SyncGroup | Api::Heartbeat | Api::LeaveGroup => each(&[(Group, Read)]),
        Api::ConsumerGroupHeartbeat => each(&[(Group, Read), (Topic, Describe)]),
        Api::DescribeGroups => each(&[(Group, Describe)]),
        // Internal topics that a heartbeat creates need the row of CreateTopics.
        Api::ShareGroupHeartbeat | Api::StreamsGroupHeartbeat => each(&[(Group, Read), (Topic, Describe)]),
        Api::ShareGroupDescribe | Api::StreamsGroupDescribe | Api::DescribeShareGroupOffsets => {
            each(&[(Group, Describe), (Topic, Describe)])
        }
        Api::AlterShareGroupOffsets => each(&[(Group, Read), (Topic, Read)]),
        Api::DeleteShareGroupOffsets => each(&[(Group, Delete), (Topic, Read)]),
        Api::ConsumerGroupDescribe | Api::OffsetFetch => each(&[(Group, Describe), (Topic, Describe)]),
        Api::ListGroups => each(&[(Group, Describe)]).or_cluster(Describe),
        Api::DeleteGroups => each(&[(Group, Delete)]),
        Api::OffsetCommit => each(&[(Group, Read), (Topic, Read)]),
        Api::OffsetDelete => each(&[(Group, Delete), (Topic, Read)]),

        Api::ListConfigResources | Api::DescribeClientQuotas => cluster(DescribeConfigs),
        Api::AlterClientQuotas => cluster(AlterConfigs),
        Api::DescribeAcls | Api::DescribeUserScramCredentials => cluster(Describe),
        Api::DescribeLogDirs | Api::DescribeQuorum | Api::ListPartitionReassignments => cluster(Describe),
        Api::CreateAcls | Api::DeleteAcls | Api::UpdateFeatures | Api::UnregisterBroker => cluster(Alter),
        Api::AlterReplicaLogDirs | Api::ElectLeaders | Api::AlterPartitionReassignments => cluster(Alter),

        Api::AlterUserScramCredentials | Api::ImportControl | Api::ImportAppend => cluster(Alter),
        // On the topic that a subject counts as. Deletions, settings and imports need the rows of other APIs.
        Api::DescribeSchemas => each(&[(Topic, Describe)]),
        Api::AlterSchemas => each(&[(Topic, Write)]),
        // On the name that a topic had. Its return and its removal need the rows of other APIs.
        Api::DeletedTopics => each(&[(Topic, Describe)]),
        // Only for the tokens of others.
        Api::CreateDelegationToken => each(&[(User, CreateTokens)]),
        Api::DescribeDelegationToken => each(&[(DelegationToken, Describe), (User, DescribeTokens)]),
        // For the token's owner and renewers.
        Api::RenewDelegationToken | Api::ExpireDelegationToken => FREE,

        Api::SaslHandshake | Api::SaslAuthenticate => FREE,
        Api::ApiVersions | Api::DescribeCluster | Api::GetTelemetrySubscriptions | Api::PushTelemetry => FREE,
    }
}
