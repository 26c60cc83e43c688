//! `Shrink`: the steps of a shrink, over a [`Site`] that does the I/O. All that has to outlast the command is in the cluster.
//!
//! 1. Close the topic and create its successor.
//! 2. Ask the leaders for the final ends, repeat the checks for what has arrived since they were made, and store the plan.
//! 3. Copy. The successor's log ends are the progress.
//! 4. Check that nothing has changed, and exchange the names. Before this entry of the metadata log the old topic is untouched.
//! 5. Move the group offsets.
//! 6. Open the successor, which deletes the old topic.

use std::collections::BTreeMap;

use coreline_wire::message::import::{Arrival, ClosedTopic, Control, Imports, LogState, Part, Refusal, Run};
use coreline_wire::{TopicId, TopicPartition};
use kafka_protocol::messages::{FetchRequest, FetchResponse};

use super::batches::{self, Fetched};
use super::keys::{Findings, KeyCheck, TABLE_KEYS_MAX};
use super::note;
use super::plan::{GroupOffsets, Log, Plan, Source};
use super::source::Reader;

/// Bytes of one fetch, unless the caller chooses. A larger batch comes alone.
const FETCH_BYTES: i32 = 2 << 20;
/// The records of so many full fetches are appended together, which bounds the memory.
const FETCHES_PER_APPEND: usize = 8;

/// Why a step has not succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It may succeed later.
    Passing(String),
    /// It needs the operator.
    Lasting(String),
}

/// The cluster, as a shrink of one topic uses it. A request that fails may have taken effect.
#[allow(async_fn_in_trait)] // Its futures stay on one thread.
pub trait Site {
    /// ImportControl.
    async fn control(&mut self, control: Control) -> Result<Imports, Fault>;
    /// ImportControl to every live node. A node answers when it has the metadata of the controller.
    async fn control_all(&mut self, control: Control) -> Result<(), Fault>;
    /// ImportAppend, with one answer for each part.
    async fn append(&mut self, node: i32, run: Run, parts: Vec<Part>) -> Result<Vec<Result<LogState, Refusal>>, Fault>;
    /// Fetch, in version 12.
    async fn fetch(&mut self, node: i32, request: FetchRequest) -> Result<FetchResponse, Fault>;
    /// When the record at this offset of an old partition has come.
    fn arrival(&mut self, _partition: i32, _offset: i64) -> Arrival {
        Arrival::Now
    }
    /// Fails for good if the topic has clients that must stop first.
    async fn check_clients(&mut self) -> Result<(), Fault>;
    /// All groups with offsets in the topic.
    async fn groups(&mut self) -> Result<Vec<GroupOffsets>, Fault>;
    /// Sets these offsets.
    async fn commit(&mut self, group: GroupOffsets) -> Result<(), Fault>;
    /// The new partitions have reached these offsets.
    fn progress(&mut self, plan: &Plan, reached: &[i64]);
    /// The check of the keys has read so many further bytes.
    fn keys_read(&mut self, _bytes: u64) {}
}

/// One command's shrink. After a passing fault the same method is called again.
#[derive(Debug, Default)]
pub struct Shrink {
    topic: String,
    to: i32,
    is_compacted: bool,
    /// Bytes of one fetch.
    pub fetch_bytes: i32,
    /// Unless the topic is compacted, it goes on although the records of a key lose their order.
    pub ignores_keys: bool,
    keys: Option<KeyCheck>,
    held: Option<Held>,
    /// The successor has to be deleted, and then this is reported.
    giving_up: Option<Fault>,
}

/// What a shrink would do to a topic as it is now.
#[derive(Debug)]
pub(super) struct Examined {
    /// Without the share groups, which are stored last.
    pub(super) plan: Plan,
    pub(super) groups: Vec<GroupOffsets>,
    /// Why it must not go on.
    pub(super) refusals: Vec<String>,
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    run: Run,
    old: TopicId,
    successor: TopicId,
}

impl Fault {
    /// Of the kind that the code has.
    pub fn of(what: &str, Refusal { code, message }: Refusal) -> Fault {
        let text = if message.is_empty() { format!("{what}: {code}") } else { format!("{what}: {}", message.trim_end_matches('.')) };
        if code.is_retriable() { Fault::Passing(text) } else { Fault::Lasting(text) }
    }
}

impl Shrink {
    /// Begins a shrink to `to` partitions, or resumes it.
    pub fn new(topic: &str, to: i32, is_compacted: bool) -> Shrink {
        Shrink { topic: topic.to_owned(), to, is_compacted, fetch_bytes: FETCH_BYTES, ..Shrink::default() }
    }

