//! The requests of an import: creating closed topics, and `Importer`, which sends batches to all their leaders at once.

use std::collections::BTreeMap;

use bytes::Bytes;
use coreline_client::transactions::Open;
use coreline_client::{ClientError, Cluster};
use coreline_wire::ErrorCode;
use coreline_wire::ids::TopicId;
use coreline_wire::message::import::{Begin, ClosedTopic, Control, Imports, LogState, Part, Refusal, Run};
use coreline_wire::record::BatchHeader;
use coreline_wire::record::batch::{patch_base_offset, patch_leader_epoch};
use coreline_wire::record::control::EndTransactionMarker;

/// Partitions in one request, unless a single topic has more.
pub(crate) const PARTITIONS_AT_ONCE: usize = 1000;

/// Sends the request in pieces that the target takes. The run of a validation is the number that the import would get.
pub(crate) fn begin(cluster: &mut Cluster, mut request: Begin) -> Result<Imports, ClientError> {
    let (mut all, mut rest) = (Imports::default(), std::mem::take(&mut request.topics).into_iter().peekable());
    // Without topics it is sent all the same, for the number of the run.
    loop {
        let mut topics = Vec::from_iter(rest.next());
        let mut partitions = topics.first().map_or(0, |first| first.leader_epochs.len());
        while let Some(next) = rest.next_if(|next| partitions + next.leader_epochs.len() <= PARTITIONS_AT_ONCE) {
            partitions += next.leader_epochs.len();
            topics.push(next);
        }
        let begun = cluster.import_control(&Control::Begin(Begin { topics, ..request.clone() }))?;
        request.run = Some(begun.run).filter(|_| !request.validate_only);
        all.run = begun.run;
        all.topics.extend(begun.topics);
        if rest.peek().is_none() {
            return Ok(all);
        }
    }
}

/// How the transaction of a producer ends.
pub(crate) struct Ending {
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) marker: EndTransactionMarker,
}

impl Ending {
    pub(crate) fn abort(open: &Open) -> Ending {
        let marker = EndTransactionMarker { committed: false, coordinator_epoch: open.coordinator_epoch.max(0) };
        Ending { producer_id: open.producer_id, producer_epoch: open.producer_epoch, marker }
    }
}

/// The markers that follow the end of a closed log.
pub(crate) fn markers(state: LogState, endings: impl IntoIterator<Item = Ending>, timestamp_ms: i64) -> Bytes {
    let mut all = Vec::new();
    for (offset, Ending { producer_id, producer_epoch, marker }) in (state.end..).zip(endings) {
        let at = all.len();
        all.extend_from_slice(&marker.batch(producer_id, producer_epoch, timestamp_ms));
        patch_base_offset(&mut all[at..], offset);
        patch_leader_epoch(&mut all[at..], state.last_epoch);
    }
    all.into()
}

/// Appends to the closed topics of one run.
#[derive(Debug)]
pub(crate) struct Importer {
    run: Run,
    /// Name and leaders of each closed topic.
    topics: BTreeMap<TopicId, (String, Vec<i32>)>,
    is_stale: bool,
}

impl Importer {
    pub(crate) fn new(run: Run) -> Importer {
        Importer { run, topics: BTreeMap::new(), is_stale: true }
    }

    /// For these topics, whose leaders need not be asked for unless they have changed.
    pub(crate) fn knowing(run: Run, topics: &[ClosedTopic]) -> Importer {
        let leaders = |topic: &ClosedTopic| (topic.id, (topic.name.clone(), topic.leaders.iter().map(|(node, _)| *node).collect()));
        Importer { run, topics: topics.iter().map(leaders).collect(), is_stale: false }
    }

