//! The checks before a migration changes anything, and the plan that `--dry-run` prints.

use std::collections::BTreeMap;

use coreline_client::metadata::{Topic, Topics};
use coreline_client::{ClientError, Cluster, To};
use coreline_reports::moment::show_bytes;
use coreline_reports::now_ms;
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::ErrorCode;
use coreline_wire::acl::{Operation, ResourceType};
use coreline_wire::message::import::{Begin, Imports, NewTopic, Producers};
use kafka_protocol::messages::{InitProducerIdRequest, ListTransactionsRequest};
use serde::Serialize;

use super::rule_sync::{Outlook, Wave};
use super::survey::Survey;
use super::{Options, Reporter, fence, inheritance, obstacles, protection, users};
use crate::capacity::{self, Share};
use crate::checks::{self, Sizes};
use crate::copy::clusters::Clusters;
use crate::copy::copier::RENEW_PRODUCERS;
use crate::copy::memo::Memo;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::groups::queues;
use crate::settings::{self, Defaults, Values};
use crate::topics::{id_of, partitions, replicas};
use crate::{groups, import, some_of, tiering};

/// Each broker of the source hands out producer ids from a block of its own, so others may be this far ahead of a fresh one.
const PRODUCER_ID_SPREAD: i64 = 1_000_000;

/// What a migration would copy and change.
#[derive(Debug, Default, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct Plan {
    pub topics: Vec<TopicRow>,
    pub groups: usize,
    pub acls: usize,
    pub quotas: usize,
    /// The changes of the target's defaults.
    pub default_changes: Vec<String>,
    pub rule_changes: Vec<String>,
    /// Where the target's rules stay different from the source's, and why.
    pub rule_differences: Vec<String>,
    /// Still to be written, with all replicas.
    pub needed_bytes: u64,
    pub free_bytes: u64,
    pub missing_users: Vec<String>,
    pub unsupported: Vec<String>,
    pub warnings: Vec<String>,
    /// Why tiered topics are not copied.
    #[serde(skip)]
    tier_refusals: Vec<String>,
    /// Why topics would lose records on the target.
    #[serde(skip)]
    losses: Vec<String>,
}

/// A topic of a plan.
#[derive(Debug, Serialize)]
#[allow(missing_docs)] // The manual has the fields.
pub struct TopicRow {
    pub name: String,
    pub partitions: usize,
    pub replicas: i16,
    pub bytes: u64,
    pub copied_bytes: u64,
    pub durability: String,
    pub settings: Values,
}

/// Comes before any listing is trusted.
pub(crate) fn check_rights(args: &Options, clusters: &mut Clusters, is_reading: bool) -> Outcome<()> {
    // A missing login shows only at the first request.
    clusters.source.metadata(Topics::None).on_source()?;
    clusters.target.metadata(Topics::None).on_target()?;
    if !clusters.source.supports::<ListTransactionsRequest>(&To::Any).on_source()? {
        return Err(Trouble::failed("the source cannot list its transactions; it must be Kafka 3.0 or later"));
    }
    // A node of an earlier release would only close the connection.
    if args.new_producer_ids && !clusters.target.has_feature("safety.version").on_target()? {
        return Err(Trouble::failed("--new-producer-ids needs the feature safety.version: upgrade every node of the target"));
    }
    let asked = clusters.selection.asked();
    let topics = (!asked.is_empty() && !asked.iter().any(|name| name.contains(['*', '?']))).then_some(&asked[..]);
    let to_fence = args.acl_fence.then_some((ResourceType::Cluster, Operation::Alter));
    checks::rights(&mut clusters.source, "the source", &[checks::TO_READ, to_fence.as_slice()].concat(), topics)?;
    let to_compare = [(ResourceType::Cluster, Operation::Alter), (ResourceType::Topic, Operation::Read)];
    Ok(checks::rights(&mut clusters.target, "the target", if is_reading { &to_compare } else { checks::TO_WRITE }, topics)?)
}

