//! `coreline topic shrink`: the choice between a new shrink and one to resume, and the order of its checks.

use std::time::Duration;

use coreline_client::offsets::LATEST;
use coreline_client::{ClientError, Cluster, Settings};
use coreline_reports::failure::Failure;
use coreline_reports::interrupt;
use coreline_reports::moment::show_bytes;
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::message::import::{CLIENT_ID, ClosedTopic, Control, Purpose};

use super::checks::{self, Terms};
use super::connection::Connection;
use super::plan::Log;
use super::report::Report;
use super::steps::{Examined, open_transaction, stored_plan};
use super::{Fault, Shrink, Site};
use crate::topics;

/// After a failure, the cluster gets this long to say whether the topic is closed.
const LAST_LOOK: Duration = Duration::from_secs(2);

/// What a shrink is asked for.
#[derive(Debug)]
pub struct Options {
    /// The name of the topic.
    pub topic: String,
    /// The number of partitions afterwards; `None` to end an unfinished shrink.
    pub to: Option<i32>,
    /// Go on although keys change their partitions or lose their order.
    pub ignore_keys: bool,
    /// Shrink the topic, instead of only reporting the plan.
    pub execute: bool,
    /// Do not end the unfinished shrink, and only say what that would do.
    pub dry_run: bool,
}

/// Gets the new offsets. It is called before the topic opens, because the cluster no longer has them afterwards.
pub type Reporter<'a> = &'a mut dyn FnMut(&Report) -> Result<(), Failure>;

/// An old topic and its successor.
type Pair = (ClosedTopic, ClosedTopic);

/// Shrinks a topic, resumes or cancels that, or only makes the checks.
pub fn run(settings: Settings, args: &Options, report: Reporter<'_>) -> Result<(), Failure> {
    let cluster = Cluster::connect(Settings { client_id: CLIENT_ID.to_owned(), ..settings })?;
    let (mut site, name) = (Connection::new(cluster, &args.topic), &args.topic);
    let (cluster, names) = (&mut site.cluster, std::slice::from_ref(name));
    if !cluster.can_import()? {
        return Err(Failure::Failed("this cluster cannot shrink topics: it is not Coreline, or an older release".into()));
    }
    let Some(to) = args.to else { return cancel(&mut site, args) };
    crate::checks::rights(cluster, "the cluster", checks::RIGHTS, Some(names))?;
    let begun = unfinished(cluster, name)?;
    let (topic, terms) = (cluster.topics(names, false)?.remove(0), Terms::of(cluster, name)?);
    if begun.is_none() && topic.partitions.len() == to as usize {
        note!("nothing was changed: topic '{name}' has {} already", count(to as usize, "partition"));
        return report(&Report::default());
    }
    if terms.is_tiered {
        return Err(Failure::Failed(format!("nothing was changed, because topic '{name}' is tiered, and a tiered topic cannot shrink")));
    }
    cluster.import_control(&Control::Shrink { topic: name.clone(), partitions: to, validate_only: true })?;
    let disks = crate::checks::sizes(cluster)?;
    site.sizes = topic.partitions.iter().map(|p| disks.partitions.get(&(name.clone(), p.index)).copied().unwrap_or(0)).collect();
    let mut refusals = Vec::new();
    if begun.is_none() {
        checks::keys(&topic, to as usize, &terms, args.ignore_keys).map_err(refused)?;
        refusals.extend(checks::room(&topic, to as usize, &terms, &site.sizes, &disks.free).err());
        refusals.extend(checks::replicas(&topic, &terms).err());
    }
    let exchanged = begun.as_ref().filter(|(_, successor)| successor.name == *name);
    if exchanged.is_none() {
        refusals.extend(checks::clients(cluster, name)?);
    }
    // A dry run goes on to read the records, so that the operator learns of all obstacles before the clients are stopped.
    if args.execute && !refusals.is_empty() {
        return Err(refused_for(&refusals, begun.is_some()));
    }
    let mut shrink = Shrink::new(name, to, terms.is_compacted);
    shrink.ignores_keys = args.ignore_keys;
    let examined = site.persist(async |site| match exchanged {
        Some(pair) => examine_rest(site, pair).await,
        None => examine(site, &mut shrink, name, begun.as_ref()).await,
    });
    let Examined { plan, groups, refusals: further, warnings } = examined.map_err(refused)?;
    refusals.extend(further);
    refusals.extend(checks::offset_metadata(&mut site.cluster, &groups)?);
    if !args.execute {
        report(&Report::of(&plan, &groups))?;
    }
    if !refusals.is_empty() {
        return Err(refused_for(&refusals, begun.is_some()));
    }
    warnings.iter().for_each(|warning| note!("warning: {}", harmless(warning)));
    if args.execute {
        return execute(&mut site, shrink, name, report);
    }
    match begun {
        Some(_) => note!("this shrink has begun, and the topic is locked; add --execute to resume, or --cancel"),
        None => {
            note!("nothing was changed; add --execute to close the topic and copy {}", show_bytes(site.sizes.iter().sum::<u64>() as i64))
        }
    }
    Ok(())
}

fn refused_for(reasons: &[String], has_begun: bool) -> Failure {
    let state = if has_begun { "; the topic stays locked until this shrink is finished or cancelled" } else { "" };
    refused(format!("{}{state}", reasons.join("; and ")))
}

