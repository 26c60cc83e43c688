//! A topic is imported, shrunk and grown again, with a power cut at every step. Either may first be begun and cancelled.
//!
//! The shrink is the command's own code. Even seeds have one node, odd ones three.

mod site;
mod source;

use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::simulation::{Simulation, spawn_on};
use coreline_metadata::feature::CORELINE;
use coreline_metadata::planted::bugs::{Bug, PLANTED};
use coreline_storage::data_dir::DataDir;
use coreline_transfer::shrink::{Fault, GroupOffsets, Offset, Shrink, Site};
use coreline_wire::message::import::{Begin, CLIENT_ID, Control, NewTopic, Part, Producers, Run};
use coreline_wire::record::BatchHeader;
use coreline_wire::{TopicId, TopicPartition};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, InitProducerIdRequest};

use crate::seeds::{explore, outcome};
use crate::world::{Plan, Ran};
use site::{GROUPS, Machines, TOPIC, checked, text};
use source::{Log, lone_record};

const ID: TopicId = TopicId([7; 16]);
const PARTITIONS: i32 = 4;

#[test]
fn imports_and_shrinks_survive_a_power_cut_at_every_step() {
    explore("imports_and_shrinks", run, 4, &[("cuts after a step", 1), ("cuts within a step", 1)]);
}

#[test]
#[ignore = "long: runs seeds for each bug"]
fn every_planted_bug_of_imports_is_found() {
    use Bug::*;
    for bug in [
        EpochNotRaised,
        ProducerIdsNotMoved,
        ImportedTransactionAborted,
        ImportedMarkerSkipped,
        ImportNotFlushed,
        OldLogsKept,
        ClosedTopicTakesRecords,
    ] {
        PLANTED.set(Some(bug));
        let found = (0..20).find_map(|seed| outcome(run, seed, Plan::default()).err());
        eprintln!("{bug:?}: {:.200}", found.unwrap_or_else(|| panic!("no seed finds {bug:?}")));
    }
}

fn run(seed: u64, _: Plan) -> Ran {
    let simulation = Simulation::new(seed);
    let counts = simulation.run(spawn_on(0, async move {
        let machines = &mut Machines::new(seed, 1 + seed % 2 * 2).await;
        machines.persist(async |machines| until(machines.image().has_level(CORELINE, 1), "the feature")).await;
        assert_eq!(&*machines.image().cluster_id, "source");
        let (cancels, waits) = (seed % 4 < 2, seed.is_multiple_of(8));
        if cancels {
            let logs = [Log::random(&mut machines.rng, 0, "cancelled")];
            let run = copy(machines, &logs, false).await;
            // This node sleeps through the deletion, and perhaps through the second beginning.
            (2..machines.disks.len()).for_each(|node| machines.cut_power(node));
            machines.persist(async |machines| machines.control(Control::Cancel { run, topics: vec![ID] }).await).await;
        }
        let mut logs = Vec::from_iter((0..PARTITIONS).map(|partition| Log::random(&mut machines.rng, partition, "kept")));
        let groups = import(machines, &mut logs, waits).await;
        let to = 1 + machines.rng.below(3) as usize;
        if !cancels {
            cancel_shrink(machines, &logs, &groups, to).await;
        }
        shrink(machines, logs, &groups, to).await;
        std::mem::take(&mut machines.counts)
    }));
    Ran { trace: simulation.trace(), time: simulation.since_begin(), counts: counts.expect("some task can go on") }
}

fn until(holds: bool, what: &str) -> Result<(), Fault> {
    if holds { Ok(()) } else { Err(Fault::Passing(format!("waiting for {what}"))) }
}

/// Copies as a migration does. With `waits`, the first transaction stays open for longer than any of this cluster may.
async fn copy(machines: &mut Machines, logs: &[Log], mut waits: bool) -> Run {
    machines.steps.clear();
    let class = if machines.disks.len() == 1 { "memory" } else { "durable" };
    let topic = NewTopic {
        name: TOPIC.into(),
        id: Some(ID),
        leader_epochs: Vec::new(),
        replicas: -1,
        settings: vec![("durability.class".into(), class.into())],
    };
    let mut begin =
        Begin { run: None, source: "kafka".into(), producers: Producers::Keep { below: 100 }, topics: vec![topic], validate_only: false };
    for (partition, log) in (0..).zip(logs) {
        begin.topics[0].leader_epochs.push(log.epoch);
        let run = machines.persist(async |machines| machines.control(Control::Begin(begin.clone())).await).await.run;
        begin.run = Some(run);
        let mut acknowledged = 0;
        let step = async |machines: &mut Machines| {
            let mut part = Part { partition: TopicPartition { topic: ID, partition }, log_start: log.start, ..Part::default() };
            loop {
                let answer = machines.append(machines.leader(partition), run, vec![part.clone()]).await?.remove(0);
                let state = answer.map_err(|refusal| Fault::of("ImportAppend", refusal))?;
                assert!((acknowledged..=log.end).contains(&state.end), "partition {partition} had reached {acknowledged}: {state:?}");
                assert!(!state.is_applied || part.batches.is_empty() || state.end > acknowledged, "a batch is missing: {state:?}");
                acknowledged = state.end;
                if (state.start, state.end) == (log.start, log.end) {
                    return Ok(());
                }
                if waits && state.last_stable < state.end {
                    machines.coordinator("any", 1).await?;
                    clock::sleep(Duration::from_secs(7 * 60)).await;
                    waits = false;
                }
                // Each fetch may come from a replica that has compacted its log.
                let is_compacted = machines.rng.percent(50);
                let rest = log
                    .batches
                    .iter()
                    .filter(|(header, _, is_outdated)| header.base_offset >= state.end && !(*is_outdated && is_compacted));
                let count = if waits { 1 } else { 1 + machines.rng.below(4) as usize };
                let batches = Vec::from_iter(rest.take(count).map(|(_, batch, _)| batch.clone()));
                part = Part {
                    expected_end: Some(state.end),
                    fill_to: if batches.len() < count { log.end } else { 0 },
                    batches: batches.concat().into(),
                    ..part
                };
            }
        };
        machines.persist(step).await;
    }
    begin.run.unwrap()
}

