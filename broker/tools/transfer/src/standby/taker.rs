//! `Taker`: reads the log ends and group offsets of a source at a moment when no transaction is ending.
//!
//! A backup finds such a moment by comparing listings, and holds commits up for all those round trips. A standby is far away and needs one
//! every few seconds, so each broker waits for its own commits, and all brokers are asked at once. The pause then takes two round trips,
//! or three if transactions commit offsets. Kafka cannot pause, so its point names the transactions that may have ended meanwhile.

use std::collections::BTreeMap;

use coreline_client::metadata::Metadata;
use coreline_client::offsets::LATEST;
use coreline_client::{ClientError, Cluster, Partition, world};
use coreline_reports::now_ms;
use coreline_wire::ErrorCode;
use coreline_wire::message::import::Control;
use coreline_wire::message::standby::Request;

use super::offsets::GroupBook;
use crate::backup::group_offsets::Written;
use crate::backup::instant;
use crate::copy::clusters::View;
use crate::topics::{self, Offsets};

const STATE_TOPIC: &str = "__transaction_state";
/// Pauses in a row. Each tells of groups that the next one has to read.
const PAUSES_MAX: usize = 3;
/// A pause ends by itself after this time and three times that of its rehearsal.
const PAUSE_MS_MIN: u32 = 250;

/// Takes points of one source.
#[derive(Default)]
pub(super) struct Taker {
    pub(super) book: GroupBook,
    /// The groups in which transactions have committed offsets. Only these are read during a pause.
    transactional: Written,
}

/// One moment of the source. The book has its offsets.
pub(super) struct Moment {
    pub(super) time_ms: i64,
    pub(super) ends: Offsets,
    /// See [`Point::unsure`](super::point::Point::unsure).
    pub(super) unsure: Vec<String>,
}

impl Taker {
    /// Reads the ends of these partitions. The caller sees to it that no other has a transaction.
    pub(super) fn take(
        &mut self,
        source: &mut Cluster,
        view: &mut View,
        asked: &[Partition],
        can_drain: bool,
    ) -> Result<Moment, ClientError> {
        let (before, ends) = (view.metadata.clone(), |source: &mut Cluster| topics::offsets(source, asked, LATEST, false));
        let has_transactions = before.topic(STATE_TOPIC).is_some() && !asked.is_empty();
        let listed = if has_transactions && !can_drain { Some(source.transactions(|_| true)?) } else { None };
        self.book.catch_up(source, &before)?;
        let moment = if has_transactions && can_drain {
            self.drained(source, &before, ends)?
        } else {
            Moment { time_ms: now_ms(), ends: ends(source)?, unsure: Vec::new() }
        };
        if let Some(listed) = listed {
            let later = source.transactions(|_| true)?;
            return Ok(Moment {
                unsure: instant::all_that_may_have_ended(&listed, &later, false).into_iter().map(str::to_owned).collect(),
                ..moment
            });
        }
        if !asked.is_empty() {
            view.renew(source)?;
        }
        // A transaction may have written to a partition that was added meanwhile, or have ended at another coordinator.
        let shape = |metadata: &Metadata| {
            let coordinators =
                Vec::from_iter(metadata.topic(STATE_TOPIC).iter().flat_map(|topic| &topic.partitions).map(|p| (p.leader, p.leader_epoch)));
            (coordinators, Vec::from_iter(metadata.topics.iter().map(|topic| (topic.id, topic.partitions.len()))))
        };
        if shape(&view.metadata) == shape(&before) { Ok(moment) } else { Err(busy("topics or coordinators keep changing")) }
    }

    fn drained(
        &mut self,
        source: &mut Cluster,
        metadata: &Metadata,
        ends: impl Fn(&mut Cluster) -> Result<Offsets, ClientError>,
    ) -> Result<Moment, ClientError> {
        if metadata.topic(STATE_TOPIC).iter().flat_map(|topic| &topic.partitions).any(|p| p.leader < 0) {
            return Err(busy("a transaction coordinator has no leader"));
        }
        let nodes = Vec::from_iter(metadata.brokers.iter().map(|broker| broker.id));
        self.transactional.values_mut().for_each(|names| names.retain(|name| self.book.groups.contains_key(name)));
        for _ in 0..PAUSES_MAX {
            let mut read =
                |source: &mut Cluster| ends(source).and_then(|ends| self.book.read_again(source, &self.transactional).map(|()| ends));
            // This shows that everybody answers, before anybody is held up.
            let began = world::now();
            read(source)?;
            let (time_ms, ms) = (now_ms(), PAUSE_MS_MIN.saturating_add((3 * world::since(began)).as_millis() as u32));
            let ends = in_pause(source, &nodes, ms, read)?;
            let written =
                self.book.of_transactions(source, metadata)?.ok_or_else(|| busy("not all records of __consumer_offsets can be read"))?;
            let mut is_whole = true;
            for (partition, names) in written {
                let known = self.transactional.entry(partition).or_default();
                names.into_iter().for_each(|name| is_whole &= !known.insert(name));
            }
            if is_whole {
                return Ok(Moment { time_ms, ends, unsure: Vec::new() });
            }
        }
        Err(busy("the groups of transactions keep changing"))
    }
}

/// Reads while no commit is under way on any of these brokers.
fn in_pause<T>(
    source: &mut Cluster,
    nodes: &[i32],
    ms: u32,
    read: impl FnOnce(&mut Cluster) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let paused = source.import_control_each(nodes, |_| Control::Standby(Request::DrainCommits { ms }));
    let pauses = BTreeMap::from_iter(nodes.iter().zip(&paused).filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?.run))));
    let result = paused.into_iter().try_for_each(|answer| answer.map(drop)).and_then(|()| read(source));
    let resume = |node| Control::Standby(Request::ResumeCommits { pause: pauses[&node] });
    let resumed = source.import_control_each(&Vec::from_iter(pauses.keys().copied()), resume);
    result.and_then(|result| resumed.into_iter().try_for_each(|answer| answer.map(drop)).map(|()| result))
}

fn busy(why: &str) -> ClientError {
    ClientError::kafka(ErrorCode::RequestTimedOut.code(), Some(why), "found no moment at which all transactions are whole".into())
}