fn refused(why: String) -> Failure {
    Failure::Failed(format!("nothing was changed: {why}"))
}

fn unfinished(cluster: &mut Cluster, name: &str) -> Result<Option<Pair>, ClientError> {
    let closed = topics::closed(cluster)?;
    let by_id = |id| closed.iter().find(|topic| topic.id == id).cloned();
    Ok(closed.iter().find(|topic| topic.name == name).and_then(|topic| match topic.state.purpose {
        Purpose::ShrinkTo(successor) => Some((topic.clone(), by_id(successor)?)),
        Purpose::ShrinkFrom(old) => Some((by_id(old)?, topic.clone())),
        Purpose::Import { .. } | Purpose::Handover => None,
    }))
}

/// The checks of the records and the groups, while the old topic has its name.
async fn examine(site: &mut Connection, shrink: &mut Shrink, name: &str, begun: Option<&Pair>) -> Result<Examined, Fault> {
    let stored = begun.map_or(Ok(None), |(old, successor)| stored_plan(old, successor))?;
    let cluster = &mut site.cluster;
    let topic = cluster.topics(&[name.to_owned()], false)?.remove(0);
    let partitions = topics::partitions(std::slice::from_ref(&topic));
    // In this order: a record that arrives in between does not look like an open transaction.
    let ends = cluster.offsets_at(&partitions, LATEST, false)?;
    let stable = coreline_reports::range::bounds(cluster, &partitions, true)?;
    let open = stable.values().zip(ends.values()).position(|(stable, end)| stable.end < end.offset);
    let logs = topic.partitions.iter().zip(stable.values());
    let logs = Vec::from_iter(logs.map(|(p, log)| Log { offsets: log.start..log.end.max(log.start), leader: (p.leader, p.leader_epoch) }));
    let mut examined = shrink.examine(site, topics::id_of(&topic), &logs, stored).await?;
    examined.refusals.extend(open.map(open_transaction));
    Ok(examined)
}

/// The same once the names are exchanged, when only the groups are left to move.
async fn examine_rest(site: &mut Connection, (old, successor): &Pair) -> Result<Examined, Fault> {
    let plan = stored_plan(old, successor)?.ok_or_else(|| Fault::Lasting("the cluster has no plan of this shrink".into()))?;
    let groups = plan.all_groups(site.groups().await?);
    let refusals = Vec::from_iter(checks::busy_queues(&mut site.cluster, &plan.share_groups)?);
    Ok(Examined { plan, groups, refusals, warnings: Vec::new() })
}

fn execute(site: &mut Connection, mut shrink: Shrink, name: &str, report: Reporter<'_>) -> Result<(), Failure> {
    interrupt::catch(site.cluster.stop())?;
    let (plan, groups) = site.persist(async |site| shrink.prepare(site).await).map_err(|why| stopped(site, name, &why))?;
    // Once the topic is open, the cluster no longer has the plan. A closed output must not leave the topic closed.
    let reported = report(&Report::of(&plan, &groups));
    site.persist(async |site| shrink.open(site).await).map_err(|why| stopped(site, name, &why))?;
    note!("topic '{name}' has {} now; start its clients again", count(plan.to, "partition"));
    reported
}

/// The failure, with the state in which it leaves the topic.
fn stopped(site: &mut Connection, name: &str, why: &str) -> Failure {
    site.cluster.stop().finish_first();
    site.cluster.set_timeout(LAST_LOOK);
    let both = format!("run the command again to resume, or `coreline topic shrink {name} --cancel`");
    let sentence = match unfinished(&mut site.cluster, name) {
        Ok(None) => format!("{why}; the topic is open to clients"),
        Ok(Some((_, successor))) if successor.name == name => format!("{why}; the topic stays locked: run the command again to finish"),
        Ok(Some(_)) => format!("{why}; the topic stays locked: {both}"),
        Err(_) => format!("{why}; the topic may be locked: {both}"),
    };
    if site.cluster.stop().is_raised() { interrupt::failure(site.cluster.stop(), sentence) } else { Failure::Failed(sentence) }
}

fn cancel(site: &mut Connection, args: &Options) -> Result<(), Failure> {
    let name = &args.topic;
    let Some((old, successor)) = unfinished(&mut site.cluster, name)? else {
        let topic = site.cluster.topics(std::slice::from_ref(name), false)?.remove(0);
        return Err(refused(format!("topic '{name}' is not being shrunk; it has {}", count(topic.partitions.len(), "partition"))));
    };
    let (to, has) = (successor.leaders.len(), count(old.leaders.len(), "partition"));
    if successor.name == *name {
        return Err(refused(format!(
            "the topic has its new partitions already; finish with `coreline topic shrink {name} --to {to} --execute`"
        )));
    }
    if args.dry_run {
        note!("nothing was changed; without --dry-run, topic '{name}' is unlocked again with its {has}");
        return Ok(());
    }
    let mut shrink = Shrink::new(name, to as i32, false);
    site.persist(async |site| shrink.cancel(site).await).map_err(|why| stopped(site, name, &why))?;
    note!("the shrink is cancelled: topic '{name}' is open again with its {has}");
    Ok(())
}
