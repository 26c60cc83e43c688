//! Reading as a member of a consumer group: join, read the assigned partitions, commit every 5 s, on each rebalance and at the end, then
//! leave.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::client::fetch::{Fetcher, OutOfRange, Reading};
use crate::client::member::{Member, Membership, Standing};
use crate::client::offsets::Committed;
use crate::client::{ClientError, Partition};
use crate::client_config::{ClientConfig, Key};
use crate::consume::{End, Plan, Printer};
use crate::failure::Failure;
use crate::range::{Point, bounds};
use crate::remote::Session;

/// Time between commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// Session timeout of the member.
const SESSION: Duration = Duration::from_secs(45);
/// How long the other members wait for this one in a rebalance.
const REBALANCE: Duration = Duration::from_secs(60);
/// How long a member without partitions waits before it checks again.
const IDLE: Duration = Duration::from_millis(100);

/// Settings of the member.
#[derive(Clone, Debug)]
pub(crate) struct Terms {
    membership: Membership,
    /// Time between commits; `None` to commit nothing.
    commit: Option<Duration>,
}

/// From the command line and the client configuration.
pub(crate) fn terms(group: &str, instance: Option<&str>, no_commit: bool, config: &ClientConfig) -> Result<Terms, Failure> {
    let commits = !no_commit && config.flag(Key::AutoCommit)?.unwrap_or(true);
    let interval = config.millis(Key::CommitInterval)?.unwrap_or(COMMIT_INTERVAL);
    let membership = Membership {
        group: group.to_string(),
        // They are known only once the cluster has answered.
        topics: Vec::new(),
        instance: instance.or(config.option(Key::Instance)).map(str::to_string),
        session: config.millis(Key::SessionTimeout)?.unwrap_or(SESSION),
        rebalance: config.millis(Key::RebalanceTimeout)?.unwrap_or(REBALANCE),
    };
    Ok(Terms { membership, commit: commits.then_some(interval) })
}

/// The positions of a member in its partitions.
struct Share {
    fetcher: Fetcher,
    /// The group's committed offsets, as far as this member knows.
    committed: BTreeMap<Partition, i64>,
    /// Where reading stops, if there is an end.
    ends: Option<BTreeMap<Partition, i64>>,
}

/// Reads and prints.
pub(crate) fn run(session: &mut Session, terms: &Terms, plan: &Plan, printer: &mut Printer) -> Result<End, Failure> {
    session.cluster.topics(&plan.topics, false)?;
    let mut member = Member::new(Membership { topics: plan.topics.clone(), ..terms.membership.clone() });
    let out_of_range = if plan.range.from == Point::Latest { OutOfRange::Latest } else { OutOfRange::Earliest };
    let fetcher = Fetcher::new(Reading { committed: plan.committed, wait: plan.wait, out_of_range });
    let mut share = Share { fetcher, committed: BTreeMap::new(), ends: None };
    let read = read(session, terms, plan, printer, &mut member, &mut share);
    // Also after an error: commit what was printed, and leave so that the other members need not wait.
    session.stop.finish_first();
    let committed = if terms.commit.is_none() { Ok(Standing::Stable) } else { commit(session, &mut member, &mut share) };
    // If the coordinator is unreachable, the session timeout removes this member.
    let _ = member.leave(&mut session.cluster);
    match read {
        Ok(_) | Err(Failure::Closed) => committed.map_err(Failure::from).and(read),
        failed => failed,
    }
}

