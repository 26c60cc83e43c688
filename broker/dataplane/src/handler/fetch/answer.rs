//! Writes the response to a fetch, and tells its session what the client knows now.

use bytes::Bytes;
use coreline_storage::log::aborted::Aborted;
use coreline_wire::TopicId;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::fetch::{AbortedTransaction, EpochEndOffset, FetchEncoder, FetchPartitionResponse};

use super::TOPIC_ID_VERSION_MIN;
use super::asked::topic_name;
use super::rows::Row;
use super::subscription::{Entry, Subscription};
use crate::fetch_session::{self, FetchContext, FetchOutcome, TopicKey};
use crate::handler::other_replicas::NamedLeaders;
use crate::metadata::MetadataImage;
use crate::partition::messages::Fetched;
use crate::request::{Chunk, RequestContext, Response};
use crate::runtime::yield_budget::Pace;
use crate::shard::Shard;
use crate::spare::{self, List};
use crate::time;

/// Enough for the fields of a response, of a topic without its name, or of a partition without an error.
const ROW_BYTES: usize = 48;

/// Begins or updates the session of a request, and leaves the partitions of the response in the listing. Returns the session's id, or 0.
pub(super) async fn tell_session(
    shard: &Shard,
    ctx: &RequestContext,
    image: &MetadataImage,
    subscription: &mut Subscription,
    rows: &[Row],
    (context, epoch): (&FetchContext, i32),
) -> i32 {
    let (sessions, mut pace) = (&shard.sessions, Pace::new());
    let session_id = match *context {
        FetchContext::Sessionless => return 0,
        FetchContext::Full => {
            let by_id = ctx.api_version >= TOPIC_ID_VERSION_MIN;
            let session_id = sessions.borrow_mut().establish(shard.random_i32(), by_id, subscription.listing.len(), time::now_ms());
            if !shard.gate(ctx).is_off() {
                sessions.borrow_mut().reserve(session_id, ctx.principal().name());
            }
            for entry in subscription.listing.iter().map(|slot| &subscription.entries[*slot]) {
                pace.steps(2).await;
                let told = entry.row.map_or_else(|| outcome(&presumed(entry)), |row| outcome(&rows[row].fetched));
                sessions.borrow_mut().remember(session_id, &entry.key, entry.want, told, topic_name(image, &entry.key));
            }
            subscription.session = (!subscription.has_doubles()).then_some((session_id, fetch_session::next_epoch(epoch)));
            session_id
        }
        FetchContext::Incremental { session_id } => {
            subscription.listing.clear();
            // Nobody may read this answer any more, so the session's news stays for its newest fetch.
            if sessions.borrow().has_gone_past(session_id, epoch) {
                subscription.listing.extend(rows.iter().map(|row| row.slot));
                return session_id;
            }
            for row in rows {
                pace.steps(2).await;
                if sessions.borrow_mut().must_send(session_id, &subscription.entries[row.slot].key, outcome(&row.fetched)) {
                    subscription.listing.push(row.slot);
                }
            }
            session_id
        }
    };
    if shard.count > 1 {
        sessions.borrow_mut().set_connection(session_id, ctx.connection.id);
    }
    session_id
}

