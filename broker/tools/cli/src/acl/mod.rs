//! `coreline acl list|add|remove|check|mode`: access rules, and whether they are enforced.

mod words;

use std::net::IpAddr;

use clap::{Subcommand, ValueEnum};
pub(crate) use coreline_reports::rights;
use coreline_wire::acl::{
    Acl, AclIndex, CLUSTER_NAME, EVERYBODY, GROUP_PREFIX, Operation, Permission, ResourceType, Verdict, WILDCARD, admin_acls,
    needs_administrator,
};
use serde::Serialize;

use self::rights::{MODE_KEY, Rights, Rules};
use self::words::{Selection, principal};
use crate::client::Cluster;
use crate::config::rows::{self, Resource};
use crate::failure::Failure;
use crate::local::LocalRemote;
use crate::out::{Out, Row, harmless};
use crate::remote::{Invocation, Session};

#[derive(Subcommand, Debug)]
pub(crate) enum AclCommand {
    /// List all ACLs, or those that concern a user or a resource.
    List {
        /// Only the ACLs of this user or Group:NAME, and those of everybody.
        user: Option<String>,
        /// Only the ACLs that cover this topic.
        #[arg(long, value_name = "NAME", conflicts_with = "group")]
        topic: Option<String>,
        /// Only the ACLs that cover this group.
        #[arg(long, value_name = "NAME")]
        group: Option<String>,
    },
    /// Allow or deny something to a user or a group of users. A name that ends with * is a prefix; * alone is every name.
    Add {
        #[command(flatten)]
        selection: Selection,
        /// Show the ACLs without adding them.
        #[arg(long)]
        dry_run: bool,
        /// Go on even if nobody could change ACLs afterwards, or if a denial would have no effect yet.
        #[arg(long)]
        force: bool,
    },
    /// Remove the ACLs that `add` makes of the same arguments. Only shows them unless --execute is given.
    Remove {
        #[command(flatten)]
        selection: Selection,
        /// Every ACL that names the user.
        #[arg(long, conflicts_with_all = ["rights", "host"])]
        all: bool,
        /// Remove them.
        #[arg(long)]
        execute: bool,
        /// Go on even if nobody could change ACLs afterwards.
        #[arg(long)]
        force: bool,
    },
    /// Say whether a user may do something, and which ACL decides. The exit code is 1 if the ACLs deny it.
    Check {
        /// The user, or Group:NAME for a member that has no ACLs of its own.
        user: String,
        /// read, write, create, delete, alter, describe, describe-configs, alter-configs, ...
        #[arg(value_parser = words::operation)]
        operation: Operation,
        /// topic, group, cluster, transactional-id, delegation-token or user.
        #[arg(value_name = "TYPE", value_parser = words::resource_type)]
        resource: ResourceType,
        /// The name of the resource; none for the cluster.
        name: Option<String>,
        /// The address that the user connects from [default: one that no ACL names].
        #[arg(long, value_name = "ADDRESS")]
        host: Option<IpAddr>,
        /// A group that the user's OAuth token names; repeatable.
        #[arg(long, value_name = "GROUP")]
        member_of: Vec<String>,
    },
    /// Show or change whether the ACLs are enforced, for the whole cluster.
    Mode {
        /// The new mode.
        mode: Option<Mode>,
        /// Say what the new mode would do, without changing it.
        #[arg(long, requires = "mode")]
        dry_run: bool,
        /// Switch on even if nobody could change ACLs afterwards.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// Everybody may do everything.
    Off,
    /// Everything is served; what the ACLs would refuse is logged.
    Report,
    /// What the ACLs do not allow is refused.
    On,
}

#[derive(Serialize)]
struct AclRow {
    principal: String,
    permission: &'static str,
    operation: &'static str,
    resource: &'static str,
    name: String,
    pattern: &'static str,
    host: String,
}

#[derive(Serialize)]
struct ChangedRow {
    #[serde(flatten)]
    acl: AclRow,
    status: &'static str,
}

impl From<&Acl> for AclRow {
    fn from(acl: &Acl) -> AclRow {
        let Acl { principal, permission, operation, resource, name, pattern, host } = acl.clone();
        let (permission, operation, resource, pattern) = (permission.word(), operation.word(), resource.word(), pattern.word());
        AclRow { principal, permission, operation, resource, name, pattern, host }
    }
}

impl Row for AclRow {
    const HEAD: &'static [&'static str] = &["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"];
    fn cells(&self) -> Vec<String> {
        [&self.principal, self.permission, self.operation, self.resource, &self.name, self.pattern, &self.host].map(str::to_owned).into()
    }
}