/// Imports records and groups, opens the topic, and adds a record of a new producer.
async fn import(machines: &mut Machines, logs: &mut [Log], waits: bool) -> Vec<GroupOffsets> {
    let run = copy(machines, logs, waits).await;
    let mut groups = Vec::new();
    for name in GROUPS {
        let offsets = (0..).zip(&*logs).map(|(partition, log)| {
            // Like librdkafka, the first group does not commit beyond its last record. It will have read the new producer's too.
            let shown = |(header, ..): &&(BatchHeader, _, _)| !header.attributes.is_control();
            let level = log.batches.iter().rfind(shown).map_or(log.start, |(header, ..)| header.next_offset()) + i64::from(partition == 0);
            let offset = if name == GROUPS[0] { level } else { level.min(log.start + machines.rng.below(12) as i64) };
            (partition, Offset::committed(offset, log.epoch, String::new()))
        });
        let group = GroupOffsets { name: name.into(), is_share: false, offsets: offsets.collect() };
        machines.persist(async |machines| machines.commit(group.clone()).await).await;
        groups.push(group);
    }
    if waits {
        // Enough entries for a snapshot of the metadata, from which the node then starts.
        for note in 0..1_100 {
            machines.persist(async |machines| machines.control(Control::Note { run, notes: vec![(ID, note.to_string())] }).await).await;
        }
        let before = machines.image().imports.clone();
        machines.cut_power(0);
        machines.start().await;
        assert_eq!((&machines.image().imports, machines.image().knows_all_removed()), (&before, true));
    }
    source::check(machines, logs).await;
    machines.client_id = "early";
    for early in [source::fetch(machines, machines.leader(0), 0, logs[0].end + 1).await.map(drop), machines.commit(groups[0].clone()).await]
    {
        assert!(matches!(early, Err(Fault::Passing(_))), "a consumer of a closed topic gets {early:?}");
    }
    machines.client_id = CLIENT_ID;
    machines.persist(async |machines| machines.control(Control::Promote { run, topics: vec![ID] }).await).await;
    for (partition, log) in machines.image().topic(ID).unwrap().partitions.iter().zip(&*logs) {
        assert!(partition.leader_epoch.get() > log.epoch, "clients that know epoch {} stop at {partition:?}", log.epoch);
    }
    let init = async |machines: &mut Machines| {
        let answer = machines.call(1, 1, InitProducerIdRequest::default().with_transactional_id(None), None).await?;
        checked(answer.error_code).map(|()| *answer.producer_id)
    };
    let (log, new) = (&mut logs[0], lone_record(machines.persist(init).await, "new"));
    assert_eq!(machines.persist(async |machines| machines.produce(0, lone_record(0, "last")).await).await, log.end - 1, "a retry");
    assert_eq!(machines.persist(async |machines| machines.produce(0, new.clone()).await).await, log.end, "a new producer");
    log.visible.push((log.end, BatchHeader::parse(&new).unwrap().max_timestamp, "new".into()));
    log.end += 1;
    // A weak durability class flushes in the background.
    clock::sleep(Duration::from_secs(5)).await;
    groups
}

fn command(to: usize, is_compacted: bool) -> Shrink {
    let mut shrink = Shrink::new(TOPIC, to as i32, is_compacted);
    shrink.fetch_bytes = 400;
    shrink
}

