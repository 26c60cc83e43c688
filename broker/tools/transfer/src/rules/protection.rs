//! `Protection`: whether a cluster enforces its ACLs, and which topics everybody can use there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use coreline_client::{ClientError, Cluster};
use coreline_reports::rights;
use coreline_wire::acl::{Acl, AclIndex, Asker, Defaults, Operation, ResourceType, Verdict};
use serde::{Deserialize, Serialize};

use super::changes::{Rule, RuleChange};
use crate::rules::{self, Rules};
use crate::some_of;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Protection {
    /// False in the modes `off` and `report`.
    pub(crate) is_enforced: bool,
    /// `allow.everyone.if.no.acl.found`.
    pub(crate) allows_everyone: bool,
}

/// A cluster as it was, or as it will be.
pub(crate) struct Guard {
    pub(crate) protection: Protection,
    pub(crate) acls: AclIndex,
}

impl Protection {
    /// Of a cluster that has these rules.
    pub(crate) fn of(cluster: &mut Cluster, rules: &Rules) -> Result<Protection, ClientError> {
        if rules.acls.is_none() { Ok(Protection::default()) } else { Protection::of_settings(cluster) }
    }

    fn of_settings(cluster: &mut Cluster) -> Result<Protection, ClientError> {
        let settings = cluster.retry(rights::Rules::settings)?;
        Ok(Protection { is_enforced: settings.mode != "report", allows_everyone: settings.defaults.allows_everyone() })
    }

    /// For the backup of an earlier release, which has only the ACLs. `own` is the same cluster today, if that is at hand.
    pub(crate) fn assumed(acls: Option<&BTreeSet<Acl>>, own: Option<Protection>) -> Protection {
        let has_acls = acls.is_some_and(|acls| !acls.is_empty());
        own.filter(|_| has_acls).unwrap_or(Protection { is_enforced: has_acls, allows_everyone: true })
    }
}

impl Guard {
    /// Reads a cluster, which may be another implementation that does not tell everything.
    pub(crate) fn read(cluster: &mut Cluster) -> Result<Guard, ClientError> {
        let acls = match rules::acls(cluster) {
            Ok(None) => return Ok(Guard { protection: Protection::default(), acls: AclIndex::default() }),
            // An authorizer that does not list its rules has some all the same.
            Err(error) if rules::is_not_offered(&error) => None,
            acls => acls?,
        };
        let protection = match Protection::of_settings(cluster) {
            // Only Coreline has a mode that enforces nothing, and it tells its settings.
            Err(error) if rules::is_withheld(&error) => Protection { is_enforced: true, allows_everyone: false },
            protection => protection?,
        };
        Ok(Guard { protection, acls: acls.into_iter().flatten().collect() })
    }

    /// The cluster once these changes are made.
    pub(crate) fn after(mut self, changes: &[RuleChange]) -> Guard {
        for change in changes {
            match &change.rule {
                Rule::Acl(acl) if change.after.is_some() => _ = self.acls.insert(acl),
                Rule::Acl(acl) => _ = self.acls.remove(acl),
                Rule::Quota { .. } | Rule::GroupSetting { .. } => {}
            }
        }
        self
    }

    /// Whether everybody can use the topic.
    pub(crate) fn is_open(&self, topic: &str) -> bool {
        !self.protection.is_enforced || self.protection.allows_everyone && is_uncovered(&self.acls, topic)
    }
}

/// Whether no ACL is about this topic.
pub(crate) fn is_uncovered(acls: &AclIndex, topic: &str) -> bool {
    let nobody = Asker { kind: "User", name: "", address: Ipv4Addr::UNSPECIFIED.into() };
    acls.decide(&Defaults::new("", true), nobody, Operation::Read, ResourceType::Topic, topic) == Verdict::Unprotected
}

/// Says why everybody could use a restored topic that was protected. `topics` has the original name for each restored one.
pub(crate) fn exposure(original: &Guard, target: &Guard, topics: &BTreeMap<String, String>) -> Option<String> {
    if topics.is_empty() || !original.protection.is_enforced {
        return None;
    }
    if !target.protection.is_enforced {
        return Some(
            "the backup is of a cluster that enforces ACLs, and this one does not; run `coreline acl mode on`, or add --no-acls".into(),
        );
    }
    let exposed = topics.iter().filter(|(name, was)| target.is_open(name) && !original.is_open(was));
    let names = Vec::from_iter(exposed.map(|(name, _)| name));
    let why = "no ACL would cover them, and allow.everyone.if.no.acl.found is true here; add ACLs first, or use --with-rules or --no-acls";
    (!names.is_empty()).then(|| format!("everybody could use these topics, which were protected: {}; {why}", some_of(&names)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard(is_enforced: bool, allows_everyone: bool, covered: &[&str]) -> Guard {
        let acls = covered.iter().map(|name| Acl::allow("User:ann", Operation::Read, ResourceType::Topic, name)).collect();
        Guard { protection: Protection { is_enforced, allows_everyone }, acls }
    }

    #[test]
    fn a_topic_that_was_protected_is_not_opened_to_everybody() {
        let topics = [("copy".to_owned(), "pay".to_owned())].into();
        for (case, original, target, is_refused) in [
            ("both enforce", guard(true, false, &[]), guard(true, false, &[]), false),
            ("the target only reports", guard(true, false, &["pay"]), guard(false, false, &["copy"]), true),
            ("the original only reported", guard(false, false, &["pay"]), guard(false, false, &[]), false),
            ("the target allows everyone", guard(true, false, &[]), guard(true, true, &[]), true),
            ("only the old name is covered", guard(true, true, &["pay"]), guard(true, true, &["pay"]), true),
            ("the new name is covered", guard(true, true, &["pay"]), guard(true, true, &["copy"]), false),
            ("it was open before", guard(true, true, &["other"]), guard(true, true, &[]), false),
        ] {
            assert_eq!(exposure(&original, &target, &topics).is_some(), is_refused, "{case}");
        }
    }
}
