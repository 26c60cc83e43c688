//! `POST /topics/T[/partitions/P]`, as in version 2 of Confluent's REST proxy. Nothing is sent unless all records can be encoded.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use coreline_client::key_sample::spread_of;
use coreline_client::partitioner::{Partitioner, Spread};
use coreline_client::produce::NewRecord;
use coreline_reports::decode::Part;

use super::answer::{Answer, Refusal};
use super::limits::COPIES_OF_BODY;
use super::raw::{Array, Object};
use super::records::Posted;
use super::service::Call;
use super::{coding, delivery, topics};

/// What a record or a header takes beside its bytes, with its result.
const ITEM_BYTES: usize = 512;
/// A client samples the keys of a topic again after this time, or when it has written to so many other topics.
const SAMPLE_LASTS: Duration = Duration::from_secs(60);
const SAMPLED_TOPICS_MAX: usize = 256;

/// The hashes of the topics that a client has sampled, the oldest first.
pub(super) type Spreads = VecDeque<(Instant, String, Spread)>;

pub(super) fn answer(call: &mut Call<'_>, name: &str, of_path: Option<i32>) -> Result<Answer, Refusal> {
    // A request that has failed leaves no producer, so only the first one and those after a failure pay for this question.
    if call.producer.is_none() {
        call.refuse_on_standby()?;
    }
    let body = &call.request.body;
    let posted = Posted::parse(body)?;
    let items: usize = posted.envelopes.iter().map(|envelope| 1 + envelope.headers.len()).sum();
    call.hold(body.len() * COPIES_OF_BODY + items * ITEM_BYTES)?;
    // A topic is created only for records that can be encoded.
    let known = topics::leaders(call.cluster, name, false)?;
    let keys = coding::encode(call, name, Part::Key, &posted.keys)?;
    let values = coding::encode(call, name, Part::Value, &posted.values)?;
    // The defaults of a schema can make records much larger than their JSON.
    let encoded_bytes: usize = keys.cells.iter().chain(&values.cells).flatten().map(Vec::len).sum();
    call.hold(encoded_bytes * COPIES_OF_BODY + items * ITEM_BYTES)?;
    let leaders = match known {
        Some(leaders) => leaders,
        None => topics::leaders(call.cluster, name, true)?.ok_or_else(|| Refusal::no_topic(name))?,
    };
    of_path.map_or(Ok(()), |partition| topics::check_number(name, leaders.len(), partition))?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now_ms = call.process.now_ms();
    let has_key = posted.envelopes.iter().zip(&keys.cells).any(|(envelope, key)| envelope.partition.is_none() && key.is_some());
    let spread = if has_key && of_path.is_none() && leaders.len() > 1 { spread(call, name, leaders.len() as u32) } else { Spread::Hash };
    let mut partitioner = Partitioner::new(spread, now.subsec_nanos().into());
    let mut records = Vec::with_capacity(posted.envelopes.len());
    for (at, ((envelope, key), value)) in posted.envelopes.into_iter().zip(keys.cells).zip(values.cells).enumerate() {
        let partition = match (of_path, envelope.partition) {
            (Some(one), Some(other)) if one != other => Err(Refusal::new(422, format!("It names partition {other}, and the path {one}."))),
            (Some(partition), _) | (None, Some(partition)) => topics::check_number(name, leaders.len(), partition).map(|()| partition),
            (None, None) => Ok(choose(&mut partitioner, &leaders, key.as_deref())),
        };
        let partition = partition.map_err(|refusal| refusal.at(&format!("records[{at}]")))?;
        records.push((partition, NewRecord { key, value, headers: envelope.headers, timestamp: envelope.timestamp.unwrap_or(now_ms) }));
    }
    let results = delivery::deliver(call, name, &records)?;
    let response = Object::new().with("key_schema_id", &keys.schema_id).with("value_schema_id", &values.schema_id);
    Ok(report(response, &records, &results))
}

/// With another hash than the topic's producers have, an update or a tombstone would miss the earlier records of its key.
fn spread(call: &mut Call<'_>, topic: &str, count: u32) -> Spread {
    call.spreads.retain(|(at, ..)| at.elapsed() < SAMPLE_LASTS);
    if let Some((.., known)) = call.spreads.iter().find(|(_, name, _)| name == topic) {
        return *known;
    }
    if call.spreads.len() == SAMPLED_TOPICS_MAX {
        call.spreads.pop_front();
    }
    let found = spread_of(&call.cluster.sample_keys(topic, count), count);
    call.spreads.push_back((Instant::now(), topic.to_owned(), found));
    found
}

/// As Java's producer: by the hash of the key, and without a key one partition for the whole request, among those with a leader.
fn choose(partitioner: &mut Partitioner, leaders: &[i32], key: Option<&[u8]>) -> i32 {
    let count = u32::try_from(leaders.len()).unwrap_or(u32::MAX);
    let mut chosen = partitioner.choose(key, count);
    let is_led = |index: i32| usize::try_from(index).ok().and_then(|at| leaders.get(at)).is_some_and(|leader| *leader >= 0);
    if key.is_none() && !is_led(chosen) && leaders.iter().any(|leader| *leader >= 0) {
        while !is_led(chosen) {
            partitioner.batch_sent();
            chosen = partitioner.choose(key, count);
        }
    }
    chosen
}

/// The status is that of the first record that is not stored, so that a client which looks at nothing else loses nothing.
fn report(mut response: Object, records: &[(i32, NewRecord)], results: &[delivery::Outcome]) -> Answer {
    let mut offsets = Array::new();
    for ((partition, _), result) in records.iter().zip(results) {
        let refusal = result.as_ref().err();
        // The codes of the REST proxy: whether a retry may help.
        let code = refusal.map(|refusal| if matches!(refusal.status(), 429 | 503) { 50003 } else { 50002 });
        let placed = Object::new().with("partition", partition).with("offset", &result.as_ref().ok());
        offsets.push(placed.with("error_code", &code).with("error", &refusal.map(|refusal| &refusal.message)));
    }
    let mut failed = results.iter().enumerate().filter_map(|(at, result)| Some((at, result.as_ref().err()?)));
    let mut status = 200;
    if let Some((at, first)) = failed.next() {
        let message = format!("{} of {} records failed. records[{at}]: {}", 1 + failed.count(), records.len(), first.message);
        response = response.with("error_code", &first.code).with("message", &message);
        status = first.status();
    }
    Answer { status, ..response.with_raw("offsets", offsets.end()).into() }
}