/// Cancels at the last moment, or at the first.
async fn cancel_shrink(machines: &mut Machines, logs: &[Log], groups: &[GroupOffsets], to: usize) {
    let mut shrink = command(to, false);
    (machines.steps, machines.quiet_checks) = (Default::default(), machines.rng.below(3).min(1) as u32);
    let refused = async |machines: &mut Machines| match shrink.prepare(machines).await.unwrap_err() {
        Fault::Lasting(why) if why == "a consumer runs" => Ok(()),
        other => Err(other),
    };
    machines.persist(refused).await;
    machines.persist(async |machines| shrink.cancel(machines).await).await;
    machines.quiet_checks = u32::MAX;
    check_rest(machines, logs).await;
    assert_eq!(machines.image().topic_id(TOPIC), Some(ID));
    assert_eq!(machines.persist(async |machines| machines.groups().await).await, groups);
}

async fn shrink(machines: &mut Machines, old: Vec<Log>, groups: &[GroupOffsets], to: usize) {
    machines.steps.clear();
    let is_compacted = machines.rng.percent(30);
    let mut shrink = command(to, is_compacted);
    let prepare = async |machines: &mut Machines| {
        if machines.rng.percent(30) {
            // The command's host has lost its power too.
            shrink = command(to, is_compacted);
        }
        match shrink.prepare(machines).await {
            // A request of the command that died has arrived late, and the operator runs it once more.
            Err(Fault::Lasting(why)) if why.contains("nother command") => Err(Fault::Passing(why)),
            other => other,
        }
    };
    machines.persist(prepare).await;
    machines.persist(async |machines| shrink.open(machines).await).await;

    let (mut new, mut first_unread) = (old[..to].to_vec(), vec![i64::MAX; to]);
    for (index, log) in old.iter().enumerate() {
        let (target, read) = (&mut new[index % to], groups[1].offsets[&(index as i32)].offset);
        let shift = if index < to { 0 } else { target.end - log.start };
        target
            .visible
            .extend(log.visible.iter().filter(|_| index >= to).map(|(offset, at_ms, value)| (offset + shift, *at_ms, value.clone())));
        target.end = log.end + shift;
        let unread = log.visible.iter().filter(|(offset, ..)| *offset >= read).map(|(offset, ..)| offset + shift);
        first_unread[index % to] = unread.fold(first_unread[index % to], i64::min);
    }
    check_rest(machines, &new).await;
    let moved = async |machines: &mut Machines| {
        let groups = machines.groups().await?;
        until(groups.iter().all(|group| group.offsets.len() == to), "the removal of old offsets").map(|()| groups)
    };
    let moved = machines.persist(moved).await;
    for ((partition, log), first_unread) in (0..).zip(&new).zip(first_unread) {
        assert_eq!(moved[0].offsets[&partition].offset, log.end, "a group had read all of partition {partition}");
        assert!((log.start..=first_unread.min(log.end)).contains(&moved[1].offsets[&partition].offset), "{moved:?} skips {first_unread}");
    }

    let more = CreatePartitionsTopic::default().with_name(text(TOPIC)).with_count(PARTITIONS).with_assignments(None);
    let grow = CreatePartitionsRequest::default().with_timeout_ms(10_000).with_topics(vec![more]);
    machines.persist(async |machines| checked(machines.call(1, 2, grow.clone(), None).await?.results[0].error_code)).await;
    new.resize(PARTITIONS as usize, Log::default());
    source::check(machines, &new).await;
    refuse_shrink(machines, new).await;
}

/// The growth lets a key have two partitions. A second shrink finds that only when the topic is closed, and opens it again.
async fn refuse_shrink(machines: &mut Machines, mut logs: Vec<Log>) {
    // Partition 0 has this key already.
    let again = lone_record(-1, "new");
    let last = logs.last_mut().unwrap();
    assert_eq!(machines.persist(async |machines| machines.produce(PARTITIONS - 1, again.clone()).await).await, last.end);
    last.visible.push((last.end, BatchHeader::parse(&again).unwrap().max_timestamp, "new".into()));
    last.end += 1;
    // A weak durability class flushes in the background.
    clock::sleep(Duration::from_secs(5)).await;
    machines.steps.clear();
    let mut shrink = command(1, true);
    let refused = async |machines: &mut Machines| match shrink.prepare(machines).await.unwrap_err() {
        Fault::Lasting(why) if why.starts_with("1 key has records in two partitions that are merged ('new' in partitions 0 and 3)") => {
            Ok(())
        }
        other => Err(other),
    };
    machines.persist(refused).await;
    check_rest(machines, &logs).await;
}

/// The topic is open with these logs, and nothing is left of another.
async fn check_rest(machines: &mut Machines, logs: &[Log]) {
    source::check(machines, logs).await;
    let image = machines.image();
    let topics = Vec::from_iter(image.topics().filter(|topic| !topic.is_internal()).map(|topic| (&*topic.name, topic.partitions.len())));
    assert_eq!((topics, image.imports.closed.len()), (vec![(TOPIC, logs.len())], 0));
    for disk in machines.disks.clone() {
        let files = async || DataDir::new("/data").list_partitions(&disk).await.unwrap();
        machines.persist(async |_| until(files().await.iter().all(|partition| image.contains(*partition)), "the removal of files")).await;
    }
}
