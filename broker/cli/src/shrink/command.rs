//! `coreline topic shrink`: its arguments, the choice between a new shrink and one to resume, and its output.

use std::time::Duration;

use clap::Args;
use coreline_wire::message::import::{CLIENT_ID, ClosedTopic, Control, Purpose};
use serde::Serialize;

use super::checks::{self, Cleaning};
use super::connected::Connected;
use super::plan::Moved;
use super::steps::stored_plan;
use super::{GroupOffsets, Plan, Shrink, Site};
use crate::client::metadata::Topic;
use crate::client::{ClientError, Cluster, Settings};
use crate::failure::Failure;
use crate::moment::show_bytes;
use crate::out::{Out, Row};
use crate::remote::{Remote, Session};
use crate::topic::show::count;
use crate::transfer;

/// After a failure, the cluster gets this long to say whether the topic is closed.
const LAST_LOOK: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub(crate) struct ShrinkArgs {
    /// Name of the topic.
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Number of partitions afterwards. Partition p is appended to partition p mod M.
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(i32).range(1..), required_unless_present = "cancel")]
    to: Option<i32>,
    /// Allow an M that does not divide the present number. Keys then map to different partitions.
    #[arg(long)]
    ignore_keys: bool,
    /// Shrink the topic, or resume that, instead of only showing the plan.
    #[arg(long)]
    execute: bool,
    /// Only check, and show the new offsets and what each group would read twice.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// End an unfinished shrink, and open the topic as it was.
    #[arg(long)]
    cancel: bool,
}

/// An old topic and its successor.
type Pair = (ClosedTopic, ClosedTopic);

/// Runs the command.
pub(crate) fn run(remote: &Remote, args: &ShrinkArgs) -> Result<(), Failure> {
    let settings = Settings { client_id: CLIENT_ID.to_owned(), ..remote.settings_with(&remote.client_config()?)? };
    let session = Session { stop: settings.stop.clone(), cluster: Cluster::connect(settings)?, out: remote.out() };
    let (mut site, name) = (Connected::new(session, &args.topic), &args.topic);
    let (cluster, names) = (&mut site.session.cluster, std::slice::from_ref(name));
    if !cluster.can_import()? {
        return Err(Failure::Failed("this cluster cannot shrink topics: it is not Coreline, or an older release".into()));
    }
    let Some(to) = args.to.filter(|_| !args.cancel) else { return cancel(&mut site, args) };
    transfer::checks::rights(cluster, "the cluster", checks::RIGHTS, Some(names))?;
    let begun = unfinished(cluster, name)?;
    let (topic, cleaning) = (cluster.topics(names, false)?.remove(0), Cleaning::of(cluster, name)?);
    if begun.is_none() && topic.partitions.len() == to as usize {
        note!("nothing was changed: topic '{name}' has {} already", count(to as usize, "partition"));
        return if site.session.out.json { site.session.out.value(&Report::default()).and(site.session.out.flush()) } else { Ok(()) };
    }
    cluster.import_control(&Control::Shrink { topic: name.clone(), partitions: to, validate_only: true })?;
    let disks = transfer::checks::sizes(cluster)?;
    site.sizes = topic.partitions.iter().map(|p| disks.partitions.get(&(name.clone(), p.index)).copied().unwrap_or(0)).collect();
    let mut obstacle = None;
    if begun.is_none() {
        checks::keys(&topic, to as usize, &cleaning, args.ignore_keys).map_err(refused)?;
        obstacle = checks::room(&topic, to as usize, &cleaning, &site.sizes, &disks.free).err().or(checks::clients(cluster, name)?);
    }
    let shrink = Shrink::new(name, to, cleaning.is_compacted);
    if !args.execute {
        preview(&mut site, &shrink, &topic, begun.as_ref())?;
    }
    match obstacle {
        Some(why) => return Err(refused(why)),
        None if args.execute => return execute(&mut site, shrink, name),
        None if begun.is_some() => note!("this shrink has begun, and the topic is closed to clients; add --execute to resume, or --cancel"),
        None => {
            note!("nothing was changed; add --execute to close the topic and copy {}", show_bytes(site.sizes.iter().sum::<u64>() as i64))
        }
    }
    Ok(())
}

fn refused(why: String) -> Failure {
    Failure::Failed(format!("nothing was changed: {why}"))
}

fn unfinished(cluster: &mut Cluster, name: &str) -> Result<Option<Pair>, ClientError> {
    let closed = cluster.import_control(&Control::List)?.topics;
    let by_id = |id| closed.iter().find(|topic| topic.id == id).cloned();
    Ok(closed.iter().find(|topic| topic.name == name).and_then(|topic| match topic.state.purpose {
        Purpose::ShrinkTo(successor) => Some((topic.clone(), by_id(successor)?)),
        Purpose::ShrinkFrom(old) => Some((by_id(old)?, topic.clone())),
        Purpose::Import { .. } => None,
    }))
}