    /// Steps 1 to 5. Returns the plan, and the groups as they were found.
    pub async fn prepare(&mut self, site: &mut impl Site) -> Result<(Plan, Vec<GroupOffsets>), Fault> {
        if let Some(why) = self.giving_up.clone() {
            return self.give_up(site, why).await;
        }
        let held = self.hold(site).await?;
        let closed = site.control(Control::List).await?.topics;
        let find = |id| closed.iter().find(|topic| topic.id == id && topic.state.run == held.run);
        let Some((old, successor)) = find(held.old).zip(find(held.successor)) else {
            return Err(Fault::Lasting("another command has cancelled this shrink or taken it over".into()));
        };
        let mut plan = match stored_plan(old, successor)? {
            Some(plan) if plan.are_keys_judged || old.name != self.topic => plan,
            // An earlier release has begun, without a look at the keys.
            Some(plan) => self.examine_closed(site, old, Some(plan)).await?,
            None => match self.make_plan(site, held, old).await {
                Err(why @ Fault::Lasting(_)) => return self.give_up(site, why).await,
                plan => plan?,
            },
        };
        if old.name == self.topic {
            if !self.copy(site, &plan, old, successor).await? {
                return self.give_up(site, Fault::Passing("a new leader may have other records, so the copy begins again".into())).await;
            }
            site.check_clients().await?;
            plan.share_groups = site.groups().await?.into_iter().filter(|group| group.is_share).collect();
            match store_plan(site, held, &plan).await {
                // Resuming would not help.
                Err(why @ Fault::Lasting(_)) => return self.give_up(site, why).await,
                stored => stored?,
            }
        }
        // A coordinator that has not learned of the exchange would store offsets under the old id, and they would go with that topic.
        site.control_all(Control::Exchange { run: held.run, successor: held.successor }).await?;
        let groups = plan.all_groups(site.groups().await?);
        for group in &groups {
            site.commit(plan.move_group(group).group).await?;
        }
        Ok((plan, groups))
    }

    /// Step 6, once [`Shrink::prepare`] has succeeded.
    pub async fn open(&mut self, site: &mut impl Site) -> Result<(), Fault> {
        let held = self.held.expect("the shrink is prepared");
        site.control(Control::Promote { run: held.run, topics: vec![held.successor] }).await.map(drop)
    }

    /// Deletes the successor and opens the old topic, unless the names are exchanged.
    pub async fn cancel(&mut self, site: &mut impl Site) -> Result<(), Fault> {
        let held = self.hold(site).await?;
        site.control(Control::Cancel { run: held.run, topics: vec![held.successor] }).await?;
        self.held = None;
        Ok(())
    }

    /// Makes the checks that need the records and the groups. A dry run makes them, and a real one before and after it closes the topic.
    ///
    /// `stored` is the plan of a shrink that has begun.
    pub(super) async fn examine(
        &mut self,
        site: &mut impl Site,
        topic: TopicId,
        logs: &[Log],
        stored: Option<Plan>,
    ) -> Result<Examined, Fault> {
        if logs.len() <= self.to as usize || self.keys.as_ref().is_some_and(|check| !check.is_of(topic, logs)) {
            return Err(Fault::Lasting("the topic has grown or was replaced while it was being checked; run the command again".into()));
        }
        let keys = match &stored {
            Some(plan) if plan.are_keys_judged => Findings::default(),
            _ => self.check_keys(site, topic, logs).await?,
        };
        let mut plan = match stored {
            Some(plan) => plan,
            None => self.reader().survey(site, logs, self.to as usize).await?,
        };
        plan.are_keys_judged = true;
        let groups = site.groups().await?;
        let share_groups = groups.iter().filter(|group| group.is_share).cloned().collect();
        let room = note::room(&site.control(Control::List).await?.topics, topic);
        let too_long = note::write(&Plan { share_groups, ..plan.clone() }, room).err();
        let refusals = keys.refusal(self.is_compacted, self.ignores_keys).into_iter().chain(too_long).collect();
        Ok(Examined { plan, groups, refusals, warnings: keys.warnings() })
    }