/// Prints the plan, or without `--dry-run` its summary, and fails if it cannot be carried out.
pub(crate) fn check_and_show(
    args: &Options,
    clusters: &mut Clusters,
    survey: &Survey,
    had_imports: bool,
    out: &mut dyn Reporter,
) -> Outcome<()> {
    check_capacity(clusters, survey)?;
    let mut plan = Plan::default();
    let source_sizes = checks::sizes_if_told(&mut clusters.source).on_source()?;
    if source_sizes.is_none() {
        plan.warnings.push("the source does not tell the sizes of its topics, so the target's disk space is not checked".into());
    }
    let mut sizes = [source_sizes.unwrap_or_default(), checks::sizes(&mut clusters.target).on_target()?];
    plan.free_bytes = sizes[1].free.values().sum();
    let topics = plan.add_topics(args, clusters, survey, &mut sizes)?;
    let outlook = Wave { args, had_imports, is_opening: args.cutover }.look(clusters, survey, &survey.ledger)?;
    let groups = groups::read(&mut clusters.source, |topic| survey.copies(topic)).on_source()?;
    plan.groups = groups.len();
    plan.warnings.extend(queues::warnings(&groups).iter().map(|warning| format!("as the source stands now, {warning}")));
    plan.add_others(args, clusters, survey, &outlook)?;
    // A copy that has begun goes on with its other topics.
    let is_strict = survey.closed.is_empty() || survey.copied.is_empty() || args.dry_run || args.cutover;
    let mut refusals = std::mem::take(&mut plan.tier_refusals);
    refusals.append(&mut plan.losses);
    if is_strict {
        refusals.extend(survey.refused.values().cloned());
        refusals.extend(obstacles::of_copies(clusters, survey)?);
    }
    // A command that follows can wait for a group. One that is meant to end would fail after all its work.
    let of_groups = obstacles::of_groups(clusters, survey, &groups)?;
    if args.cutover || args.once || args.dry_run { &mut refusals } else { &mut plan.warnings }.extend(of_groups);
    let guarded = protection::guarded(&mut clusters.source, survey.names()).on_source()?;
    let unprotected = protection::exposure(args, guarded, &mut clusters.target, &outlook.plan.changes)?;
    if args.cutover { &mut refusals } else { &mut plan.warnings }.extend(unprotected.into_iter().chain(outlook.exposure(args)));
    if args.cutover {
        refusals.extend(users::obstacle(args, clusters)?);
    }
    if args.cutover { &mut refusals } else { &mut plan.warnings }.extend(fence::leftover(&mut clusters.target, survey)?);
    if args.acl_fence {
        refusals.extend(fence::obstacle(&mut clusters.source, &clusters.from, &survey.names())?);
    }
    // The run that follows names them otherwise.
    if !args.dry_run && !refusals.is_empty() {
        plan.rule_differences.iter().for_each(|difference| note!("{}", harmless(difference)));
    }
    if args.dry_run {
        out.plan(&plan)?;
    } else {
        plan.summary().iter().for_each(|line| note!("{}", harmless(line)));
    }
    if !refusals.is_empty() {
        refusals.iter().for_each(|why| note!("{}", harmless(why)));
        return Err(Trouble::failed("nothing was changed"));
    }
    let left = partitions(&survey.copied).into_iter().map(|partition| {
        let [there, here] = sizes.each_ref().map(|sizes| sizes.partitions.get(&partition).copied().unwrap_or(0));
        there.saturating_sub(here)
    });
    checks::space(&sizes[1], plan.needed_bytes, left.max().unwrap_or(0))?;
    let producers = producers(args, &mut clusters.source)?;
    begin(&mut clusters.target, Begin { run: None, source: survey.label.clone(), producers, topics, validate_only: true }).map(drop)
}

