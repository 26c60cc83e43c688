//! The usual mistakes of clients, found in their recent figures. The thresholds leave out a start, a failover and a quiet producer.

use serde::Serialize;

use super::Client;
use crate::latency::show_us;

/// What a client does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MistakeKind {
    /// It connects anew for each record, or nearly.
    ConnectionPerRecord,
    /// It sends many batches with one small record.
    TinyBatches,
    /// It asks for metadata all the time.
    MetadataStorm,
    /// It gets errors without a break.
    EndlessRetries,
    /// A quota holds it back.
    OverQuota,
}

/// A mistake of one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Mistake {
    /// Which one.
    pub kind: MistakeKind,
    /// See [`Client`].
    pub user: String,
    /// See [`Client`].
    pub client_id: String,
    /// See [`Client::show_address`].
    pub address: String,
    /// What it does: the rest of a sentence that begins with the client. It may have a name that the client has chosen.
    pub what: String,
    /// What to change.
    pub next: &'static str,
}

pub(super) fn kinds(client: &Client) -> impl Iterator<Item = MistakeKind> {
    let (recent, rates) = (&client.recent, &client.per_second);
    // Most clients have a connection for their start, and one to the leader.
    let reconnects = recent.closed_connections >= 10 && recent.batches >= 5 && recent.batches / 2 <= recent.closed_connections;
    let is_tiny = rates.batches >= 100.0 && recent.records / 2 < recent.batches && recent.batch_bytes / 1_024 < recent.batches;
    // Each new connection may ask a few times.
    let connections = client.connections.saturating_add(recent.closed_connections);
    let is_storm = rates.metadata_requests >= 3.0 && recent.metadata_requests >= 30 && recent.metadata_requests / 5 > connections;
    let found = [
        (MistakeKind::ConnectionPerRecord, reconnects),
        (MistakeKind::TinyBatches, is_tiny && !reconnects),
        (MistakeKind::MetadataStorm, is_storm),
        (MistakeKind::EndlessRetries, recent.errors >= 10 && failing_ms(client) >= 10_000),
        (MistakeKind::OverQuota, recent.throttle_ms > 0),
    ];
    // Nobody can follow advice about the commands that copy a cluster.
    let is_own = client.client_id == coreline_wire::message::import::CLIENT_ID;
    found.into_iter().filter_map(move |(kind, is_found)| (is_found && !is_own).then_some(kind))
}

fn failing_ms(client: &Client) -> i64 {
    client.last_error.as_ref().map_or(0, |error| error.at_ms.saturating_sub(error.series_since_ms))
}

impl Mistake {
    pub(super) fn all_of(client: &Client) -> impl Iterator<Item = Mistake> {
        kinds(client).map(move |kind| {
            let (what, next) = words(kind, client);
            Mistake { kind, user: client.user.clone(), client_id: client.client_id.clone(), address: client.show_address(), what, next }
        })
    }
}

fn words(kind: MistakeKind, client: &Client) -> (String, &'static str) {
    let (recent, rates) = (&client.recent, &client.per_second);
    match kind {
        MistakeKind::ConnectionPerRecord => (
            format!(
                "connects anew for its records: it has just closed {} connections for {} batches",
                recent.closed_connections, recent.batches
            ),
            "create one producer and keep it",
        ),
        MistakeKind::TinyBatches => (
            format!(
                "sends tiny batches: {:.0} a second, with {:.1} records and {} bytes each",
                rates.batches,
                recent.records_per_batch().unwrap_or(0.0),
                recent.batch_bytes / recent.batches.max(1)
            ),
            "unless each record must leave at once, raise linger.ms and do not wait or flush after each one",
        ),
        MistakeKind::MetadataStorm => (
            format!("sends a storm of Metadata requests: {:.0} a second", rates.metadata_requests),
            "check that its topics exist, raise metadata.max.age.ms, and do not list topics or partitions for each record",
        ),
        MistakeKind::EndlessRetries => (
            format!(
                "keeps trying what fails: it has got errors for {} s, now {:.1} a second, the last one {}",
                failing_ms(client) / 1_000,
                rates.errors,
                client.last_error.as_ref().map(|error| error.show()).unwrap_or_default()
            ),
            "remove the cause of that error, or stop the client; `coreline cluster health` shows causes in the cluster",
        ),
        MistakeKind::OverQuota => (
            format!(
                "exceeds a quota, which has just held its connections back for {} in all",
                show_us(recent.throttle_ms.saturating_mul(1_000))
            ),
            "slow it down, or raise the quota; see `coreline quota list`",
        ),
    }
}