impl Row for ChangedRow {
    const HEAD: &'static [&'static str] = &["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST", "STATUS"];
    fn cells(&self) -> Vec<String> {
        self.acl.cells().into_iter().chain([self.status.to_owned()]).collect()
    }
}

/// Runs a command.
pub(crate) fn run(args: &Invocation<AclCommand, LocalRemote>) -> Result<(), Failure> {
    let open = || args.remote.remote().open();
    match &args.command {
        AclCommand::List { user, topic, group } => {
            let covered =
                topic.as_deref().map(|name| (ResourceType::Topic, name)).or(group.as_deref().map(|name| (ResourceType::Group, name)));
            list(&mut open()?, user.as_deref().map(principal), covered)
        }
        AclCommand::Add { selection, dry_run, force } => {
            selection.check()?;
            add(&mut args.remote.remote().open_live()?, selection, *dry_run, *force)
        }
        AclCommand::Remove { selection, all, execute, force } => {
            if !all {
                selection.check()?;
            }
            remove(&mut args.remote.remote().open_live()?, selection, *all, *execute, *force)
        }
        AclCommand::Check { user, operation, resource, name, host, member_of } => {
            let name = match (resource, name) {
                (ResourceType::Cluster, _) => CLUSTER_NAME,
                (_, Some(name)) => name,
                (_, None) => return Err(Failure::Usage(format!("the name of the {resource} is missing"))),
            };
            let groups: Vec<String> = member_of.iter().map(|name| name.strip_prefix(GROUP_PREFIX).unwrap_or(name).to_owned()).collect();
            check(&mut open()?, &principal(user), &groups, *host, (*operation, *resource, name))
        }
        AclCommand::Mode { mode: None, .. } => {
            let mut session = open()?;
            let mode = Rules::settings(&mut session.cluster)?.mode;
            print_mode(&mut session.out, &mode)
        }
        AclCommand::Mode { mode: Some(mode), dry_run, force } => switch(&mut args.remote.remote().open_live()?, *mode, *dry_run, *force),
    }
}

/// Gives a user the rules of an administrator, and names the rules that override them.
pub(crate) fn grant_admin(cluster: &mut Cluster, user: &str) -> Result<(), Failure> {
    if user == WILDCARD {
        return Err(Failure::Failed("no ACLs were added, because those of the user * would apply to everybody".to_owned()));
    }
    let settings = Rules::settings(cluster)?;
    rights::create(cluster, &admin_acls(user, settings.defaults.allows_everyone()))?;
    // A user who may add rules need not be allowed to list them.
    for acl in denials(cluster, &[&format!("User:{user}"), EVERYBODY]).unwrap_or_default() {
        note!("{}", harmless(&format!("the ACL '{acl}' still applies; `coreline acl remove` removes it")));
    }
    Ok(())
}

/// Removes the rules that deny something to this user alone, and names them.
pub(crate) fn remove_denials(cluster: &mut Cluster, user: &str) -> Result<(), Failure> {
    let acls = denials(cluster, &[&format!("User:{user}")])?;
    if !acls.is_empty() {
        rights::delete(cluster, &acls)?;
    }
    for acl in acls {
        note!("{}", harmless(&format!("removed the ACL '{acl}'")));
    }
    Ok(())
}

fn denials(cluster: &mut Cluster, principals: &[&str]) -> Result<Vec<Acl>, Failure> {
    let applies = |acl: &&Acl| acl.permission == Permission::Deny && principals.contains(&acl.principal.as_str());
    Ok(rights::describe(cluster)?.iter().filter(applies).cloned().collect())
}

fn list(session: &mut Session, principal: Option<String>, covered: Option<(ResourceType, &str)>) -> Result<(), Failure> {
    let acls = rights::describe(&mut session.cluster)?;
    let of_user = |acl: &&Acl| principal.as_ref().is_none_or(|user| acl.principal == *user || acl.principal == EVERYBODY);
    let covers = |acl: &&Acl| covered.is_none_or(|(resource, name)| acl.resource == resource && acl.covers(name));
    let mut rows: Vec<AclRow> = acls.iter().filter(of_user).filter(covers).map(AclRow::from).collect();
    rows.sort_by(|a, b| a.principal.cmp(&b.principal));
    session.out.rows(&rows)?;
    let mut denials = acls.iter().filter(of_user).filter(covers).filter(|acl| acl.permission == Permission::Deny).peekable();
    if let Some(rules) = denials.peek().and_then(|_| Rules::settings_or_defaults(&mut session.cluster).ok()) {
        for (acl, why) in denials.filter_map(|acl| Some((acl, rules.futility(&mut session.cluster, acl)?))) {
            note!("{}", harmless(&format!("warning: the ACL '{acl}' does not apply as it is written: {why}")));
        }
    }
    Ok(())
}

