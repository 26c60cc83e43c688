//! The one table of served APIs: key, name, versions advertised and served, first flexible version. ApiVersions is derived from it.
//!
//! Minimums are those of Kafka 4.0.1 and later (KIP-896), maximums those of 4.4. A test holds the table against `kafka-protocol`, which is
//! generated from Kafka 4.1's schemas; [`LATER`] has what came since. Callers: `header`, `fence`, the broker's dispatch.

use std::fmt;

macro_rules! api_keys {
    ($(($variant:ident, $key:literal),)*) => {
        /// Key of a served API.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(i16)]
        pub enum ApiKey {
            $(
                #[doc = concat!("API key ", stringify!($key), ".")]
                $variant = $key,
            )*
        }

        impl ApiKey {
            /// The served API with this key.
            #[inline]
            pub const fn from_code(key: i16) -> Option<ApiKey> {
                match key {
                    $($key => Some(ApiKey::$variant),)*
                    _ => None,
                }
            }

            /// Its name in the protocol guide, such as `Produce`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(ApiKey::$variant => stringify!($variant),)*
                }
            }
        }
    };
}

api_keys! {
    (ImportControl, 30_077),
    (ImportAppend, 30_078),
    (DescribeSchemas, 30_079),
    (AlterSchemas, 30_080),
    (DeletedTopics, 30_081),
    (Produce, 0),
    (Fetch, 1),
    (ListOffsets, 2),
    (Metadata, 3),
    (OffsetCommit, 8),
    (OffsetFetch, 9),
    (FindCoordinator, 10),
    (JoinGroup, 11),
    (Heartbeat, 12),
    (LeaveGroup, 13),
    (SyncGroup, 14),
    (DescribeGroups, 15),
    (ListGroups, 16),
    (SaslHandshake, 17),
    (ApiVersions, 18),
    (CreateTopics, 19),
    (DeleteTopics, 20),
    (DeleteRecords, 21),
    (InitProducerId, 22),
    (OffsetForLeaderEpoch, 23),
    (AddPartitionsToTxn, 24),
    (AddOffsetsToTxn, 25),
    (EndTxn, 26),
    (WriteTxnMarkers, 27),
    (TxnOffsetCommit, 28),
    (DescribeAcls, 29),
    (CreateAcls, 30),
    (DeleteAcls, 31),
    (DescribeConfigs, 32),
    (AlterConfigs, 33),
    (AlterReplicaLogDirs, 34),
    (DescribeLogDirs, 35),
    (SaslAuthenticate, 36),
    (CreatePartitions, 37),
    (CreateDelegationToken, 38),
    (RenewDelegationToken, 39),
    (ExpireDelegationToken, 40),
    (DescribeDelegationToken, 41),
    (DeleteGroups, 42),
    (ElectLeaders, 43),
    (IncrementalAlterConfigs, 44),
    (AlterPartitionReassignments, 45),
    (ListPartitionReassignments, 46),
    (OffsetDelete, 47),
    (DescribeClientQuotas, 48),
    (AlterClientQuotas, 49),
    (DescribeUserScramCredentials, 50),
    (AlterUserScramCredentials, 51),
    (DescribeQuorum, 55),
    (UpdateFeatures, 57),
    (DescribeCluster, 60),
    (DescribeProducers, 61),
    (UnregisterBroker, 64),
    (DescribeTransactions, 65),
    (ListTransactions, 66),
    (ConsumerGroupHeartbeat, 68),
    (ConsumerGroupDescribe, 69),
    (GetTelemetrySubscriptions, 71),
    (PushTelemetry, 72),
    (ListConfigResources, 74),
    (DescribeTopicPartitions, 75),
    (ShareGroupHeartbeat, 76),
    (ShareGroupDescribe, 77),
    (ShareFetch, 78),
    (ShareAcknowledge, 79),
    (StreamsGroupHeartbeat, 88),
    (StreamsGroupDescribe, 89),
    (DescribeShareGroupOffsets, 90),
    (AlterShareGroupOffsets, 91),
    (DeleteShareGroupOffsets, 92),
}

