//! The answers to requests that are refused as a whole, because the client lacks their right on the cluster. The shapes are Kafka's.
//!
//! `dispatch.rs` calls this in place of the handler. An API that has no answer here closes the connection.

use bytes::Bytes;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::alter_replica_log_dirs_response::{AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult};
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::*;

use super::admin::text;
use super::{
    alter_client_quotas, alter_partition_reassignments, alter_user_scram_credentials, codec, create_acls, delete_acls, elect_leaders,
};
use crate::controller::ApiError;

/// The answer to a refused request.
pub fn answer(api: ApiKey, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let error = ApiError::new(ErrorCode::ClusterAuthorizationFailed, "Not authorized: the ACLs of the cluster do not allow this.");
    let (code, message, version) = (error.code.code(), text(error.message.clone()), ctx.api_version);
    macro_rules! with_message {
        ($response:ty) => {
            <$response>::default().with_error_code(code).with_error_message(message.clone())
        };
    }
    match api {
        ApiKey::ImportControl | ApiKey::ImportAppend => {
            super::import_control::answer(Err(ApiError::new(error.code, "This needs the permission Alter on the cluster.")))
        }
        ApiKey::DescribeAcls => codec::encode(ctx, &with_message!(DescribeAclsResponse)),
        ApiKey::DescribeClientQuotas => codec::encode(ctx, &with_message!(DescribeClientQuotasResponse).with_entries(None)),
        ApiKey::DescribeQuorum => codec::encode(ctx, &with_message!(DescribeQuorumResponse)),
        ApiKey::ListPartitionReassignments => codec::encode(ctx, &with_message!(ListPartitionReassignmentsResponse)),
        ApiKey::UnregisterBroker => codec::encode(ctx, &with_message!(UnregisterBrokerResponse)),
        ApiKey::UpdateFeatures => codec::encode(ctx, &with_message!(UpdateFeaturesResponse)),
        ApiKey::DescribeLogDirs => codec::encode(ctx, &DescribeLogDirsResponse::default().with_error_code(code)),
        ApiKey::ListConfigResources => codec::encode(ctx, &ListConfigResourcesResponse::default().with_error_code(code)),
        ApiKey::CreateAcls => codec::encode(ctx, &create_acls::failed(&codec::decode(ctx, body)?, &error)),
        ApiKey::DeleteAcls => codec::encode(ctx, &delete_acls::failed(&codec::decode(ctx, body)?, &error)),
        ApiKey::AlterClientQuotas => codec::encode(ctx, &alter_client_quotas::failed(&codec::decode(ctx, body)?, &error)),
        ApiKey::AlterUserScramCredentials => codec::encode(ctx, &alter_user_scram_credentials::failed(&codec::decode(ctx, body)?, &error)),
        ApiKey::ElectLeaders => codec::encode(ctx, &elect_leaders::answer(&codec::decode(ctx, body)?, Err(error), version)),
        ApiKey::AlterPartitionReassignments => {
            let request: AlterPartitionReassignmentsRequest = codec::decode(ctx, body)?;
            let each = vec![Err(error); request.topics.iter().map(|topic| topic.partitions.len()).sum()];
            let response = alter_partition_reassignments::answer(request, Ok(each), version);
            codec::encode(ctx, &response.with_error_code(code).with_error_message(message))
        }
        ApiKey::AlterReplicaLogDirs => {
            let request: AlterReplicaLogDirsRequest = codec::decode(ctx, body)?;
            let partition = |index| AlterReplicaLogDirPartitionResult::default().with_partition_index(index).with_error_code(code);
            let topics = request.dirs.into_iter().flat_map(|dir| dir.topics).map(|topic| {
                let partitions = topic.partitions.into_iter().map(partition).collect();
                AlterReplicaLogDirTopicResult::default().with_topic_name(topic.name).with_partitions(partitions)
            });
            codec::encode(ctx, &AlterReplicaLogDirsResponse::default().with_results(topics.collect()))
        }
        ApiKey::DescribeUserScramCredentials => {
            let request: DescribeUserScramCredentialsRequest = codec::decode(ctx, body)?;
            let users =
                request.users.into_iter().flatten().map(|user| with_message!(DescribeUserScramCredentialsResult).with_user(user.name));
            codec::encode(ctx, &with_message!(DescribeUserScramCredentialsResponse).with_results(users.collect()))
        }
        _ => Err(HandlerError::close(format!("{} may not use {api}", ctx.principal()))),
    }
}