/// The checks before a cluster becomes a standby. Returns the warnings.
pub(crate) fn check_standby(args: &Options, clusters: &mut Clusters, survey: &Survey) -> Outcome<Vec<String>> {
    // The target may have any of the source's topics, or others under their names.
    let copied = Vec::from_iter(survey.source.topics.iter().filter(|topic| !topic.internal).cloned());
    let survey = Survey { copied, ..survey.clone() };
    check_capacity(clusters, &survey)?;
    let mut plan = Plan::default();
    let mut sizes =
        [checks::sizes_if_told(&mut clusters.source).on_source()?.unwrap_or_default(), checks::sizes(&mut clusters.target).on_target()?];
    plan.add_topics(args, clusters, &survey, &mut sizes)?;
    if let Some(why) = plan.tier_refusals.pop() {
        return Err(crate::refusal(why).into());
    }
    checks::space(&sizes[1], plan.needed_bytes, 0)?;
    plan.warnings.extend(other_cluster_id(&survey, "a switch"));
    Ok(plan.warnings.iter().map(|warning| format!("warning: {warning}")).collect())
}

fn other_cluster_id(survey: &Survey, moment: &str) -> Option<String> {
    let id = survey.source.cluster_id.as_ref().filter(|id| Some(*id) != survey.target.cluster_id.as_ref())?;
    let advice = format!("a target that is first started with `coreline serve --cluster-id={id}` spares that");
    Some(format!("the cluster ids differ, so clients must restart at {moment}; {advice}"))
}

fn check_capacity(clusters: &mut Clusters, survey: &Survey) -> Outcome<()> {
    let memo = Memo { from: clusters.from.brokers.clone(), has_doubts: Some(false), copied_ms: Some(now_ms()), ..Memo::default() };
    let text_bytes = survey.label.len() + memo.note().len();
    let copies = survey.copied.iter().map(|topic| (topic.name.clone(), Share { partitions: topic.partitions.len(), text_bytes }));
    let ledger = (survey.ledger.topic_name(), Share { partitions: 1, text_bytes });
    Ok(capacity::check(&mut clusters.target, copies.chain([ledger]).collect())?)
}

