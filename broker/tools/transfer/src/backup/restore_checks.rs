//! The checks of a restore that concern rules, users and groups, and the report of their outcome. A dry run makes the same.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::Cluster;
use coreline_client::metadata::Metadata;
use coreline_reports::failure::Failure;
use coreline_text::visible::{harmless, quoted};
use coreline_wire::acl::{Permission, ResourceType};
use coreline_wire::message::import::{ClosedTopic, Imports};
use serde::{Deserialize, Serialize};

use super::Summary;
use super::manifest::Manifest;
use super::restore::RestoreOptions;
use super::restore_groups::{self, LeftOut};
use crate::groups::queues;
use crate::planted::Fault;
use crate::rules::backup::{self, Named, Past, Scope};
use crate::rules::plan::RulePlan;
use crate::rules::protection::{self, Guard, Protection};
use crate::rules::{self, Rules};
use crate::{refusal, some_of};

/// The part of a backup that the arguments ask for.
pub(super) struct Chosen {
    /// As it will be in the cluster.
    pub(super) manifest: Manifest,
    /// For each of its topics the name in the backup.
    pub(super) originals: BTreeMap<String, String>,
    /// The backup's other topics.
    pub(super) others: BTreeSet<String>,
}

/// What a resumed restore has to know. It is the note of each closed topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// The cluster was in use when the restore began.
    pub(super) is_in_use: bool,
    /// The rules are written, so one that is missing now was removed.
    pub(super) has_rules: bool,
}

/// What a restore does beside copying records.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) rules: RulePlan,
    pub(super) groups_left_out: LeftOut,
    /// Versions of subjects.
    pub(super) schemas_added: usize,
    pub(super) progress: Progress,
}

/// What a restore has done, or would do.
#[derive(Debug, Serialize)]
pub struct Restored {
    /// The restored part of the backup.
    #[serde(flatten)]
    pub summary: Summary,
    /// A line for each, which begins with a bare verb.
    pub rules_added: Vec<String>,
    /// Each with its reason.
    pub rules_left_out: Vec<String>,
    /// Why each group gets no offsets.
    pub groups_left_out: BTreeMap<String, String>,
    /// Versions of subjects.
    pub schemas_added: usize,
}

/// The cluster before the restore.
pub(super) struct Survey {
    pub(super) metadata: Metadata,
    /// With the chosen topics that an earlier command has begun.
    pub(super) imports: Imports,
    /// The topics that are open to clients.
    pub(super) open: BTreeSet<String>,
}

impl Survey {
    /// Whether it has the id of the backup's cluster.
    pub(super) fn is_origin_of(&self, manifest: &Manifest) -> bool {
        self.metadata.cluster_id.as_ref() == Some(&manifest.cluster_id)
    }
}

impl Progress {
    pub(super) fn note(self) -> String {
        serde_json::to_string(&self).expect("it has only flags")
    }

    pub(super) fn of(closed: &[ClosedTopic]) -> Progress {
        let notes = Vec::from_iter(closed.iter().filter_map(|topic| serde_json::from_str::<Progress>(&topic.state.note).ok()));
        Progress { is_in_use: notes.iter().any(|note| note.is_in_use), has_rules: notes.iter().any(|note| note.has_rules) }
    }
}

impl Plan {
    /// Changes nothing. `has_imported` says that another import or a shrink has come before this restore.
    pub(super) fn make(
        args: &RestoreOptions,
        cluster: &mut Cluster,
        chosen: &Chosen,
        survey: &Survey,
        has_imported: bool,
    ) -> Result<Plan, Failure> {
        let manifest = &chosen.manifest;
        let present = rules::read(cluster)?;
        let past = Past {
            has_open_topics: !survey.open.is_empty(),
            has_same_id: survey.is_origin_of(manifest),
            has_producers: survey.imports.first_producer_id.is_some(),
            had_producers: manifest.producer_ids > 0,
            has_imported,
        };
        let mut progress = Progress::of(&survey.imports.topics);
        progress.is_in_use |= past.is_in_use();
        let wanted = Rules { acls: manifest.rules.acls.clone().filter(|_| !args.common.no_acls), ..manifest.rules.clone() };
        let rules = backup::plan(&present, &wanted, &scope(args, chosen, survey, progress));
        let mut plan = Plan { rules, groups_left_out: LeftOut::new(), schemas_added: 0, progress };
        if let Some(why) = plan.obstacle(args, cluster, chosen, survey, &present)? {
            return Err(refusal(why));
        }
        let refused = rules::apply(cluster, &plan.rules.changes, true)?;
        plan.rules.give_up(refused);
        if !args.only_rules {
            plan.groups_left_out = restore_groups::check(cluster, &manifest.groups, chosen.is_renamed())?.map_err(refusal)?;
            let mut written = manifest.groups.clone();
            written.retain(|name, _| !plan.groups_left_out.contains_key(name));
            queues::warnings(&written).iter().for_each(|warning| note!("warning: {}", harmless(warning)));
            plan.warn_of_denials(chosen, &wanted, &present);
        }
        plan.name_missing_users(cluster, manifest)?;
        Ok(plan)
    }