impl ApiKey {
    /// The number on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Its row of the table.
    #[inline(always)]
    pub fn spec(self) -> &'static ApiSpec {
        match self {
            ApiKey::Produce => &ALL[0],
            ApiKey::Fetch => &ALL[1],
            _ => find(self.code()).expect("every variant has a row, as a test checks"),
        }
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One row of the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ApiSpec {
    /// The API.
    pub key: ApiKey,
    /// Its name in the protocol guide.
    pub name: &'static str,
    /// Lowest version told to clients. Differs from `min` for Produce only: librdkafka drops gzip, snappy and lz4 when it cannot see
    /// Produce v0 (KAFKA-18659), so Kafka advertises 0 and refuses 0 to 2 when used.
    pub advertised_min: i16,
    /// Lowest version served.
    pub min: i16,
    /// Highest version served and advertised.
    pub max: i16,
    /// First version with compact encodings and tagged fields (KIP-482).
    pub first_flexible: i16,
}

impl ApiSpec {
    /// True when requests of this version are served.
    pub const fn serves(&self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }

    /// True when this version uses compact encodings and tagged fields.
    pub const fn is_flexible(&self, version: i16) -> bool {
        version >= self.first_flexible
    }

    /// Version of the request header that goes with this version: 2 when flexible, else 1.
    pub const fn request_header_version(&self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }

    /// Version of the response header that goes with this version: 1 when flexible, else 0. ApiVersions always answers with 0 (KIP-511),
    /// since the client does not know yet what the broker understands.
    pub(crate) const fn response_header_version(&self, version: i16) -> i16 {
        if self.is_flexible(version) && !matches!(self.key, ApiKey::ApiVersions) { 1 } else { 0 }
    }
}

const fn row(key: ApiKey, min: i16, max: i16, first_flexible: i16) -> ApiSpec {
    let advertised_min = if matches!(key, ApiKey::Produce) { 0 } else { min };
    ApiSpec { key, name: key.name(), advertised_min, min, max, first_flexible }
}

/// The first flexible version of an API that has none.
const NEVER_FLEXIBLE: i16 = i16::MAX;

/// Coreline's own APIs, which ApiVersions does not list; see [`crate::message::import`], [`crate::message::deleted_topics`] and
/// the crate `coreline-registry`.
pub const OWN: &[ApiSpec] = &[
    row(ApiKey::ImportControl, 0, 0, NEVER_FLEXIBLE),
    row(ApiKey::ImportAppend, 0, 0, NEVER_FLEXIBLE),
    row(ApiKey::DescribeSchemas, 0, 0, NEVER_FLEXIBLE),
    row(ApiKey::AlterSchemas, 0, 0, NEVER_FLEXIBLE),
    row(ApiKey::DeletedTopics, 0, 0, NEVER_FLEXIBLE),
];

/// Every served API of Kafka, by ascending key.
pub const ALL: &[ApiSpec] = &[
    row(ApiKey::Produce, 3, 13, 9),
    row(ApiKey::Fetch, 4, 18, 12),
    row(ApiKey::ListOffsets, 1, 11, 6),
    row(ApiKey::Metadata, 0, 13, 9),
    row(ApiKey::OffsetCommit, 2, 10, 8),
    row(ApiKey::OffsetFetch, 1, 10, 6),
    row(ApiKey::FindCoordinator, 0, 6, 3),
    row(ApiKey::JoinGroup, 0, 9, 6),
    row(ApiKey::Heartbeat, 0, 4, 4),
    row(ApiKey::LeaveGroup, 0, 5, 4),
    row(ApiKey::SyncGroup, 0, 5, 4),
    row(ApiKey::DescribeGroups, 0, 6, 5),
    row(ApiKey::ListGroups, 0, 5, 3),
    row(ApiKey::SaslHandshake, 0, 1, NEVER_FLEXIBLE),
    row(ApiKey::ApiVersions, 0, 5, 3),
    row(ApiKey::CreateTopics, 2, 7, 5),
    row(ApiKey::DeleteTopics, 1, 6, 4),
    row(ApiKey::DeleteRecords, 0, 2, 2),
    row(ApiKey::InitProducerId, 0, 5, 2),
    row(ApiKey::OffsetForLeaderEpoch, 2, 4, 4),
    row(ApiKey::AddPartitionsToTxn, 0, 5, 3),
    row(ApiKey::AddOffsetsToTxn, 0, 4, 3),
    row(ApiKey::EndTxn, 0, 5, 3),
    row(ApiKey::WriteTxnMarkers, 1, 2, 1),
    row(ApiKey::TxnOffsetCommit, 0, 6, 3),
    row(ApiKey::DescribeAcls, 1, 3, 2),
    row(ApiKey::CreateAcls, 1, 3, 2),
    row(ApiKey::DeleteAcls, 1, 3, 2),
    row(ApiKey::DescribeConfigs, 1, 4, 4),
    row(ApiKey::AlterConfigs, 0, 2, 2),
    row(ApiKey::AlterReplicaLogDirs, 1, 2, 2),
    row(ApiKey::DescribeLogDirs, 1, 5, 2),
    row(ApiKey::SaslAuthenticate, 0, 2, 2),
    row(ApiKey::CreatePartitions, 0, 3, 2),
    row(ApiKey::CreateDelegationToken, 1, 3, 2),
    row(ApiKey::RenewDelegationToken, 1, 2, 2),
    row(ApiKey::ExpireDelegationToken, 1, 2, 2),
    row(ApiKey::DescribeDelegationToken, 1, 3, 2),
    row(ApiKey::DeleteGroups, 0, 3, 2),
    row(ApiKey::ElectLeaders, 0, 2, 2),
    row(ApiKey::IncrementalAlterConfigs, 0, 1, 1),
    row(ApiKey::AlterPartitionReassignments, 0, 1, 0),
    row(ApiKey::ListPartitionReassignments, 0, 0, 0),
    row(ApiKey::OffsetDelete, 0, 0, NEVER_FLEXIBLE),
    row(ApiKey::DescribeClientQuotas, 0, 1, 1),
    row(ApiKey::AlterClientQuotas, 0, 1, 1),
    row(ApiKey::DescribeUserScramCredentials, 0, 0, 0),
    row(ApiKey::AlterUserScramCredentials, 0, 0, 0),
    row(ApiKey::DescribeQuorum, 0, 2, 0),
    row(ApiKey::UpdateFeatures, 0, 2, 0),
    row(ApiKey::DescribeCluster, 0, 2, 0),
    row(ApiKey::DescribeProducers, 0, 0, 0),
    row(ApiKey::UnregisterBroker, 0, 0, 0),
    row(ApiKey::DescribeTransactions, 0, 0, 0),
    row(ApiKey::ListTransactions, 0, 2, 0),
    row(ApiKey::ConsumerGroupHeartbeat, 0, 1, 0),
    row(ApiKey::ConsumerGroupDescribe, 0, 1, 0),
    row(ApiKey::GetTelemetrySubscriptions, 0, 0, 0),
    row(ApiKey::PushTelemetry, 0, 0, 0),
    row(ApiKey::ListConfigResources, 0, 1, 0),
    row(ApiKey::DescribeTopicPartitions, 0, 0, 0),
    row(ApiKey::ShareGroupHeartbeat, 1, 1, 0),
    row(ApiKey::ShareGroupDescribe, 1, 1, 0),
    row(ApiKey::ShareFetch, 1, 2, 0),
    row(ApiKey::ShareAcknowledge, 1, 2, 0),
    row(ApiKey::StreamsGroupHeartbeat, 0, 1, 0),
    row(ApiKey::StreamsGroupDescribe, 0, 1, 0),
    row(ApiKey::DescribeShareGroupOffsets, 0, 1, 0),
    row(ApiKey::AlterShareGroupOffsets, 0, 0, 0),
    row(ApiKey::DeleteShareGroupOffsets, 0, 0, 0),
];

/// Versions that are served and newer than `kafka-protocol`: for each API the highest version which that crate reads and writes. Whose next
/// version has the same bytes is read and written as that one; the others have codecs of their own.
pub const LATER: &[(ApiKey, i16)] = &[
    (ApiKey::ListOffsets, 10),
    (ApiKey::OffsetCommit, 9),
    (ApiKey::OffsetFetch, 9),
    (ApiKey::ApiVersions, 4),
    (ApiKey::TxnOffsetCommit, 5),
    (ApiKey::DeleteGroups, 2),
    (ApiKey::WriteTxnMarkers, 1),
    (ApiKey::DescribeLogDirs, 4),
    (ApiKey::ShareFetch, 1),
    (ApiKey::ShareAcknowledge, 1),
    (ApiKey::DescribeShareGroupOffsets, 0),
];

/// The highest version that `kafka-protocol` reads and writes, at most this one. Versions that it does not know are none here.
pub fn known_version(api_key: i16, version: i16) -> i16 {
    LATER.iter().find(|(key, _)| key.code() == api_key).map_or(version, |(_, last)| version.min(*last))
}

/// The row of the API with this key, if it is served.
#[inline]
pub fn find(key: i16) -> Option<&'static ApiSpec> {
    // The first rows are in the place of their key, and Produce and Fetch are among them.
    let in_its_place = ALL.get(key as usize).filter(|spec| spec.key.code() == key);
    in_its_place.or_else(|| ALL.iter().chain(OWN).find(|spec| spec.key.code() == key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::{self as kp};
    use kafka_protocol::protocol::{Message, VersionRange};

    fn ranges_of_requests() -> Vec<(i16, VersionRange)> {
        macro_rules! requests {
            ($($api:ident => $request:ident),* $(,)?) => { vec![$((ApiKey::$api.code(), kp::$request::VERSIONS)),*] };
        }
        requests! {
            Produce => ProduceRequest, Fetch => FetchRequest, ListOffsets => ListOffsetsRequest, Metadata => MetadataRequest,
            OffsetCommit => OffsetCommitRequest, OffsetFetch => OffsetFetchRequest, FindCoordinator => FindCoordinatorRequest,
            JoinGroup => JoinGroupRequest, Heartbeat => HeartbeatRequest, LeaveGroup => LeaveGroupRequest, SyncGroup => SyncGroupRequest,
            DescribeGroups => DescribeGroupsRequest, ListGroups => ListGroupsRequest, SaslHandshake => SaslHandshakeRequest,
            ApiVersions => ApiVersionsRequest, CreateTopics => CreateTopicsRequest, DeleteTopics => DeleteTopicsRequest,
            DeleteRecords => DeleteRecordsRequest, InitProducerId => InitProducerIdRequest,
            OffsetForLeaderEpoch => OffsetForLeaderEpochRequest, AddPartitionsToTxn => AddPartitionsToTxnRequest,
            AddOffsetsToTxn => AddOffsetsToTxnRequest, EndTxn => EndTxnRequest, WriteTxnMarkers => WriteTxnMarkersRequest,
            TxnOffsetCommit => TxnOffsetCommitRequest, DescribeAcls => DescribeAclsRequest, CreateAcls => CreateAclsRequest,
            DeleteAcls => DeleteAclsRequest, DescribeConfigs => DescribeConfigsRequest,
            AlterConfigs => AlterConfigsRequest, AlterReplicaLogDirs => AlterReplicaLogDirsRequest,
            DescribeLogDirs => DescribeLogDirsRequest, SaslAuthenticate => SaslAuthenticateRequest,
            CreatePartitions => CreatePartitionsRequest, CreateDelegationToken => CreateDelegationTokenRequest,
            RenewDelegationToken => RenewDelegationTokenRequest, ExpireDelegationToken => ExpireDelegationTokenRequest,
            DescribeDelegationToken => DescribeDelegationTokenRequest,
            DeleteGroups => DeleteGroupsRequest, ElectLeaders => ElectLeadersRequest, IncrementalAlterConfigs => IncrementalAlterConfigsRequest,
            AlterPartitionReassignments => AlterPartitionReassignmentsRequest,
            ListPartitionReassignments => ListPartitionReassignmentsRequest, OffsetDelete => OffsetDeleteRequest,
            DescribeClientQuotas => DescribeClientQuotasRequest, AlterClientQuotas => AlterClientQuotasRequest,
            DescribeUserScramCredentials => DescribeUserScramCredentialsRequest,
            AlterUserScramCredentials => AlterUserScramCredentialsRequest, DescribeQuorum => DescribeQuorumRequest,
            UpdateFeatures => UpdateFeaturesRequest, DescribeCluster => DescribeClusterRequest,
            DescribeProducers => DescribeProducersRequest, UnregisterBroker => UnregisterBrokerRequest,
            DescribeTransactions => DescribeTransactionsRequest, ListTransactions => ListTransactionsRequest,
            ConsumerGroupHeartbeat => ConsumerGroupHeartbeatRequest, ConsumerGroupDescribe => ConsumerGroupDescribeRequest,
            GetTelemetrySubscriptions => GetTelemetrySubscriptionsRequest,
            PushTelemetry => PushTelemetryRequest, ListConfigResources => ListConfigResourcesRequest, DescribeTopicPartitions => DescribeTopicPartitionsRequest,
            ShareGroupHeartbeat => ShareGroupHeartbeatRequest, ShareGroupDescribe => ShareGroupDescribeRequest,
            ShareFetch => ShareFetchRequest, ShareAcknowledge => ShareAcknowledgeRequest,
            DescribeShareGroupOffsets => DescribeShareGroupOffsetsRequest, AlterShareGroupOffsets => AlterShareGroupOffsetsRequest,
            DeleteShareGroupOffsets => DeleteShareGroupOffsetsRequest,
        }
    }

    #[test]
    fn agrees_with_kafka_protocol_on_versions_and_headers() {
        let theirs = ranges_of_requests();
        let known = ALL.iter().filter(|spec| kp::ApiKey::try_from(spec.key.code()).is_ok());
        assert_eq!(theirs.len(), known.clone().count(), "every row that the crate knows is compared");
        for (spec, (key, range)) in known.zip(theirs) {
            assert_eq!(spec.key.code(), key);
            assert_eq!((spec.min, known_version(key, spec.max)), (range.min, range.max), "{}", spec.name);
            let api = kp::ApiKey::try_from(key).expect("known to kafka-protocol");
            assert_eq!(format!("{api:?}"), spec.name);
            for version in spec.min..=spec.max {
                assert_eq!(spec.request_header_version(version), api.request_header_version(version), "{} v{version}", spec.name);
                assert_eq!(spec.response_header_version(version), api.response_header_version(version), "{} v{version}", spec.name);
            }
        }
    }

    #[test]
    fn rows_ascend_and_are_found_by_key() {
        assert!(ALL.windows(2).all(|w| w[0].key < w[1].key));
        for spec in ALL {
            assert_eq!(find(spec.key.code()), Some(spec));
            assert_eq!(spec.key.spec(), spec);
            assert_eq!(ApiKey::from_code(spec.key.code()), Some(spec.key));
            assert!(spec.advertised_min <= spec.min && spec.min <= spec.max);
        }
        for key in -1..=200 {
            assert_eq!(ApiKey::from_code(key).is_some(), find(key).is_some(), "key {key}: enum and table agree");
        }
        assert_eq!(ApiKey::Produce.spec().advertised_min, 0);
        assert!(!ApiKey::Produce.spec().serves(2));
    }
}