fn read(
    session: &mut Session,
    terms: &Terms,
    plan: &Plan,
    printer: &mut Printer,
    member: &mut Member,
    share: &mut Share,
) -> Result<End, Failure> {
    let mut joined = false;
    let interval = terms.commit.unwrap_or(COMMIT_INTERVAL);
    let mut next_commit = Instant::now() + interval;
    let (mut seen, mut last) = (0, Instant::now());
    loop {
        if session.stop.is_raised() {
            return Ok(End::Stopped);
        }
        if !joined {
            let assigned = match member.join(&mut session.cluster) {
                Err(ClientError::Interrupted) => return Ok(End::Stopped),
                assigned => assigned?,
            };
            begin(session, &terms.membership.group, plan, share, &assigned)?;
        }
        if let Some(ends) = &share.ends
            && share.fetcher.positions().iter().all(|(p, at)| ends.get(p).is_none_or(|end| at >= end))
        {
            return Ok(End::Reached);
        }
        match printer.poll(session, &mut share.fetcher, |_| true) {
            Ok(true) => {}
            Ok(false) => return Ok(End::Reached),
            Err(error) => return End::of(error),
        }
        if printer.count > seen {
            (seen, last) = (printer.count, Instant::now());
        } else if plan.idle.is_some_and(|idle| last.elapsed() >= idle) {
            return Ok(End::Reached);
        }
        let mut standing = match member.beat(&mut session.cluster) {
            Err(ClientError::Interrupted) => return Ok(End::Stopped),
            standing => standing?,
        };
        if share.fetcher.positions().is_empty() {
            // No partitions are assigned, so there is no fetch to wait in.
            idle(session);
        }
        if standing == Standing::Rebalancing || Instant::now() >= next_commit {
            next_commit = Instant::now() + interval;
            if terms.commit.is_some() && standing != Standing::Lost {
                match commit(session, member, share) {
                    Err(ClientError::Interrupted) => return Ok(End::Stopped),
                    Err(error) => return Err(error.into()),
                    Ok(Standing::Stable) => {}
                    Ok(_) => standing = Standing::Lost,
                }
            }
        }
        joined = standing == Standing::Stable;
    }
}

pub(super) fn idle(session: &Session) {
    if !session.stop.is_raised() {
        #[allow(clippy::disallowed_methods)] // A program of one thread, not a shard.
        std::thread::sleep(IDLE);
    }
}

/// Starts reading the assigned partitions at the group's committed offsets.
fn begin(session: &mut Session, group: &str, plan: &Plan, share: &mut Share, assigned: &[Partition]) -> Result<(), Failure> {
    let committed = session.cluster.committed(group)?;
    let bounds = bounds(&mut session.cluster, assigned, plan.committed)?;
    let position = |p: &Partition| {
        let bounds = bounds.get(p).copied().unwrap_or_default();
        let never = if plan.range.from == Point::Latest { bounds.end } else { bounds.start };
        let of_group = committed.get(p).map(|c| c.offset);
        // Same partition after a rebalance or an outage, and its committed offset is unchanged: do not print the same records again.
        let own = share.fetcher.positions().get(p).filter(|_| of_group == share.committed.get(p).copied()).copied();
        (p.clone(), own.or(of_group).unwrap_or(never))
    };
    let positions = assigned.iter().map(position).collect();
    share.fetcher.assign(positions);
    share.committed = assigned.iter().filter_map(|p| Some((p.clone(), committed.get(p)?.offset))).collect();
    if plan.to_end {
        share.ends = Some(bounds.iter().map(|(p, b)| (p.clone(), b.end)).collect());
    }
    Ok(())
}

/// Commits the positions that changed since the last commit.
fn commit(session: &mut Session, member: &mut Member, share: &mut Share) -> Result<Standing, ClientError> {
    let moved: BTreeMap<Partition, Committed> = share
        .fetcher
        .positions()
        .iter()
        .filter(|(p, at)| share.committed.get(*p) != Some(at))
        .map(|(p, at)| (p.clone(), Committed { offset: *at, metadata: String::new() }))
        .collect();
    let standing = member.commit(&mut session.cluster, &moved)?;
    if standing != Standing::Lost {
        share.committed.extend(moved.into_iter().map(|(p, c)| (p, c.offset)));
    }
    Ok(standing)
}