    /// Why the topics must not be opened in a cluster that has the `present` rules.
    pub(super) fn obstacle(
        &self,
        args: &RestoreOptions,
        cluster: &mut Cluster,
        chosen: &Chosen,
        survey: &Survey,
        present: &Rules,
    ) -> Result<Option<String>, Failure> {
        if present.acls.is_none() && self.rules.new_acls().next().is_some() {
            return Ok(Some("the backup has ACLs, and authorization is off here; see `coreline acl mode`, or add --no-acls".into()));
        }
        if let Some(why) = rules::acl_obstacle(cluster, present, &self.rules.changes) {
            return Ok(Some(format!("this cluster cannot take the ACLs: {why}; add --no-acls")));
        }
        if args.common.no_acls || args.only_rules {
            return Ok(None);
        }
        let manifest = &chosen.manifest;
        let now = Protection::of(cluster, present)?;
        let own = (survey.is_origin_of(manifest) && present.acls.is_some()).then_some(now);
        let was = manifest.protection.unwrap_or_else(|| Protection::assumed(manifest.rules.acls.as_ref(), own));
        let original = Guard { protection: was, acls: manifest.rules.acls.iter().flatten().cloned().collect() };
        let target = Guard { protection: now, acls: present.acls.iter().flatten().chain(self.rules.new_acls()).cloned().collect() };
        let exposure = protection::exposure(&original, &target, &chosen.originals);
        let renamed = chosen.originals.iter().find(|(name, was)| name != was).filter(|_| exposure.is_none() && present.acls.is_some());
        let Some((name, was)) = renamed else { return Ok(exposure) };
        // What the backup allowed may have been revoked.
        let denials = original.acls.iter().filter(|acl| acl.permission == Permission::Deny).cloned().collect();
        Ok(rules::widening(cluster, (was, &denials), (name, &target.acls.iter().cloned().collect()))?)
    }

    pub(super) fn report(self, summary: Summary) -> Restored {
        Restored {
            summary,
            rules_added: self.rules.changes.iter().map(ToString::to_string).collect(),
            rules_left_out: backup::left_out(&self.rules),
            groups_left_out: self.groups_left_out,
            schemas_added: self.schemas_added,
        }
    }

    /// Without a rule that denies, a wider one that allows may reach the restored records.
    fn warn_of_denials(&self, chosen: &Chosen, wanted: &Rules, present: &Rules) {
        let after: BTreeSet<_> = present.acls.iter().flatten().chain(self.rules.new_acls()).collect();
        let denials = wanted.acls.iter().flatten().filter(|acl| acl.permission == Permission::Deny && acl.resource == ResourceType::Topic);
        for acl in denials {
            let is_kept = after.contains(acl);
            let bare = chosen.originals.iter().filter(|(name, was)| acl.covers(was) && !(is_kept && acl.covers(name)));
            let names = Vec::from_iter(bare.map(|(name, _)| name));
            if !names.is_empty() {
                note!("warning: the backup's ACL '{}' will not protect {}", harmless(&acl.to_string()), some_of(&names));
            }
        }
    }

    fn name_missing_users(&self, cluster: &mut Cluster, manifest: &Manifest) -> Result<(), Failure> {
        let present: BTreeSet<_> = coreline_reports::user::describe(cluster, None)?.into_iter().map(|user| user.name).collect();
        // A cluster in use lacks the users that its operator has deleted.
        let is_named = |user: &str| self.rules.new_acls().any(|acl| acl.principal.strip_prefix("User:") == Some(user));
        let missing = manifest.users.iter().filter(|user| !present.contains(*user) && (!self.progress.is_in_use || is_named(user)));
        let missing = Vec::from_iter(missing.map(|user| quoted(user)));
        if !missing.is_empty() {
            note!("a backup has no passwords; create these users with `coreline user create`: {}", missing.join(", "));
        }
        Ok(())
    }
}

impl Chosen {
    pub(super) fn is_renamed(&self) -> bool {
        self.originals.iter().any(|(name, was)| name != was)
    }
}

fn scope(args: &RestoreOptions, chosen: &Chosen, survey: &Survey, progress: Progress) -> Scope {
    let is_narrow = !args.common.selection.asked().is_empty();
    let refusal = if args.only_rules {
        None
    } else if progress.has_rules {
        Some("it may have been removed since this restore added its ACLs, quotas and group configs")
    } else if args.with_rules || Fault::RestoreAddsRules.is_planted() {
        None
    } else if progress.is_in_use && survey.open.is_empty() {
        Some("it may have been revoked: this cluster cannot be shown to be new")
    } else if progress.is_in_use {
        Some("the cluster is in use")
    } else {
        is_narrow.then_some("only some topics are restored")
    };
    let named = || Named { topics: chosen.originals.keys().cloned().collect(), groups: chosen.manifest.groups.keys().cloned().collect() };
    let spared = if args.only_rules { chosen.others.clone() } else { survey.open.clone() };
    Scope { refusal, only: is_narrow.then(named), spared }
}