fn add(session: &mut Session, selection: &Selection, dry_run: bool, force: bool) -> Result<(), Failure> {
    let before = Rights::read(&mut session.cluster, selection.admin)?;
    let acls = without_idle_pairs(selection.acls(before.rules.defaults.allows_everyone()));
    if let Some(why) = acls.iter().find_map(|acl| before.rules.futility(&mut session.cluster, acl)) {
        return Err(Failure::Failed(format!("nothing was added, because an ACL would have no effect: {why}")));
    }
    let after = before.with(before.acls.iter().chain(&acls).cloned().collect());
    if before.rules.mode == "off" {
        let why = "authorization is off, so no ACL applies until `coreline acl mode on`";
        if !force && acls.iter().any(|acl| acl.permission == Permission::Deny) {
            return Err(Failure::Failed(format!("nothing was denied, because {why}; change the mode first, or add --force")));
        }
        note!("{why}");
    }
    explain(&before, &after, &acls, force)?;
    if let Some(note) = crate::user::unknown(&mut session.cluster, &principal(&selection.user), "ACLs") {
        note!("{}", harmless(&note));
    }
    if !dry_run {
        rights::create(&mut session.cluster, &acls)?;
    }
    let new = if dry_run { "would be added" } else { "added" };
    print_changed(&mut session.out, &acls, |acl| if before.acls.contains(acl) { "unchanged" } else { new })
}

/// `--deny read,write --topic t --group g` also pairs Write with the group. Such a pair goes if both of its halves are in other rules.
fn without_idle_pairs(acls: Vec<Acl>) -> Vec<Acl> {
    let real = || acls.iter().filter(|acl| acl.permission == Permission::Deny && acl.has_operation());
    let is_idle = |acl: &Acl| {
        let is_paired = real().any(|other| other.operation == acl.operation) && real().any(|other| other.resource == acl.resource);
        acl.permission == Permission::Deny && !acl.has_operation() && is_paired
    };
    acls.iter().filter(|acl| !is_idle(acl)).cloned().collect()
}

fn remove(session: &mut Session, selection: &Selection, all: bool, execute: bool, force: bool) -> Result<(), Failure> {
    let before = Rights::read(&mut session.cluster, false)?;
    let (user, mut named) = (principal(&selection.user), selection.acls(false));
    // Releases before 0.3.0 gave an administrator these too.
    let on_tokens = |like: &Acl| {
        [ResourceType::User, ResourceType::DelegationToken].map(|resource| Acl { resource, name: WILDCARD.into(), ..like.clone() })
    };
    let earlier = named.iter().find(|acl| selection.admin && acl.resource == ResourceType::Cluster).map(on_tokens);
    named.extend(earlier.into_iter().flatten());
    let (acls, rest): (Vec<Acl>, Vec<Acl>) =
        before.acls.iter().cloned().partition(|acl| if all { acl.principal == user } else { named.contains(acl) });
    if acls.is_empty() {
        return Err(Failure::Failed(format!("{user} has no such ACL, so nothing was removed; `coreline acl list` shows the ACLs")));
    }
    explain(&before, &before.with(AclIndex::from_iter(rest)), &acls, force)?;
    if execute {
        rights::delete(&mut session.cluster, &acls)?;
    }
    print_changed(&mut session.out, &acls, |_| if execute { "removed" } else { "would be removed" })?;
    if !execute {
        note!("nothing was removed; add --execute");
    }
    Ok(())
}

/// Refuses a change that leaves no administrator, and says what else it does that its rules do not show.
fn explain(before: &Rights, after: &Rights, changed: &[Acl], force: bool) -> Result<(), Failure> {
    if !force && before.has_administrator() && !after.has_administrator() {
        let advice = "make another user an administrator first with `coreline acl add USER --admin`, or add --force";
        return Err(Failure::Failed(format!("nothing was changed, because nobody could change ACLs afterwards; {advice}")));
    }
    after.surprises(before, changed).iter().for_each(|note| note!("{}", harmless(note)));
    Ok(())
}

fn print_changed(out: &mut Out, acls: &[Acl], status: impl Fn(&Acl) -> &'static str) -> Result<(), Failure> {
    out.rows(&acls.iter().map(|acl| ChangedRow { acl: acl.into(), status: status(acl) }).collect::<Vec<_>>())
}

