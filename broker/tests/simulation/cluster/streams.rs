//! The threads of a Streams application, which come and go. No two of them may run a task as active, and at the end all tasks run.
//!
//! A thread runs its tasks for one session from a heartbeat. That counts only when an offset commit has followed, because a deposed
//! coordinator still answers heartbeats.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coreline_cli::Own;
use coreline_wire::ErrorCode;
use coreline_wire::message::streams_group_heartbeat::{InternalTopic, StreamsGroupHeartbeatRequest, Subtopology, TaskIds, Topology};
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;

use super::client::{Client, Failed, Network, TIMEOUT, checked, text};
use super::history::CheckResult;
use super::load::Load;
use super::nodes::Nodes;

pub(super) const THREADS: usize = 3;
const GROUP: &str = "streams";
const SUBTOPOLOGIES: usize = 4;
/// `group.streams.session.timeout.ms`.
const SESSION: Duration = Duration::from_secs(45);
const PAUSE: Duration = Duration::from_millis(200);

type Tasks = BTreeSet<(String, i32)>;

/// For each thread, the active tasks that it runs and until when.
#[derive(Clone, Default)]
pub(super) struct Application(Rc<RefCell<[(Tasks, Duration); THREADS]>>);

impl Application {
    /// Runs one thread until the load is over.
    pub(super) async fn run(self, at: usize, nodes: Nodes, load: Arc<Load>) -> CheckResult {
        let mut client = Client::sharing(&nodes, &load.routes);
        let (mut request, mut turn) = (join(at, &load), 0);
        while !load.is_over.load(Ordering::Relaxed) {
            turn += 1;
            if turn % (11 + 6 * at) == 0 && !load.is_written.load(Ordering::Relaxed) {
                request = StreamsGroupHeartbeatRequest { member_epoch: -1, topology: None, ..join(at, &load) };
            }
            // It stops revoked tasks only now, just before it says so.
            let reported = active(&request);
            self.0.borrow_mut()[at].0.retain(|task| reported.contains(task));
            let sent = nodes.now();
            match beat(&mut client, &mut request, load.topic).await {
                Ok(()) if request.member_epoch > 0 => self.start(at, active(&request), sent + SESSION, &nodes)?,
                Ok(()) | Err(Failed::Refused(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound)) => {
                    request = join(at, &load);
                }
                // The feature is off until all nodes have joined. A request that has timed out may still change the epoch.
                Err(Failed::Refused(ErrorCode::UnsupportedVersion | ErrorCode::StaleMemberEpoch)) => {}
                Err(failed) if failed.is_retriable() => client.back_off().await,
                Err(failed) => return Err(format!("thread {at} of the streams group: {failed:?}")),
            }
            nodes.sleep(PAUSE + PAUSE / 7 * at as u32).await;
        }
        Ok(())
    }

    fn start(&self, at: usize, tasks: Tasks, until: Duration, nodes: &Nodes) -> CheckResult {
        let mut threads = self.0.borrow_mut();
        threads.iter_mut().filter(|(_, until)| *until <= nodes.now()).for_each(|(tasks, _)| tasks.clear());
        if let Some(other) = (0..THREADS).find(|other| *other != at && !threads[*other].0.is_disjoint(&tasks)) {
            return Err(format!("two active owners: thread {at} gets {tasks:?} while thread {other} runs {:?}", threads[other].0));
        }
        nodes.add("tasks started", tasks.difference(&threads[at].0).count() as u64);
        threads[at].0.extend(tasks);
        threads[at].1 = until;
        Ok(())
    }

    /// Whether all tasks run, evenly spread.
    pub(super) fn is_settled(&self, load: &Load) -> CheckResult {
        let (counts, all) = (self.0.borrow().each_ref().map(|(tasks, _)| tasks.len()), SUBTOPOLOGIES * load.partitions as usize);
        let is_settled = counts.iter().sum::<usize>() == all && counts.iter().all(|count| *count >= all / THREADS);
        if is_settled { Ok(()) } else { Err(format!("the threads run {counts:?} of {all} tasks")) }
    }
}

fn join(at: usize, load: &Load) -> StreamsGroupHeartbeatRequest {
    // The source is its own changelog, as that of a table can be.
    let changelog_topics = vec![InternalTopic { name: load.topic.into(), ..Default::default() }];
    let part = Subtopology { source_topics: vec![load.topic.into()], changelog_topics, ..Default::default() };
    let subtopologies = (0..SUBTOPOLOGIES).map(|id| Subtopology { id: id.to_string(), ..part.clone() }).collect();
    StreamsGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: format!("thread-{at}"),
        rebalance_timeout_ms: 300_000,
        topology: Some(Topology { epoch: 0, subtopologies }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

fn active(request: &StreamsGroupHeartbeatRequest) -> Tasks {
    let all = request.active_tasks.iter().flatten();
    all.flat_map(|TaskIds { subtopology, partitions }| partitions.iter().map(|partition| (subtopology.clone(), *partition))).collect()
}

/// Sends the heartbeat, changes it into the next one, and commits.
async fn beat(client: &mut Client<Nodes>, request: &mut StreamsGroupHeartbeatRequest, topic: &str) -> Result<(), Failed> {
    let coordinator = client.coordinator(GROUP).await?;
    let answer = client.call(&coordinator, 1, &Own(request.clone()), TIMEOUT).await?.0;
    checked(answer.error.code())?;
    (request.member_epoch, request.topology) = (answer.member_epoch, None);
    if answer.member_epoch < 0 {
        return Ok(());
    }
    if answer.active_tasks.is_some() {
        (request.active_tasks, request.standby_tasks) = (answer.active_tasks, answer.standby_tasks);
    }
    let commit = OffsetCommitRequest::default()
        .with_group_id(text(GROUP).into())
        .with_member_id(text(&request.member_id))
        .with_generation_id_or_member_epoch(request.member_epoch)
        .with_topics(vec![OffsetCommitRequestTopic::default().with_name(text(topic).into()).with_partitions(vec![Default::default()])]);
    checked(client.call(&coordinator, 9, &commit, TIMEOUT).await?.topics[0].partitions[0].error_code)
}
