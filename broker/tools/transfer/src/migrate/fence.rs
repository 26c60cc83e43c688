//! Shuts the source's clients out, by ACLs or by the operator's command, and lets them in again.
//!
//! Each denying ACL of the fence has a twin for a user that does not exist. By the twin any later command tells the fence from the source's
//! own rules: it never copies the one, and never lifts the others.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use coreline_client::{ClientError, Cluster, Settings, Stop};
use coreline_reports::rights;
use coreline_text::figures::count;
use coreline_wire::acl::{Acl, EVERYBODY, Operation, Permission, ResourceType};

use super::survey::Survey;
use super::{Options, Reporter, conclude, lockout};
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::rules::protection::Guard;
use crate::selection::Selection;
use crate::{checks, rules, some_of};

const TWIN: &str = "User:coreline-migrate-fence";

fn denial(principal: &str, topic: &str) -> Acl {
    Acl { permission: Permission::Deny, ..Acl::allow(principal, Operation::Write, ResourceType::Topic, topic) }
}

/// The source's own rules.
pub(crate) fn without_fence(mut acls: BTreeSet<Acl>) -> BTreeSet<Acl> {
    for twin in Vec::from_iter(acls.iter().filter(|acl| acl.principal == TWIN).cloned()) {
        acls.remove(&denial(EVERYBODY, &twin.name));
        acls.remove(&twin);
    }
    acls
}

/// Why the ACL fence cannot be used, as far as that shows before it is set.
pub(crate) fn obstacle(source: &mut Cluster, from: &Settings, topics: &[String]) -> Outcome<Option<String>> {
    let needs_acls = "--fence acl needs a source that enforces ACLs and lists them; use --fence-command, or stop the clients";
    let acls = match rules::acls(source) {
        Err(error) if rules::is_not_offered(&error) => None,
        acls => acls.on_source()?,
    };
    match acls {
        Some(acls) if Guard::read(source).on_source()?.protection.is_enforced => lockout::obstacle(source, from, acls, topics).on_source(),
        _ => Ok(Some(needs_acls.to_owned())),
    }
}

/// Denies writes to those of the topics that still allow them.
pub(crate) fn set_acls(source: &mut Cluster, topics: &[String]) -> Outcome<()> {
    let present = rules::acls(source).on_source()?.unwrap_or_default();
    let open = topics.iter().filter(|topic| !present.contains(&denial(EVERYBODY, topic)));
    for principal in [TWIN, EVERYBODY] {
        rights::create(source, &Vec::from_iter(open.clone().map(|topic| denial(principal, topic)))).on_source()?;
    }
    // Under allow.everyone.if.no.acl.found, the first rule for a topic takes it from everybody.
    let needed = [Operation::Read, Operation::DescribeConfigs].map(|operation| (ResourceType::Topic, operation));
    Ok(checks::rights(source, "the source once it is fenced", &needed, Some(topics))?)
}

/// Removes a fence that an earlier command may have left. A source that does not list its ACLs never gets one.
pub(crate) fn lift_leftovers(source: &mut Cluster, topics: &[String]) -> Outcome<()> {
    match rules::acls(source) {
        Err(error) if rules::is_not_offered(&error) => Ok(()),
        _ => lift_acls(source, topics),
    }
}

/// Removes the fence of these topics, whichever command has set it.
fn lift_acls(source: &mut Cluster, topics: &[String]) -> Outcome<()> {
    let topics = BTreeSet::from_iter(topics.iter().map(String::as_str));
    let fenced = fenced(source, |topic| topics.contains(topic)).on_source()?;
    remove(source, &fenced)?;
    if !fenced.is_empty() {
        note!("lifted the fence of {} on the source", count(fenced.len(), "topic"));
    }
    Ok(())
}

/// `--unfence`, which needs no target.
pub(crate) fn unfence(args: &Options, selection: &Selection, from: Settings, out: &mut dyn Reporter) -> Outcome<()> {
    let mut source = Cluster::connect(from).on_source()?;
    let fenced = fenced(&mut source, |topic| selection.has(topic)).on_source()?;
    let topics = format!("{} on the source: {}", count(fenced.len(), "topic"), some_of(&fenced));
    if fenced.is_empty() {
        return conclude(out, "unchanged", &fenced, "the source has no fence of ACLs for these topics; undo a --fence-command yourself");
    }
    if args.dry_run {
        return conclude(out, "would be unfenced", &fenced, &format!("would lift the fence of {topics}"));
    }
    remove(&mut source, &fenced)?;
    note!("the source takes writes again; it lacks the records and group offsets that the target has got since a cutover");
    conclude(out, "unfenced", &fenced, &format!("lifted the fence of {topics}"))
}

/// Says so if the target, as a former source, still denies writes to topics that are coming back.
pub(crate) fn leftover(target: &mut Cluster, survey: &Survey) -> Outcome<Option<String>> {
    let fenced = fenced(target, |topic| survey.copies(topic)).on_target()?;
    let next = "before the cutover, run `coreline migrate --unfence` with the target as --from";
    Ok((!fenced.is_empty()).then(|| format!("the fence of an earlier cutover denies writes to {} on the target; {next}", some_of(&fenced))))
}

/// The wanted topics that have the fence, or had it when they were deleted.
fn fenced(cluster: &mut Cluster, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<String>, ClientError> {
    let twins = rules::acls(cluster)?.into_iter().flatten().filter(|acl| *acl == denial(TWIN, &acl.name));
    Ok(twins.map(|twin| twin.name).filter(|topic| is_wanted(topic)).collect())
}

/// The twins go last, so that a command which is cut short can be repeated.
fn remove(source: &mut Cluster, fenced: &[String]) -> Outcome<()> {
    for principal in [EVERYBODY, TWIN] {
        rights::delete(source, &Vec::from_iter(fenced.iter().map(|topic| denial(principal, topic)))).on_source()?;
    }
    Ok(())
}

/// Lets the clients in again, also after Ctrl-C. Says what is left to the operator.
pub(crate) fn lift(args: &Options, from: &Settings, topics: &[String]) {
    let by_command = match (&args.fence_command, &args.unfence_command) {
        (_, Some(command)) => shell("--unfence-command", command),
        (Some(_), None) => Err(Trouble::failed("undo your --fence-command")),
        (None, None) => Ok(()),
    };
    let connect = || Cluster::connect(Settings { stop: Stop::default(), ..from.clone() }).on_source();
    let by_acls = if args.acl_fence { connect().and_then(|mut source| lift_acls(&mut source, topics)) } else { Ok(()) };
    for trouble in [by_command, by_acls].into_iter().filter_map(Result::err) {
        note!("the source's clients may still be shut out: {trouble}");
    }
}

/// Runs the command of an option. Its output goes to standard error.
pub(crate) fn shell(option: &str, command: &str) -> Outcome<()> {
    note!("running {option}");
    match Command::new("sh").args(["-c", command]).stdin(Stdio::null()).stdout(std::io::stderr()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Trouble::failed(format!("{option} failed with {status}"))),
        Err(error) => Err(Trouble::failed(format!("cannot run {option}: sh: {error}"))),
    }
}