fn check(
    session: &mut Session,
    user: &str,
    groups: &[String],
    host: Option<IpAddr>,
    asked: (Operation, ResourceType, &str),
) -> Result<(), Failure> {
    let rules = Rules::settings(&mut session.cluster)?;
    let is_off = rules.mode == "off";
    let rights = Rights { acls: if is_off { AclIndex::default() } else { rights::describe(&mut session.cluster)? }, rules };
    let (verdict, mode) = (rights.decide_in(user, groups, host, asked), &rights.rules.mode);
    // No setting opens the tokens of others.
    let is_of_tokens = matches!(asked.1, ResourceType::User | ResourceType::DelegationToken);
    let on_cluster = |operation| rights.decide_in(user, groups, host, (operation, ResourceType::Cluster, CLUSTER_NAME));
    let verdict = match (verdict, on_cluster(Operation::All)) {
        (Verdict::NoRule | Verdict::Unprotected, all @ Verdict::Rule(_)) if is_of_tokens && on_cluster(Operation::Alter).allows() => all,
        (Verdict::Unprotected, _) if is_of_tokens => Verdict::NoRule,
        _ => verdict,
    };
    let reason = match verdict {
        _ if is_off => "authorization is off".to_owned(),
        Verdict::SuperUser if rights.decide(user, host, asked) != Verdict::SuperUser => format!("a group of {user} is in super.users"),
        Verdict::SuperUser => format!("{user} is in super.users"),
        Verdict::Rule(acl) => format!("the ACL \"{acl}\""),
        Verdict::Unprotected => "no ACL covers it, and allow.everyone.if.no.acl.found is true".to_owned(),
        Verdict::NoRule if needs_administrator(asked.0, asked.1, asked.2) && !on_cluster(Operation::Alter).allows() => {
            "it needs an ACL, and Alter on the cluster".to_owned()
        }
        Verdict::NoRule => "no ACL allows it".to_owned(),
    };
    let allowed = is_off || verdict.allows();
    let acl = if let Verdict::Rule(acl) = verdict { Some(AclRow::from(acl)) } else { None };
    let served = if !allowed && mode == "report" { "; it is served nevertheless, because the mode is report" } else { "" };
    let line = format!("{}: {reason}{served}", if allowed { "allowed" } else { "denied" });
    session.out.value_or_line(&serde_json::json!({ "allowed": allowed, "reason": reason, "acl": acl, "mode": mode }), &line)?;
    for text in [user, asked.2].into_iter().chain(groups.iter().map(String::as_str)).filter(|text| text.trim() != *text) {
        note!("'{}' begins or ends with a space, which is part of the name", harmless(text));
    }
    let covering = || rights.acls.iter().filter(|acl| acl.resource == asked.1 && acl.covers(asked.2));
    if host.is_none() && covering().any(|acl| acl.host != WILDCARD) {
        note!("some ACLs for it depend on the client's address; give one with --host");
    }
    let names_groups = !groups.is_empty() || user.starts_with(GROUP_PREFIX);
    match rights.rules.groups_note() {
        Some(note) if names_groups => note!("{note}"),
        None if !names_groups && covering().any(|acl| acl.principal.starts_with(GROUP_PREFIX)) => {
            note!("some ACLs for it are for groups; name those of the user with --member-of");
        }
        _ => {}
    }
    if allowed { Ok(()) } else { Err(Failure::Reported) }
}

fn switch(session: &mut Session, mode: Mode, dry_run: bool, force: bool) -> Result<(), Failure> {
    let word = format!("{mode:?}").to_lowercase();
    if mode == Mode::On && !force {
        let rules = Rules::settings(&mut session.cluster)?;
        // While authorization is off, only the operator socket lists the rules.
        let acls = rights::describe(&mut session.cluster)
            .or_else(|error| if rules.mode == "off" { Ok(AclIndex::default()) } else { Err(error) })?;
        let stays_in_charge = !session.cluster.is_local() && rights::is_administrator(&mut session.cluster);
        if rules.mode != "on" && !stays_in_charge && !(Rights { rules, acls }).has_administrator() {
            let advice = "run this as an administrator, make one with `coreline acl add USER --admin --local DATA_DIR`, or add --force";
            return Err(Failure::Failed(format!(
                "nothing was changed, because no user is known who could change ACLs afterwards; {advice}"
            )));
        }
    }
    let before = Rules::settings(&mut session.cluster);
    rows::alter(&mut session.cluster, &Resource::Brokers, &[(MODE_KEY.to_owned(), Some(word.clone()))], dry_run)?;
    if dry_run {
        let effect = match mode {
            Mode::Off => "no ACL would apply, so every client could read, write and delete everything",
            Mode::Report => "every client could read, write and delete everything, and what the ACLs do not allow would be logged",
            Mode::On => "whatever the ACLs do not allow would be refused",
        };
        note!("with the mode {word}, {effect}");
    } else if let Ok(before) = before {
        crate::outcome::say_change(&before.mode, &word);
    }
    print_mode(&mut session.out, &word)
}

fn print_mode(out: &mut Out, mode: &str) -> Result<(), Failure> {
    out.value_or_line(&serde_json::json!({ "mode": mode }), mode)
}
