//! Makes a standby's ACLs, quotas, group settings and users those of its source. No record is copied while it protects less.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::{ClientError, Cluster};
use coreline_reports::rights;
use coreline_text::visible::harmless;
use coreline_wire::acl::Permission;
use coreline_wire::message::import::{self, Control};
use coreline_wire::message::standby::{Keys, Login, Request};
use coreline_wire::record::crc32c::crc32c;

use super::following::{Following, Seen};
use super::{Options, site};
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::migrate::rule_sync::Wave;
use crate::planted::Fault;
use crate::rules::changes::{self, Entries, RuleChange};
use crate::rules::protection::Guard;
use crate::rules::wave::Kind;
use crate::{AT_ONCE, checks, rules};

/// The digests of the rules and of the nodes' settings, on both sites.
type Digests = [(u64, u64); 2];

/// What a command remembers of the rules.
pub(super) struct Rules {
    /// The user as whom the command is logged in to the standby. It keeps its password and its rights there, or the copy would end.
    spared: String,
    /// The credentials of the source and of the standby.
    credentials: [Vec<(Login, Keys)>; 2],
    /// The source's rules at the last read, and whether the command's rights were checked under them.
    last: (Entries, bool),
    rules: Seen<Digests>,
    users: Seen<Digests>,
    /// When the source had the rules that are here, and the users. And when it last showed this command all that it has.
    equal_ms: [i64; 3],
}

/// What makes the target's rules those of the source.
pub(super) struct Differences {
    pub(super) due: Vec<RuleChange>,
    wanted: Entries,
    warnings: Vec<String>,
}

impl Rules {
    pub(super) fn new(clusters: &mut Clusters) -> Outcome<Rules> {
        let (credentials, last, rules, users, equal_ms) = Default::default();
        Ok(Rules { spared: rights::caller(&mut clusters.target)?.user, credentials, last, rules, users, equal_ms })
    }

    pub(super) fn distrust(&mut self) {
        [&mut self.rules, &mut self.users].into_iter().for_each(Seen::distrust);
    }
}

pub(super) fn differences(args: &Options, clusters: &mut Clusters, spared: &str) -> Outcome<Differences> {
    let (mut unlisted, mut warnings) = (Vec::new(), Vec::new());
    let wave = Wave { args: &args.copy, had_imports: true, is_opening: false };
    let wanted = wave.source_rules(&mut clusters.source, &mut unlisted, &mut warnings)?;
    let present = rules::read(&mut clusters.target).on_target()?;
    if wanted.acls.is_none() || present.acls.is_none() {
        unlisted.push(Kind::Acl);
    }
    let (wanted, present, spared) = (changes::entries(&wanted), changes::entries(&present), format!("User:{spared}"));
    let all = BTreeSet::from_iter(wanted.keys().chain(present.keys()));
    let change =
        |rule: &changes::Rule| RuleChange { rule: rule.clone(), before: present.get(rule).cloned(), after: wanted.get(rule).cloned() };
    let mut due = Vec::from_iter(all.into_iter().filter(|rule| !unlisted.contains(&Kind::of(rule))).map(change));
    due.retain(|change| {
        let is_own_right = change.rule.acl().is_some_and(|acl| *acl.principal == spared && acl.permission == Permission::Allow);
        change.before != change.after && !(is_own_right && change.after.is_none())
    });
    Ok(Differences { due, wanted, warnings })
}