impl Plan {
    fn add_topics(&mut self, args: &Options, clusters: &mut Clusters, survey: &Survey, sizes: &mut [Sizes; 2]) -> Outcome<Vec<NewTopic>> {
        let mut defaults = Defaults::of(&mut clusters.target).on_target()?;
        let all = settings::read(&mut clusters.source, &survey.names()).on_source()?;
        defaults.is_standby = clusters.is_standby;
        if clusters.is_standby {
            defaults.values.extend(crate::defaults::of_topics(all.values()));
        } else if let Some(wanted) = inheritance::coming(&mut clusters.source, survey, &all).on_source()? {
            let (changes, refused) = defaults.expect(&mut clusters.target, &wanted).on_target()?;
            self.default_changes = changes.iter().map(ToString::to_string).collect();
            self.unsupported.extend(refused);
        }
        let begun = Vec::from_iter(survey.closed.keys().filter(|_| !clusters.is_standby).cloned());
        let present = settings::read(&mut clusters.target, &begun).on_target()?;
        let (mut lacking, mut pinned) = (BTreeMap::<String, Vec<&str>>::new(), BTreeMap::<i64, Vec<Topic>>::new());
        let (mut topics, mut unsupported) = (Vec::new(), BTreeMap::<String, Vec<&str>>::new());
        let mut weaker = BTreeMap::<String, Vec<&str>>::new();
        let has_tiers = all.values().any(settings::Settings::is_tiered);
        let whole_sizes = if has_tiers { coreline_reports::tier::reports::whole_sizes(&mut clusters.source) } else { BTreeMap::new() };
        for (topic, settings) in survey.copied.iter().filter_map(|topic| Some((topic, all.get(&topic.name)?))) {
            let mut fitted = tiering::fit(&mut defaults, &mut clusters.target, settings, args.keep_local).on_target()?;
            let inherited_ms = fitted.lacking.get("retention.ms").and_then(|ms| ms.parse().ok()).filter(|ms| *ms >= 0);
            fitted.pin(|name| args.pin_retention || present.get(&topic.name).is_some_and(|copy| copy.topic.contains_key(name)));
            match (fitted.shortfall(&defaults.values), inherited_ms) {
                (Some(why), _) => lacking.entry(why).or_default().push(&topic.name),
                // Kafka deletes by the same rule, wherever the value is set.
                (None, Some(ms)) if settings.is_of_coreline() => pinned.entry(ms).or_default().push(topic.clone()),
                (None, _) => {}
            }
            let of_copy = |name| fitted.values.get(name).or(defaults.values.get(name)).map(String::as_str);
            let keeps_more_here = ["local.retention.ms", "local.retention.bytes"].into_iter().any(|name| {
                settings.get(name).is_some_and(|limit| !limit.starts_with('-')) && of_copy(name).is_none_or(|limit| limit.starts_with('-'))
            });
            // A copy that has begun was allowed to keep its records locally.
            self.tier_refusals
                .extend(tiering::obstacle(&topic.name, settings, &fitted).filter(|_| !survey.closed.contains_key(&topic.name)));
            // Sizes are those on the source's disks, which is what a target that uploads keeps too.
            if settings.is_tiered() && (!fitted.is_tiered() || keeps_more_here || tiering::is_on(settings.get("remote.log.copy.disable"))) {
                let whole = whole_sizes.range((topic.name.clone(), 0)..(topic.name.clone(), i32::MAX));
                if whole.clone().count() < topic.partitions.len() {
                    self.warnings.push(format!("topic '{}' needs further space for its records in tiered storage", topic.name));
                }
                sizes[0].partitions.extend(whole.map(|(partition, bytes)| (partition.clone(), *bytes)));
            }
            fitted.unsupported.into_iter().for_each(|setting| unsupported.entry(setting).or_default().push(&topic.name));
            let (name, new) = (topic.name.clone(), new_topic(args, survey, topic, fitted.values.clone()));
            let size = |sizes: &Sizes| sizes.partitions.range((name.clone(), 0)..(name.clone(), i32::MAX)).map(|(_, size)| size).sum();
            let [bytes, copied_bytes]: [u64; 2] = sizes.each_ref().map(size);
            let durability =
                [&fitted.values, &defaults.values].iter().find_map(|of| of.get("durability.class")).cloned().unwrap_or_default();
            let begun = survey.target.topic(&name).map(|copy| replicas(copy) as i16);
            let on_source = (settings, replicas(topic));
            let (partitions, replicas) = (topic.partitions.len(), begun.unwrap_or(new.replicas));
            if let Some(why) = settings::weaker_promise(on_source, (&fitted.values, replicas as usize), &defaults.values) {
                weaker.entry(why).or_default().push(&topic.name);
            }
            self.needed_bytes += bytes.saturating_sub(copied_bytes) * replicas as u64;
            self.topics.push(TopicRow { name, partitions, replicas, bytes, copied_bytes, durability, settings: fitted.values });
            topics.push(new);
        }
        self.unsupported.extend(unsupported.iter().map(|(setting, topics)| format!("the setting {setting} of {}", topics.join(", "))));
        let loss = |(why, names): (&String, &Vec<&str>)| {
            format!("the copies of {} would keep less, because {why}; {}", some_of(names), inheritance::REMEDY)
        };
        self.losses.extend(lacking.iter().map(loss));
        for (ms, topics) in pinned {
            let names = inheritance::lost_by_pin(&mut clusters.source, &topics, ms).on_source()?;
            let why = format!("retention.ms={ms} as their own setting would delete late records of {} at once", some_of(&names));
            self.losses
                .extend((!names.is_empty()).then(|| format!("{why}; set log.retention.ms={ms} for all brokers of the target instead")));
        }
        let warning = |(why, names): (&String, &Vec<&str>)| format!("acks=all promises less in {}: {why}", some_of(names));
        self.warnings.extend(weaker.iter().map(warning));
        Ok(topics)
    }