/// The response with the partitions of the listing. It takes the records out of the rows.
pub(super) async fn encode(
    shard: &Shard,
    ctx: &RequestContext,
    subscription: &Subscription,
    rows: &mut [Row],
    session_id: i32,
) -> Response {
    let (version, entries, mut pace) = (ctx.api_version, &subscription.entries, Pace::new());
    let topics: List<usize> = subscription.listing.chunk_by(|a, b| entries[*a].key.0 == entries[*b].key.0).map(<[_]>::len).collect();
    pace.steps(subscription.listing.len() / 16).await;
    let by_topic = || topics.iter().scan(&subscription.listing[..], |rest, partitions| rest.split_off(..*partitions));
    let fields: usize = by_topic().map(|slots| name_and_id(&entries[slots[0]].key.0).0.len() + (1 + slots.len()) * ROW_BYTES).sum();
    let mut encoder = FetchEncoder::begin(spare::buffer(ROW_BYTES + fields), version, 0, ErrorCode::None, session_id, topics.len());
    let (mut chunks, mut leaders, committed_only) = (List::default(), NamedLeaders::default(), subscription.basis.committed_only);
    for slots in by_topic() {
        let (name, id) = name_and_id(&entries[slots[0]].key.0);
        encoder.topic(name, id, slots.len());
        let (mut topic, mut partitions, mut bytes) = (None, 0, 0);
        for entry in slots.iter().map(|slot| &entries[*slot]) {
            pace.step().await;
            let row = entry.row.map(|row| &mut rows[row]);
            if let Ok(partition) = row.as_ref().map_or(entry.target, |row| row.target) {
                topic = Some(partition.topic);
                partitions += 1;
            }
            let Some(Row { fetched, .. }) = row else {
                encoder.partition(&partition_answer(entry.key.1, &presumed(entry), committed_only, version, &mut leaders), 0);
                continue;
            };
            bytes += fetched.bytes;
            shard.metrics.error(fetched.error.code());
            let records = std::mem::take(&mut fetched.records);
            let fields = partition_answer(entry.key.1, fetched, committed_only, version, &mut leaders);
            chunks.extend(encoder.partition(&fields, records.iter().map(Chunk::len).sum()).map(Chunk::Bytes));
            chunks.extend(records);
        }
        if let Some(topic) = topic {
            shard.metrics.fetched_from(topic, partitions, bytes);
        }
        encoder.topic_end();
    }
    chunks.extend(encoder.end(&leaders.endpoints(shard, ctx)).map(Chunk::Bytes));
    Response::Chunks(chunks)
}

/// What a read would find for an entry without a row.
pub(super) fn presumed(entry: &Entry) -> Fetched {
    Fetched::without_records(entry.ends.expect("a partition without a row is watched"))
}

/// True if the consumer has to continue at another offset or on another node.
pub(super) fn is_redirected(fetched: &Fetched) -> bool {
    fetched.diverging.is_some() || fetched.preferred_replica.is_some()
}

fn name_and_id(topic: &TopicKey) -> (&str, TopicId) {
    match topic {
        TopicKey::Name(name) => (name, TopicId::ZERO),
        TopicKey::Id(id) => ("", *id),
    }
}

fn outcome(f: &Fetched) -> FetchOutcome {
    FetchOutcome {
        high_watermark: f.high_watermark,
        log_start_offset: f.log_start_offset,
        error: f.error.code(),
        bytes: f.bytes,
        must_send: is_redirected(f),
    }
}

/// The fields of a partition, without its records.
fn partition_answer(
    partition: i32,
    f: &Fetched,
    committed_only: bool,
    version: i16,
    leaders: &mut NamedLeaders,
) -> FetchPartitionResponse<Bytes> {
    let aborted = |one: &Aborted| AbortedTransaction { producer_id: one.producer_id.get(), first_offset: one.first_offset.get() };
    FetchPartitionResponse {
        partition,
        error_code: f.error.for_version(ApiKey::Fetch, version),
        high_watermark: f.high_watermark.get(),
        last_stable_offset: f.last_stable_offset.get(),
        log_start_offset: f.log_start_offset.get(),
        diverging_epoch: f.diverging.map(|(epoch, end)| EpochEndOffset { epoch: epoch.get(), end_offset: end.get() }),
        // As in Kafka. Older versions have no room for the leader's address, and kafka-python fails on a leader that it does not know.
        current_leader: f.leader.filter(|_| version >= 16).map(|leader| leaders.name(leader)),
        snapshot_id: None,
        // With read_committed, an empty list means no aborted transactions; otherwise the field is null. Kafka also returns an empty list
        // for unknown partitions.
        aborted_transactions: match f.error {
            ErrorCode::None => committed_only.then(|| f.aborted.iter().map(aborted).collect()),
            ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::TopicAuthorizationFailed => Some(Vec::new()),
            _ => None,
        },
        preferred_read_replica: f.preferred_replica.map_or(-1, i32::from),
        records: Vec::new(),
    }
}

pub(super) fn without_topics(error: ErrorCode, session_id: i32, version: i16) -> Response {
    let fields = FetchEncoder::begin(spare::buffer(ROW_BYTES), version, 0, error, session_id, 0).end(&[]);
    Response::Chunks(fields.map(Chunk::Bytes).into_iter().collect())
}