    /// Appends with retries, and returns the state of each part's partition. A retry sends only the batches that have not arrived.
    pub(crate) fn append(&mut self, cluster: &mut Cluster, parts: Vec<Part>) -> Result<Vec<LogState>, ClientError> {
        let mut states = vec![LogState::default(); parts.len()];
        let mut open = Vec::from_iter(parts.into_iter().enumerate());
        let mut is_retry = false;
        cluster.retry(|cluster| {
            let may_have_arrived = std::mem::replace(&mut is_retry, true);
            let results = self.append_once(cluster, &Vec::from_iter(open.iter().map(|(_, part)| part.clone())))?;
            let mut outcome = Ok(());
            for ((place, mut part), result) in std::mem::take(&mut open).into_iter().zip(results) {
                let refusal = match result {
                    Ok(state) if may_have_arrived && !state.is_applied && skip_to(&mut part, state.end) => {
                        ErrorCode::RequestTimedOut.into()
                    }
                    Ok(state) => {
                        states[place] = state;
                        continue;
                    }
                    Err(refusal) => refusal,
                };
                let topic = self.topics.get(&part.partition.topic).map_or("?", |(name, _)| name);
                let what = format!("cannot import into topic '{topic}' partition {}", part.partition.partition);
                outcome = Err(ClientError::kafka(refusal.code.code(), Some(&refusal.message), what));
                if !refusal.code.is_retriable() {
                    break;
                }
                open.push((place, part));
            }
            outcome
        })?;
        Ok(states)
    }

    /// One try. A leader that cannot be reached fails only its own parts, with a retriable code.
    pub(crate) fn append_once(&mut self, cluster: &mut Cluster, parts: &[Part]) -> Result<Vec<Result<LogState, Refusal>>, ClientError> {
        if self.is_stale || parts.iter().any(|part| self.leader(part).is_none()) {
            *self = Importer::knowing(self.run, &cluster.import_control(&Control::List)?.topics);
            // A node may have come back at another address.
            cluster.metadata(coreline_client::metadata::Topics::None)?;
        }
        self.is_stale = true;
        let mut results = vec![Err(Refusal::from(ErrorCode::LeaderNotAvailable)); parts.len()];
        let mut by_node: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        for (place, part) in parts.iter().enumerate() {
            match self.leader(part) {
                Some(node @ 0..) => by_node.entry(node).or_default().push(place),
                Some(_) => {}
                None => results[place] = Err(Refusal::new(ErrorCode::UnknownTopicId, "the topic was deleted or unlocked")),
            }
        }
        let of = |places: &[usize]| places.iter().map(|place| parts[*place].clone()).collect();
        let sent = Vec::from_iter(by_node.iter().map(|(node, places)| cluster.import_send(*node, self.run, of(places))));
        for (places, sent) in by_node.values().zip(sent) {
            match sent.and_then(|sent| cluster.import_receive(sent)) {
                Ok(states) => places.iter().zip(states).for_each(|(place, state)| results[*place] = state),
                Err(error) if error.is_retriable() || matches!(error, ClientError::Kafka { code: ErrorCode::BrokerNotAvailable, .. }) => {
                    places.iter().for_each(|place| results[*place] = Err(Refusal::new(ErrorCode::NetworkException, error.to_string())));
                }
                Err(error) => return Err(error),
            }
        }
        self.is_stale = results.iter().any(Result::is_err);
        Ok(results)
    }

    fn leader(&self, part: &Part) -> Option<i32> {
        self.topics.get(&part.partition.topic)?.1.get(usize::try_from(part.partition.partition).ok()?).copied()
    }
}

/// Drops the batches below `end`. False if no earlier try of this part can have left the log there.
fn skip_to(part: &mut Part, end: i64) -> bool {
    let Some(mut reached) = part.expected_end else { return false };
    while let Some(header) = BatchHeader::parse(&part.batches).ok().filter(|header| header.next_offset() <= end) {
        part.batches = part.batches.slice(header.size_bytes().min(part.batches.len())..);
        reached = header.next_offset();
    }
    part.expected_end = Some(end);
    let next = BatchHeader::parse(&part.batches).map_or(part.fill_to.max(reached), |header| header.base_offset);
    (reached..=next).contains(&end)
}