    fn add_others(&mut self, args: &Options, clusters: &mut Clusters, survey: &Survey, outlook: &Outlook) -> Outcome<()> {
        let rules = &outlook.source;
        self.acls = rules.acls.iter().flatten().count();
        self.quotas = rules.quotas.len();
        self.rule_changes = outlook.plan.changes.iter().map(ToString::to_string).collect();
        self.rule_differences = outlook.differences();
        self.unsupported.extend(outlook.plan.unsupported.iter().cloned());
        self.warnings.extend(outlook.warnings.iter().cloned());
        self.missing_users = users::missing(clusters, rules.acls.iter().flatten())?;
        if !survey.opened.is_empty() {
            let names = some_of(&Vec::from_iter(survey.opened.iter().map(|topic| &topic.name)));
            self.warnings.push(format!("left out, because the target serves them already with the same topic id: {names}"));
        }
        self.warnings.extend(other_cluster_id(survey, "the cutover"));
        let nodes = survey.target.brokers.len();
        if args.replicas.is_none() && survey.copied.iter().any(|topic| replicas(topic) > nodes) {
            let nodes = count(nodes, "running node");
            self.warnings.push(format!("topics get fewer replicas than on the source, because the target has {nodes}"));
        }
        Ok(())
    }

    /// The totals, the missing users and the warnings, a line for each.
    pub fn summary(&self) -> Vec<String> {
        let counts = [(self.topics.len(), "topic"), (self.groups, "group"), (self.acls, "ACL"), (self.quotas, "quota")];
        let counts = counts.map(|(number, noun)| count(number, noun)).join(", ");
        let [needed, free] = [self.needed_bytes, self.free_bytes].map(|bytes| show_bytes(bytes as i64));
        let mut lines = vec![format!("to copy: {counts}; this needs {needed} of disk space, and {free} are free")];
        if !self.missing_users.is_empty() {
            let next = "passwords cannot be copied, so add those who have one with `coreline user create`";
            lines.push(format!("missing users: {}; {next}", self.missing_users.join(", ")));
        }
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines
    }
}

pub(crate) fn new_topic(args: &Options, survey: &Survey, topic: &Topic, settings: Values) -> NewTopic {
    // A node that is down for the moment must not cost a new topic a replica.
    let held = survey.target.topics.iter().filter_map(|topic| topic.partitions.first()).map(|p| p.replicas.len()).max();
    let nodes = survey.target.brokers.len().max(held.unwrap_or(1));
    NewTopic {
        name: topic.name.clone(),
        id: Some(id_of(topic)),
        leader_epochs: topic.partitions.iter().map(|p| p.leader_epoch.max(0)).collect(),
        replicas: args.replicas.unwrap_or(replicas(topic).min(nodes) as i16),
        settings: settings.into_iter().collect(),
    }
}

/// The bound of the source's producer ids, from a fresh one.
pub(crate) fn producers(args: &Options, source: &mut Cluster) -> Outcome<Producers> {
    let make = |_| InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX);
    let fresh = source.ask(&To::Any, make, |answer| {
        let hint =
            (answer.error_code == ErrorCode::ClusterAuthorizationFailed.code()).then_some("the user lacks IdempotentWrite on the cluster");
        ClientError::check(answer.error_code, hint, || "cannot get a producer id".into()).map(|()| *answer.producer_id)
    });
    let below = fresh.on_source()?.saturating_add(PRODUCER_ID_SPREAD);
    Ok(if args.new_producer_ids { Producers::Renew { below } } else { Producers::Keep { below } })
}

/// Creates or validates closed topics. Without any, no run begins.
pub(crate) fn begin(target: &mut Cluster, request: Begin) -> Outcome<Imports> {
    if request.topics.is_empty() {
        return Ok(Imports::default());
    }
    match import::begin(target, request) {
        Err(ClientError::Kafka { code: ErrorCode::InvalidProducerIdMapping, .. }) => {
            let why = "the target has handed out producer ids that the source may use too, so new records could be dropped as duplicates";
            Err(Trouble::failed(format!("{why}; {RENEW_PRODUCERS}")))
        }
        Err(error @ ClientError::Kafka { code: ErrorCode::InvalidReplicationFactor, .. }) => {
            Err(Trouble::Passing(format!("target: {error}")))
        }
        begun => begun.on_target(),
    }
}
