//! What a cluster has that its source lacks, and would lose as a standby. Topics are not counted here.

use std::collections::BTreeSet;

use coreline_client::{ClientError, Cluster};
use coreline_reports::rights;
use coreline_text::figures::count;

use super::{Options, rules, site};
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome};
use crate::migrate::registry;
use crate::rules::changes::Rule;
use crate::some_of;

/// A phrase for each kind, such as `2 users ('a', 'b')`.
pub(super) fn find(args: &Options, clusters: &mut Clusters) -> Outcome<Vec<String>> {
    let spared = rights::caller(&mut clusters.target)?.user;
    let [mut users, mut acls, mut quotas, mut settings, mut subjects] = [const { BTreeSet::<String>::new() }; 5];
    for change in rules::differences(args, clusters, &spared)?.due.into_iter().filter(|change| change.after.is_none()) {
        match change.rule {
            Rule::Acl(acl) => acls.insert(acl.to_string()),
            Rule::GroupSetting { group, .. } => settings.insert(group),
            quota => quotas.insert(quota.to_string()),
        };
    }
    if site::is_capable(&mut clusters.source).on_source()? {
        let names = |cluster: &mut Cluster| {
            Ok::<_, ClientError>(BTreeSet::from_iter(cluster.credentials(None)?.into_iter().flatten().map(|(login, _)| login.0)))
        };
        let theirs = names(&mut clusters.source).on_source()?;
        users.extend(names(&mut clusters.target).on_target()?.into_iter().filter(|user| *user != spared && !theirs.contains(user)));
    }
    subjects.extend(registry::surplus_subjects(&args.copy, clusters)?);
    let kinds = [(users, "user"), (acls, "ACL"), (quotas, "quota"), (settings, "configured group"), (subjects, "schema subject")];
    let phrase = |(names, noun): (BTreeSet<String>, &str)| format!("{} ({})", count(names.len(), noun), some_of(&Vec::from_iter(names)));
    Ok(kinds.into_iter().filter(|(names, _)| !names.is_empty()).map(phrase).collect())
}