impl Following<'_> {
    fn rule_digests(&self) -> Option<Digests> {
        self.digests().map(|both| both.map(|digest| (digest.rules, digest.defaults)))
    }

    /// Notes that one part is as the source had it at this time.
    fn is_equal(&mut self, part: usize, at_ms: i64) {
        self.rules.equal_ms[part] = at_ms;
        self.state.rules_ms = self.state.rules_ms.max(self.rules.equal_ms.into_iter().min());
    }

    pub(super) fn mirror_rules(&mut self) -> Outcome<()> {
        let (digests, at_ms) = (self.rule_digests(), self.survey.at_ms);
        if self.rules.rules.is_due(&digests) && !(Fault::RulesCopiedOnce.is_planted() && self.rules.equal_ms[0] > 0) {
            let outcome = self.copy_rules();
            self.copy.copier.board().is_paused = outcome.is_err();
            outcome?;
            self.rules.rules.note(digests);
        } else if digests.is_none() {
            return Ok(());
        }
        self.is_equal(0, at_ms);
        Ok(())
    }

    fn copy_rules(&mut self) -> Outcome<()> {
        let is_enforced = Guard::read(&mut self.copy.clusters.source).on_source()?.protection.is_enforced;
        let (is_to_enforce, mut denial) = (self.prepare_mode(is_enforced)?, None);
        let Differences { due, wanted, warnings } = differences(self.args, &mut self.copy.clusters, &self.rules.spared)?;
        warnings.into_iter().for_each(|warning| self.copy.say_once(format!("warning: {warning}")));
        if wanted != self.rules.last.0 || is_enforced != self.copy.mirror.has_rights {
            (self.rules.last, self.copy.mirror.has_rights) = ((wanted, false), is_enforced);
        }
        if !due.is_empty() {
            self.confirm()?;
            let refused = rules::apply(&mut self.copy.clusters.target, &due, false).on_target()?;
            self.copy.meter.end();
            let done = due.iter().filter(|change| !refused.contains_key(&change.rule));
            done.for_each(|change| note!("as on the source: {}", harmless(&change.to_string())));
            let is_denial = |rule: &changes::Rule| rule.acl().is_some_and(|acl| acl.permission == Permission::Deny);
            denial = refused.iter().find(|(rule, _)| is_denial(rule)).map(|(_, what)| what.clone());
            let others = refused.into_iter().filter(|(rule, _)| !is_denial(rule));
            others.for_each(|(_, what)| self.copy.say_once(format!("not supported by the target: {what}")));
        }
        if is_to_enforce {
            self.enforce()?;
        }
        if let Some(what) = denial {
            return Err(Trouble::failed(format!("no record is copied, because the standby cannot take a denial: {what}")));
        }
        site::check_protected(self.args, &mut self.copy.clusters, |_| Ok(false))
    }

    /// Brokers leave out of their lists what a user may not see, so a new ACL can hide topics and groups from the copy.
    pub(super) fn check_rights(&mut self) -> Outcome<()> {
        if !self.rules.last.1 {
            checks::rights(&mut self.copy.clusters.source, "the source", checks::TO_READ, None)?;
            self.rules.last.1 = true;
        }
        self.is_equal(2, self.rules.equal_ms[0]);
        Ok(())
    }

    pub(super) fn mirror_users(&mut self) -> Outcome<()> {
        let (digests, at_ms) = (self.rule_digests(), self.survey.at_ms);
        if self.is_coreline && self.rules.users.is_due(&digests) {
            self.copy_users()?;
            self.rules.users.note(digests);
        } else if self.is_coreline && digests.is_none() {
            return Ok(());
        }
        self.is_equal(1, at_ms);
        Ok(())
    }

    fn copy_users(&mut self) -> Outcome<()> {
        let Rules { credentials: [theirs, ours], spared, .. } = &mut self.rules;
        refresh(&mut self.copy.clusters.source, theirs).on_source()?;
        refresh(&mut self.copy.clusters.target, ours).on_target()?;
        let mut due = credential_changes(theirs, ours, spared);
        let [there, here] = [theirs, ours].map(|all| Vec::from_iter(all.iter().filter(|((user, _), _)| user == spared)));
        let remark =
            format!("the password of '{spared}' is this site's own, because `follow` logs in with it; after a leak, change it here too");
        self.state.remarks.retain(|known| !known.starts_with("the password of "));
        self.state.remarks.extend((there != here && !here.is_empty()).then_some(remark));
        if due.is_empty() {
            return Ok(());
        }
        self.confirm()?;
        // A request changes one credential of a user. New ones come first, so that a user who changes the mechanism stays the same.
        due.sort_by_key(|((_, mechanism), keys)| (keys.is_none(), *mechanism));
        for some in due.chunk_by(|a, b| a.0.1 == b.0.1).flat_map(|alike| alike.chunks(AT_ONCE)) {
            self.copy.clusters.target.import_control(&Control::Standby(Request::SetCredentials(some.to_vec()))).on_target()?;
        }
        self.copy.meter.end();
        let users = Vec::from_iter(BTreeSet::from_iter(due.iter().map(|((user, _), _)| user)));
        note!("as on the source: the credentials of {}", harmless(&crate::some_of(&users)));
        Ok(())
    }
}

fn refresh(cluster: &mut Cluster, known: &mut Vec<(Login, Keys)>) -> Result<(), ClientError> {
    if let Some(all) = cluster.credentials(Some(crc32c(&import::encode(known))))? {
        *known = all;
    }
    Ok(())
}

/// What makes `present` like `wanted`, but for the user `spared`.
fn credential_changes(wanted: &[(Login, Keys)], present: &[(Login, Keys)], spared: &str) -> Vec<(Login, Option<Keys>)> {
    let [wanted, present] = [wanted, present].map(|all| BTreeMap::from_iter(all.iter().map(|(login, keys)| (login, keys))));
    let all = BTreeSet::from_iter(wanted.keys().chain(present.keys()).copied());
    // A client that is known by its certificate or not at all has no password to lose.
    let is_spared = |login: &Login| login.0 == spared && present.keys().any(|(user, _)| user == spared);
    let differing = all.into_iter().filter(|login| wanted.get(login) != present.get(login) && !is_spared(login));
    differing.map(|login| (login.clone(), wanted.get(login).copied().cloned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_user_but_the_commands_own_gets_the_credentials_of_the_source() {
        let one = |user: &str, iterations| {
            ((user.to_owned(), 1), Keys { salt: Vec::new(), iterations, stored_key: Vec::new(), server_key: Vec::new() })
        };
        let wanted = [one("admin", 1), one("changed", 1), one("new", 1), one("same", 1)];
        let present = [one("admin", 2), one("changed", 2), one("removed", 1), one("same", 1)];
        let changes = credential_changes(&wanted, &present, "admin");
        let changes = Vec::from_iter(changes.iter().map(|((user, _), keys)| (user.as_str(), keys.is_some())));
        assert_eq!(changes, [("changed", true), ("new", true), ("removed", false)]);
        assert_eq!(credential_changes(&wanted, &[], "admin").len(), 4);
    }
}