    /// Reads only what an earlier call has not read, as far as that suffices.
    async fn check_keys(&mut self, site: &mut impl Site, topic: TopicId, logs: &[Log]) -> Result<Findings, Fault> {
        let must_decide = self.is_compacted || !self.ignores_keys;
        if self.keys.as_mut().is_some_and(|check| !check.follow(logs)) {
            self.keys = None;
        }
        let check = self.keys.get_or_insert_with(|| KeyCheck::new(topic, logs, self.to as usize, must_decide, TABLE_KEYS_MAX));
        Reader { topic: &self.topic, fetch_bytes: self.fetch_bytes }.check_keys(site, logs, check).await?;
        Ok(check.findings())
    }

    fn reader(&self) -> Reader<'_> {
        Reader { topic: &self.topic, fetch_bytes: self.fetch_bytes }
    }

    async fn hold(&mut self, site: &mut impl Site) -> Result<Held, Fault> {
        if let Some(held) = self.held {
            return Ok(held);
        }
        let Imports { run, topics, .. } =
            site.control(Control::Shrink { topic: self.topic.clone(), partitions: self.to, validate_only: false }).await?;
        let [old, successor] = &topics[..] else { return Err(Fault::Lasting("the cluster names no successor of the topic".into())) };
        Ok(*self.held.insert(Held { run, old: old.id, successor: successor.id }))
    }

    async fn give_up<T>(&mut self, site: &mut impl Site, why: Fault) -> Result<T, Fault> {
        self.giving_up = Some(why.clone());
        self.cancel(site).await?;
        self.giving_up = None;
        Err(why)
    }

    async fn make_plan(&mut self, site: &mut impl Site, held: Held, old: &ClosedTopic) -> Result<Plan, Fault> {
        site.check_clients().await?;
        let plan = self.examine_closed(site, old, None).await?;
        store_plan(site, held, &plan).await.map(|()| plan)
    }

    async fn examine_closed(&mut self, site: &mut impl Site, old: &ClosedTopic, stored: Option<Plan>) -> Result<Plan, Fault> {
        let states = self.states(site, old).await?;
        if let Some(index) = states.iter().position(|log| log.last_stable < log.end) {
            return Err(Fault::Lasting(open_transaction(index)));
        }
        let logs =
            Vec::from_iter(states.iter().zip(&old.leaders).map(|(log, leader)| Log { offsets: log.start..log.end, leader: *leader }));
        let Examined { plan, refusals, .. } = self.examine(site, old.id, &logs, stored).await?;
        if refusals.is_empty() { Ok(plan) } else { Err(Fault::Lasting(refusals.join("; and "))) }
    }

    /// Completes the successor. False if what it has is of no use.
    async fn copy(&self, site: &mut impl Site, plan: &Plan, old: &ClosedTopic, successor: &ClosedTopic) -> Result<bool, Fault> {
        let mut ends = Vec::from_iter(self.states(site, successor).await?.iter().map(|log| log.end));
        // One replica may still have a value whose tombstone another has compacted away.
        let changes_replica =
            |(index, source): (usize, &Source)| source.leader != old.leaders[index].0 && source.reached(ends[index % plan.to]) < source.end;
        if !self.is_as_planned(site, plan, old).await? || self.is_compacted && plan.sources.iter().enumerate().any(changes_replica) {
            return Ok(false);
        }
        // Ahead of the log ends where the last records were aborted ones.
        let mut reached = ends.clone();
        let mut open = Vec::from_iter(0..plan.to);
        site.progress(plan, &reached);
        while !open.is_empty() {
            let (mut parts, mut bytes) = (Vec::new(), 0);
            for &target in &open {
                let part = self.next_part(site, plan, old, target, &mut reached[target]).await?;
                bytes += part.batches.len();
                parts.push(Part { partition: partition(successor, target), expected_end: Some(ends[target]), ..part });
                if bytes >= FETCHES_PER_APPEND * self.fetch_bytes as usize {
                    break;
                }
            }
            for (target, log) in Vec::from_iter(open.drain(..parts.len())).into_iter().zip(self.append(site, successor, parts).await?) {
                ends[target] = log.end;
                if !log.is_applied {
                    return Err(Fault::Passing(format!("an earlier request has appended to partition {target} meanwhile")));
                } else if plan.next(target, reached[target]).is_some() {
                    open.push(target);
                }
            }
            site.progress(plan, &reached);
        }
        let is_whole = |(target, log): (usize, &LogState)| {
            (log.start, log.last_stable, log.end) == (plan.sources[target].start, log.end, plan.end_of(target))
        };
        if let Some((target, log)) = self.states(site, successor).await?.iter().enumerate().find(|one| !is_whole(*one)) {
            return Err(Fault::Passing(format!("the copy of partition {target} is not complete: {log:?}")));
        }
        self.is_as_planned(site, plan, old).await
    }

    async fn next_part(
        &self,
        site: &mut impl Site,
        plan: &Plan,
        old: &ClosedTopic,
        target: usize,
        reached: &mut i64,
    ) -> Result<Part, Fault> {
        let (mut out, mut arrival) = (Vec::new(), Arrival::Now);
        if let Some((index, from)) = plan.next(target, *reached) {
            let Source { end, shift, .. } = plan.sources[index];
            for Fetched { batch, is_visible } in self.reader().read(site, index, old.leaders[index], from..end).await? {
                if index == target {
                    out.extend_from_slice(batch.bytes());
                } else if is_visible {
                    let unreadable = |why| Fault::Lasting(format!("{}: cannot read the batch at offset {from}: {why}", self.named(index)));
                    batches::write_moved(&batch, from, shift, plan.epoch, &mut out).map_err(unreadable)?;
                }
                *reached = batch.header().next_offset() + shift;
            }
            arrival = site.arrival(index as i32, (*reached - shift - 1).max(from));
        }
        let fill_to = if plan.next(target, *reached).is_none() { plan.end_of(target) } else { 0 };
        Ok(Part { batches: out.into(), fill_to, log_start: plan.sources[target].start, arrival, ..Part::default() })
    }

    /// A new leader can have records that were never committed, and a weak durability class can lose some.
    async fn is_as_planned(&self, site: &mut impl Site, plan: &Plan, old: &ClosedTopic) -> Result<bool, Fault> {
        Ok(self.states(site, old).await?.iter().zip(&plan.sources).all(|(log, source)| log.start <= source.start && log.end == source.end))
    }

    async fn states(&self, site: &mut impl Site, topic: &ClosedTopic) -> Result<Vec<LogState>, Fault> {
        let questions = (0..topic.leaders.len()).map(|index| Part { partition: partition(topic, index), ..Part::default() });
        self.append(site, topic, questions.collect()).await
    }

    async fn append(&self, site: &mut impl Site, topic: &ClosedTopic, parts: Vec<Part>) -> Result<Vec<LogState>, Fault> {
        let index = |place: usize| parts[place].partition.partition as usize;
        let mut by_leader: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        (0..parts.len()).for_each(|place| by_leader.entry(topic.leaders[index(place)].0).or_default().push(place));
        let mut logs = vec![LogState::default(); parts.len()];
        for (node, places) in by_leader {
            if node < 0 {
                return Err(Fault::Passing(format!("{} has no leader", self.named(index(places[0])))));
            }
            let answers = site.append(node, topic.state.run, places.iter().map(|place| parts[*place].clone()).collect()).await?;
            for (place, answer) in places.into_iter().zip(answers) {
                logs[place] = answer.map_err(|refusal| Fault::of(&self.named(index(place)), refusal))?;
            }
        }
        Ok(logs)
    }

    fn named(&self, index: usize) -> String {
        self.reader().named(index)
    }
}

