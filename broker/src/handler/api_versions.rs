//! ApiVersions (key 18, v0-5): the supported APIs and versions, and the cluster's finalized features.
//!
//! - v3: flexible; name and version of the client software (KIP-511), which are validated and stored per connection; features (KIP-584)
//! - v4: includes supported features with a minimum level of 0
//! - v5: a client that has reached another cluster or node than it meant is told to bootstrap again (KIP-1242)
//!
//! The versions come from `coreline_wire::api::ALL`, the features from `controller/src/features.rs`. `dispatch` responds to unsupported
//! versions in v0 (KIP-511).

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::telemetry::subscription;
use coreline_metadata::MetadataImage;
use coreline_metadata::feature::UNSTORED_ALONE;
use coreline_wire::api::{self, ApiKey};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::api_versions as addressed;
use coreline_wire::message::flexible::Flexible;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};

use super::codec;
use crate::controller::features;

/// Longest client name or version that is stored, in bytes; longer ones are truncated.
const SOFTWARE_BYTES_MAX: usize = 128;

/// Responds immediately.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: ApiVersionsRequest = if ctx.api_version >= addressed::VERSION {
        let asked = codec::decode_own(ctx, &body, addressed::ApiVersionsRequest::decode)?;
        if let Some(error) = misdirection(&asked, &shard.image().cluster_id, shard.node_id().get()) {
            return codec::encode(ctx, &ApiVersionsResponse::default().with_error_code(error.code()));
        }
        let (name, version) = (asked.software_name.into(), asked.software_version.into());
        ApiVersionsRequest::default().with_client_software_name(name).with_client_software_version(version)
    } else {
        codec::decode(ctx, body)?
    };
    let response = answer(&shard.image(), &request, ctx.api_version);
    if ctx.api_version >= 3 && response.error_code == ErrorCode::None.code() {
        let kept = |text: &str| text.chars().take(SOFTWARE_BYTES_MAX).collect::<String>();
        let software = (kept(&request.client_software_name), kept(&request.client_software_version));
        *ctx.connection.client_software.borrow_mut() = Some(software);
    }
    codec::encode(ctx, &response)
}

fn misdirection(asked: &addressed::ApiVersionsRequest, cluster_id: &str, node_id: i32) -> Option<ErrorCode> {
    match (asked.cluster_id.as_deref(), asked.node_id) {
        (None, -1) => None,
        (None, _) | (_, -1) => Some(ErrorCode::InvalidRequest),
        meant => (meant != (Some(cluster_id), node_id)).then_some(ErrorCode::RebootstrapRequired),
    }
}

/// Builds the response from the metadata image.
pub fn answer(image: &MetadataImage, request: &ApiVersionsRequest, version: i16) -> ApiVersionsResponse {
    if version >= 3 && !(is_software_name(&request.client_software_name) && is_software_name(&request.client_software_version)) {
        return ApiVersionsResponse::default().with_error_code(ErrorCode::InvalidRequest.code());
    }
    let entry = |spec: &api::ApiSpec| {
        ApiVersion::default().with_api_key(spec.key.code()).with_min_version(spec.advertised_min).with_max_version(spec.max)
    };
    // Clients that see the telemetry APIs request their subscription every few minutes, so hide these APIs if there are no subscriptions.
    let wanted = subscription::any(image);
    let served = api::ALL.iter().filter(|spec| wanted || !matches!(spec.key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry));
    let mut response = ApiVersionsResponse::default().with_api_keys(served.map(entry).collect());
    if version >= 3 {
        // Older Java clients fail on a minimum of 0 (KAFKA-17011).
        let features = features::supported().filter(|feature| version >= 4 || feature.min > 0);
        let supported = |feature: features::Feature| {
            SupportedFeatureKey::default().with_name(feature.name.into()).with_min_version(feature.min).with_max_version(feature.max)
        };
        response.supported_features = features.map(supported).collect();
        let finalized = |(name, level): (&str, i16)| {
            FinalizedFeatureKey::default().with_name(name.to_string().into()).with_min_version_level(level).with_max_version_level(level)
        };
        let names: BTreeSet<&str> = image.features().map(|(name, _)| &**name).chain(UNSTORED_ALONE.iter().copied()).collect();
        let levels = names.into_iter().filter_map(|name| Some((name, image.level(name)?)));
        response.finalized_features = levels.filter(|(_, level)| *level > 0).map(finalized).collect();
        // Clients ignore finalized features with a negative epoch. Kafka uses an offset of its metadata log; this is the index of a log
        // entry.
        response.finalized_features_epoch = if response.finalized_features.is_empty() { -1 } else { image.position.index as i64 };
    }
    response
}

/// KIP-511: `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`.
fn is_software_name(text: &str) -> bool {
    let bytes = text.as_bytes();
    let alphanumeric = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    alphanumeric(bytes.first())
        && alphanumeric(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::controller::testing::World;

    fn request(name: &str, version: &str) -> ApiVersionsRequest {
        ApiVersionsRequest::default()
            .with_client_software_name(name.to_owned().into())
            .with_client_software_version(version.to_owned().into())
    }

    #[test]
    fn the_client_s_name_is_checked_from_version_3_on() {
        let image = World::new().image;
        let cases = [
            ("librdkafka", "2.15.0", 0),
            ("a", "1", 0),
            ("apache-kafka-java", "4.1.0-SNAPSHOT", 0),
            ("", "1", 42),
            ("a b", "1", 42),
            ("-x", "1", 42),
            ("x", "1.0-", 42),
            ("x", "", 42),
            ("ü", "1", 42),
        ];
        for (name, version, code) in cases {
            let response = answer(&image, &request(name, version), 3);
            assert_eq!(response.error_code, code, "{name:?} {version:?}");
            assert_eq!(response.api_keys.is_empty(), code != 0);
            assert_eq!(answer(&image, &request(name, version), 2).error_code, 0, "older versions have no name");
        }
    }

    #[test]
    fn what_is_told_is_what_the_table_says() {
        let response = answer(&World::new().image, &request("x", "1"), 4);
        let apis: Vec<_> = response.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect();
        let always = api::ALL.iter().filter(|spec| !matches!(spec.key.code(), 71 | 72));
        let table: Vec<_> = always.map(|spec| (spec.key.code(), spec.advertised_min, spec.max)).collect();
        assert_eq!(apis, table);
        assert!(apis.contains(&(0, 0, 13)), "Produce is listed from 0 (KAFKA-18659)");
        assert!(apis.contains(&(11, 0, 9)), "JoinGroup is listed from 0");
    }

    #[test]
    fn features_come_with_version_3_and_an_epoch_that_clients_believe() {
        let image = World::new().image;
        for version in 0..=4 {
            let response = answer(&image, &request("x", "1"), version);
            let names: Vec<_> = response.finalized_features.iter().map(|feature| feature.name.to_string()).collect();
            if version < 3 {
                assert!(names.is_empty());
            } else {
                let known: Vec<_> = features::supported().map(|feature| feature.name).collect();
                assert_eq!(names, known, "a new cluster starts with all of them");
                assert!(response.finalized_features_epoch >= 0);
                assert!(
                    response.supported_features.iter().all(|feature| version >= 4 || feature.min_version > 0),
                    "older Java clients throw at 0"
                );
            }
            assert!(response.compute_size(version).is_ok());
        }
        let nothing = answer(&MetadataImage::empty(), &request("x", "1"), 4);
        assert_eq!(nothing.finalized_features_epoch, -1);
    }
}
