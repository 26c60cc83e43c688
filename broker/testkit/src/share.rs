//! `ShareSession`: a share consumer's session on one connection, without membership, over any [`Network`].

use std::time::Duration;

use coreline_wire::message::share::{Acknowledgement, FetchLimits, RECORD_LIMIT, RENEW, ShareRequest, ShareResponse};
use coreline_wire::{ApiKey, TopicPartition, header};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};

use crate::client::{Client, Failed, Network, TIMEOUT, checked, text};

/// Dropping it closes the connection.
pub struct ShareSession<N: Network> {
    /// The next request. Its partitions are sent once, and its epoch counts on.
    pub next: ShareRequest,
    pub version: i16,
    /// How long a response may take after the request's own wait.
    pub timeout: Duration,
    network: N,
    connection: N::Connection,
}

impl<N: Network> ShareSession<N> {
    /// Connects. The first fetch opens the session.
    pub async fn connect(network: &N, address: &str, (group, member): (&str, &str), partitions: &[TopicPartition]) -> Result<Self, Failed> {
        let next = ShareRequest {
            group_id: Some(group.into()),
            member_id: Some(member.into()),
            partitions: partitions.iter().map(|id| (*id, Vec::new())).collect(),
            ..ShareRequest::default()
        };
        let connection = network.connect(address).await.ok_or(Failed::Closed)?;
        Ok(ShareSession { next, version: 2, timeout: TIMEOUT, network: network.clone(), connection })
    }

    /// Acquires at most so many records.
    pub async fn fetch(&mut self, max_records: i32, max_wait_ms: i32) -> Result<ShareResponse, Failed> {
        self.next.limits = limits(max_records, max_wait_ms);
        self.send(ApiKey::ShareFetch).await
    }

    pub async fn acknowledge(&mut self, partition: TopicPartition, list: Vec<Acknowledgement>) -> Result<(), Failed> {
        self.next.renews = list.iter().any(|one| one.types.contains(&RENEW));
        self.next.partitions = vec![(partition, list)];
        checked(self.send(ApiKey::ShareAcknowledge).await?.partitions[0].acknowledged.error.code())
    }

    /// Sends [`ShareSession::next`] as it is.
    pub async fn send(&mut self, api: ApiKey) -> Result<ShareResponse, Failed> {
        let mut body = Vec::new();
        header::encode_request(&mut body, api, self.version, 1, Some("share"));
        self.next.write(api, self.version, &mut body);
        (self.next.partitions, self.next.forgotten, self.next.renews) = (Vec::new(), Vec::new(), false);
        let timeout = self.timeout + Duration::from_millis(self.next.limits.max_wait_ms.max(0) as u64);
        let frame = self.network.exchange(&mut self.connection, &[&(body.len() as u32).to_be_bytes()[..], &body].concat(), timeout).await?;
        let response = ShareResponse::decode(api, &header::decode_response(&frame, api, self.version).unwrap().1, self.version).unwrap();
        checked(response.outcome.error.code())?;
        self.next.session_epoch += 1;
        Ok(response)
    }
}

pub fn limits(max_records: i32, max_wait_ms: i32) -> FetchLimits {
    FetchLimits { max_wait_ms, min_bytes: 1, max_bytes: 1 << 20, max_records, batch_size: max_records, acquire_mode: RECORD_LIMIT }
}

/// The offset and the delivery count of each acquired record.
pub fn delivered(response: &ShareResponse) -> Vec<(i64, i16)> {
    let ranges = response.partitions.iter().flat_map(|partition| &partition.acquired);
    ranges.flat_map(|range| (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))).collect()
}

impl<N: Network> Client<N> {
    pub async fn configure_group(&mut self, group: &str, settings: &[(&str, &str)]) -> Result<(), Failed> {
        let configs = settings.iter().map(|(name, value)| AlterableConfig::default().with_name(text(name)).with_value(Some(text(value))));
        let resource =
            AlterConfigsResource::default().with_resource_type(32).with_resource_name(text(group)).with_configs(configs.collect());
        let altered = self.call_any(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]), 5 * TIMEOUT).await?;
        checked(altered.responses[0].error_code)
    }
}
