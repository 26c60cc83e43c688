//! The one table of served APIs: key, name, versions advertised and served, first flexible version. ApiVersions is derived from it.
//!
//! Minimums are those of Kafka 4.0.1 and later (KIP-896), maximums those of 4.4. A test holds the table against `kafka-protocol`, which is
//! generated from Kafka 4.1's schemas; [`LATER`] has what came since. Callers: `header`, `fence`, the broker's dispatch.

use std::fmt;

/// Each row has the name of an API, its key, the versions that are served, and the first flexible one.
macro_rules! apis {
    ($($(#[$doc:meta])+ $table:ident { $(($variant:ident, $key:literal, $min:literal..=$max:literal, $flexible:expr),)* })*) => {
        $(
            $(#[$doc])+
            pub const $table: &[ApiSpec] = &[$(row(ApiKey::$variant, $min, $max, $flexible),)*];
        )*

        /// Key of a served API.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(i16)]
        pub enum ApiKey {
            $($(
                #[doc = concat!("API key ", stringify!($key), ".")]
                $variant = $key,
            )*)*
        }

        impl ApiKey {
            /// The served API with this key.
            #[inline]
            pub const fn from_code(key: i16) -> Option<ApiKey> {
                match key {
                    $($($key => Some(ApiKey::$variant),)*)*
                    _ => None,
                }
            }

            /// Its name in the protocol guide, such as `Produce`.
            pub const fn name(self) -> &'static str {
                match self {
                    $($(ApiKey::$variant => stringify!($variant),)*)*
                }
            }
        }
    };
}

apis! {
    /// Every served API of Kafka, by ascending key.
    ALL {
        (Produce, 0, 3..=13, 9),
        (Fetch, 1, 4..=18, 12),
        (ListOffsets, 2, 1..=11, 6),
        (Metadata, 3, 0..=13, 9),
        (OffsetCommit, 8, 2..=10, 8),
        (OffsetFetch, 9, 1..=10, 6),
        (FindCoordinator, 10, 0..=6, 3),
        (JoinGroup, 11, 0..=9, 6),
        (Heartbeat, 12, 0..=4, 4),
        (LeaveGroup, 13, 0..=5, 4),
        (SyncGroup, 14, 0..=5, 4),
        (DescribeGroups, 15, 0..=6, 5),
        (ListGroups, 16, 0..=5, 3),
        (SaslHandshake, 17, 0..=1, NEVER_FLEXIBLE),
        (ApiVersions, 18, 0..=5, 3),
        (CreateTopics, 19, 2..=7, 5),
        (DeleteTopics, 20, 1..=6, 4),
        (DeleteRecords, 21, 0..=2, 2),
        (InitProducerId, 22, 0..=5, 2),
        (OffsetForLeaderEpoch, 23, 2..=4, 4),
        (AddPartitionsToTxn, 24, 0..=5, 3),
        (AddOffsetsToTxn, 25, 0..=4, 3),
        (EndTxn, 26, 0..=5, 3),
        (WriteTxnMarkers, 27, 1..=2, 1),
        (TxnOffsetCommit, 28, 0..=6, 3),
        (DescribeAcls, 29, 1..=3, 2),
        (CreateAcls, 30, 1..=3, 2),
        (DeleteAcls, 31, 1..=3, 2),
        (DescribeConfigs, 32, 1..=4, 4),
        (AlterConfigs, 33, 0..=2, 2),
        (AlterReplicaLogDirs, 34, 1..=2, 2),
        (DescribeLogDirs, 35, 1..=5, 2),
        (SaslAuthenticate, 36, 0..=2, 2),
        (CreatePartitions, 37, 0..=3, 2),
        (CreateDelegationToken, 38, 1..=3, 2),
        (RenewDelegationToken, 39, 1..=2, 2),
        (ExpireDelegationToken, 40, 1..=2, 2),
        (DescribeDelegationToken, 41, 1..=3, 2),
        (DeleteGroups, 42, 0..=3, 2),
        (ElectLeaders, 43, 0..=2, 2),
        (IncrementalAlterConfigs, 44, 0..=1, 1),
        (AlterPartitionReassignments, 45, 0..=1, 0),
        (ListPartitionReassignments, 46, 0..=0, 0),
        (OffsetDelete, 47, 0..=0, NEVER_FLEXIBLE),
        (DescribeClientQuotas, 48, 0..=1, 1),
        (AlterClientQuotas, 49, 0..=1, 1),
        (DescribeUserScramCredentials, 50, 0..=0, 0),
        (AlterUserScramCredentials, 51, 0..=0, 0),
        (DescribeQuorum, 55, 0..=2, 0),
        (UpdateFeatures, 57, 0..=2, 0),
        (DescribeCluster, 60, 0..=2, 0),
        (DescribeProducers, 61, 0..=0, 0),
        (UnregisterBroker, 64, 0..=0, 0),
        (DescribeTransactions, 65, 0..=0, 0),
        (ListTransactions, 66, 0..=2, 0),
        (ConsumerGroupHeartbeat, 68, 0..=1, 0),
        (ConsumerGroupDescribe, 69, 0..=1, 0),
        (GetTelemetrySubscriptions, 71, 0..=0, 0),
        (PushTelemetry, 72, 0..=0, 0),
        (ListConfigResources, 74, 0..=1, 0),
        (DescribeTopicPartitions, 75, 0..=0, 0),
        (ShareGroupHeartbeat, 76, 1..=1, 0),
        (ShareGroupDescribe, 77, 1..=1, 0),
        (ShareFetch, 78, 1..=2, 0),
        (ShareAcknowledge, 79, 1..=2, 0),
        (StreamsGroupHeartbeat, 88, 0..=1, 0),
        (StreamsGroupDescribe, 89, 0..=1, 0),
        (DescribeShareGroupOffsets, 90, 0..=1, 0),
        (AlterShareGroupOffsets, 91, 0..=0, 0),
        (DeleteShareGroupOffsets, 92, 0..=0, 0),
    }

    /// Coreline's own APIs, which ApiVersions does not list; see [`crate::message::import`], [`crate::message::deleted_topics`] and
    /// the crate `coreline-registry`.
    OWN {
        (ImportControl, 30_077, 0..=0, NEVER_FLEXIBLE),
        (ImportAppend, 30_078, 0..=0, NEVER_FLEXIBLE),
        (DescribeSchemas, 30_079, 0..=0, NEVER_FLEXIBLE),
        (AlterSchemas, 30_080, 0..=0, NEVER_FLEXIBLE),
        (DeletedTopics, 30_081, 0..=0, NEVER_FLEXIBLE),
    }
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
            _ => find(self.code()).expect("every variant comes from a row"),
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
                assert_eq!(1 + i16::from(spec.is_flexible(version)), api.request_header_version(version), "{} v{version}", spec.name);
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