fn preview(site: &mut Connected, shrink: &Shrink, topic: &Topic, begun: Option<&Pair>) -> Result<(), Failure> {
    let partitions = crate::choose_partitions(std::slice::from_ref(topic), None)?;
    let planned = site.persist(async |site| {
        let groups = site.groups().await?;
        if let Some(plan) = begun.map_or(Ok(None), |(old, successor)| stored_plan(old, successor))? {
            return Ok((plan, groups));
        }
        let bounds = crate::range::bounds(&mut site.session.cluster, &partitions, true)?;
        let leaders = Vec::from_iter(topic.partitions.iter().map(|p| (p.leader, p.leader_epoch)));
        let ranges = Vec::from_iter(bounds.values().map(|log| log.start..log.end.max(log.start)));
        Ok((shrink.survey(site, &ranges, &leaders).await?, groups))
    });
    let (plan, groups) = planned.map_err(Failure::Failed)?;
    report(&mut site.session.out, &plan, &groups)
}

fn execute(site: &mut Connected, mut shrink: Shrink, name: &str) -> Result<(), Failure> {
    site.session.catch_interrupts()?;
    let (plan, groups) = site.persist(async |site| shrink.prepare(site).await).map_err(|why| stopped(site, name, &why))?;
    // Once the topic is open, the cluster no longer has the plan. A closed output must not leave the topic closed.
    let reported = report(&mut site.session.out, &plan, &groups);
    site.persist(async |site| shrink.open(site).await).map_err(|why| stopped(site, name, &why))?;
    note!("topic '{name}' has {} now; start its clients again", count(plan.to, "partition"));
    reported
}

/// The failure, with the state in which it leaves the topic.
fn stopped(site: &mut Connected, name: &str, why: &str) -> Failure {
    site.session.stop.finish_first();
    site.session.cluster.set_timeout(LAST_LOOK);
    let both = format!("run the command again to resume, or `coreline topic shrink {name} --cancel`");
    let sentence = match unfinished(&mut site.session.cluster, name) {
        Ok(None) => format!("{why}; the topic is open to clients"),
        Ok(Some((_, successor))) if successor.name == name => {
            format!("{why}; the topic stays closed to clients: run the command again to finish")
        }
        Ok(Some(_)) => format!("{why}; the topic stays closed to clients: {both}"),
        Err(_) => format!("{why}; the topic may be closed to clients: {both}"),
    };
    if site.session.stop.is_raised() { site.session.interrupted(sentence) } else { Failure::Failed(sentence) }
}

fn cancel(site: &mut Connected, args: &ShrinkArgs) -> Result<(), Failure> {
    let name = &args.topic;
    let Some((old, successor)) = unfinished(&mut site.session.cluster, name)? else {
        let topic = site.session.cluster.topics(std::slice::from_ref(name), false)?.remove(0);
        return Err(refused(format!("topic '{name}' is not being shrunk; it has {}", count(topic.partitions.len(), "partition"))));
    };
    let (to, has) = (successor.leaders.len(), count(old.leaders.len(), "partition"));
    if successor.name == *name {
        return Err(refused(format!(
            "the topic has its new partitions already; finish with `coreline topic shrink {name} --to {to} --execute`"
        )));
    }
    if args.dry_run {
        note!("nothing was changed; without --dry-run, topic '{name}' opens again with its {has}");
        return Ok(());
    }
    let mut shrink = Shrink::new(name, to as i32, false);
    site.persist(async |site| shrink.cancel(site).await).map_err(|why| stopped(site, name, &why))?;
    note!("the shrink is cancelled: topic '{name}' is open again with its {has}");
    Ok(())
}

#[derive(Default, Serialize)]
struct Report {
    partitions: Vec<PartitionRow>,
    groups: Vec<GroupRow>,
}

#[derive(Serialize)]
struct PartitionRow {
    partition: i64,
    start: i64,
    end: i64,
    new_partition: i64,
    new_start: i64,
    new_end: i64,
}

impl Row for PartitionRow {
    const HEAD: &'static [&'static str] = &["PARTITION", "START", "END", "NEW-PARTITION", "NEW-START", "NEW-END"];

    fn cells(&self) -> Vec<String> {
        [self.partition, self.start, self.end, self.new_partition, self.new_start, self.new_end].map(|number| number.to_string()).into()
    }
}

#[derive(Serialize)]
struct GroupRow {
    group: String,
    new_lag: i64,
    read_twice: i64,
}

impl Row for GroupRow {
    const HEAD: &'static [&'static str] = &["GROUP", "NEW-LAG", "READ-TWICE"];

    fn cells(&self) -> Vec<String> {
        vec![self.group.clone(), self.new_lag.to_string(), self.read_twice.to_string()]
    }
}

fn report(out: &mut Out, plan: &Plan, groups: &[GroupOffsets]) -> Result<(), Failure> {
    let partitions = (0..).zip(&plan.sources).map(|(partition, source)| PartitionRow {
        partition,
        start: source.start,
        end: source.end,
        new_partition: partition % plan.to as i64,
        new_start: source.start + source.shift,
        new_end: source.end + source.shift,
    });
    let row = |Moved { group, lag, twice }| GroupRow { group: group.name, new_lag: lag, read_twice: twice };
    let report = Report { partitions: partitions.collect(), groups: groups.iter().map(|group| row(plan.move_group(group))).collect() };
    if out.json {
        out.value(&report)?;
    } else {
        out.table(&report.partitions)?;
        if !report.groups.is_empty() {
            out.line("")?;
            out.table(&report.groups)?;
        }
    }
    out.flush()
}