/// The refusal for a partition whose last stable offset is below its end.
pub(super) fn open_transaction(index: usize) -> String {
    format!("a transaction is open in partition {index}; see `coreline transaction list`")
}

/// `None` if the shrink has not come that far.
pub(super) fn stored_plan(old: &ClosedTopic, successor: &ClosedTopic) -> Result<Option<Plan>, Fault> {
    if successor.state.note.is_empty() {
        return Ok(None);
    }
    let fits = |plan: &Plan| {
        (plan.sources.len(), plan.to) == (old.leaders.len(), successor.leaders.len())
            && plan.sources.iter().all(|source| [0, source.start, source.read_end, source.end].is_sorted())
    };
    let plan = note::read(&successor.state.note).filter(fits);
    plan.map(Some).ok_or_else(|| Fault::Lasting("the stored plan cannot be read; use the release that has begun this shrink".into()))
}

async fn store_plan(site: &mut impl Site, held: Held, plan: &Plan) -> Result<(), Fault> {
    let room = note::room(&site.control(Control::List).await?.topics, held.old);
    let note = note::write(plan, room).map_err(Fault::Lasting)?;
    site.control(Control::Note { run: held.run, notes: vec![(held.successor, note)] }).await.map(drop)
}

fn partition(topic: &ClosedTopic, index: usize) -> TopicPartition {
    TopicPartition { topic: topic.id, partition: index as i32 }
}
