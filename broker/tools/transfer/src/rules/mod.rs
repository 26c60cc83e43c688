//! Reads and writes what a cluster has beside topics and offsets: ACLs, quotas and the settings of groups.
//!
//! | file | owns |
//! |---|---|
//! | `changes` | rules in a form that can be compared, and a line for each change |
//! | `plan` | the changes that are made, and the differences that stay |
//! | `wave`, `marks` | the plan of a migration, and what it remembers from wave to wave |
//! | `backup` | the plan of a restore |
//! | `protection` | whether a copied topic would be open to more users than the original |

pub(crate) mod backup;
pub(crate) mod changes;
pub(crate) mod marks;
pub(crate) mod plan;
pub(crate) mod protection;
pub(crate) mod wave;

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::configs::{self as rows, Resource};
use coreline_client::{ClientError, Cluster, To, text};
use coreline_reports::rights;
use coreline_wire::ErrorCode;
use coreline_wire::acl::{Acl, Cover, GROUP_PREFIX, Permission, hosts_of};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, ApiKey, DescribeClientQuotasRequest};
use serde::{Deserialize, Serialize};

use self::changes::{Rule, RuleChange, new_acls};
use crate::settings::{Values, refusal};

/// Kafka's code of a group as a resource with settings.
const GROUP_RESOURCE: i8 = 32;

/// The controller's limits: ACLs of a cluster by default, and bytes of name, principal and host of one.
const ACLS_MAX: usize = 100_000;
const ACL_BYTES_MAX: usize = 1024;

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Rules {
    /// `None` if authorization is off.
    pub(crate) acls: Option<BTreeSet<Acl>>,
    pub(crate) quotas: Vec<Quota>,
    pub(crate) group_settings: BTreeMap<String, Values>,
}

/// One limit of one entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Quota {
    /// Names by type, such as `user`; `None` for the default.
    pub(crate) entity: BTreeMap<String, Option<String>>,
    pub(crate) name: String,
    pub(crate) value: f64,
}

pub(crate) fn read(cluster: &mut Cluster) -> Result<Rules, ClientError> {
    Ok(Rules { acls: acls(cluster)?, quotas: quotas(cluster)?, group_settings: cluster.retry(group_settings)? })
}

/// `None` if authorization is off.
pub(crate) fn acls(cluster: &mut Cluster) -> Result<Option<BTreeSet<Acl>>, ClientError> {
    match rights::describe(cluster) {
        Err(ClientError::Kafka { code: ErrorCode::SecurityDisabled, .. }) => Ok(None),
        acls => Ok(Some(acls?.iter().cloned().collect())),
    }
}

/// Whether a cluster does not offer a listing at all. Authorizers that keep their rules elsewhere, such as Ranger's, throw an exception.
pub(crate) fn is_not_offered(error: &ClientError) -> bool {
    let codes = [ErrorCode::UnknownServerError, ErrorCode::UnsupportedVersion];
    matches!(error, ClientError::Unsupported { .. }) || matches!(error, ClientError::Kafka { code, .. } if codes.contains(code))
}

/// The same, or it refuses the listing, as a managed service may do for every user.
pub(crate) fn is_withheld(error: &ClientError) -> bool {
    let codes = [ErrorCode::ClusterAuthorizationFailed, ErrorCode::PolicyViolation, ErrorCode::InvalidRequest];
    is_not_offered(error) || matches!(error, ClientError::Kafka { code, .. } if codes.contains(code))
}

pub(crate) fn quotas(cluster: &mut Cluster) -> Result<Vec<Quota>, ClientError> {
    let mut quotas = Vec::new();
    let entries = cluster.retry(|cluster| {
        let answer = cluster.call(&To::Any, |_| DescribeClientQuotasRequest::default())?;
        ClientError::check(answer.error_code, answer.error_message.as_deref(), || "client quotas".into()).map(|()| answer.entries)
    })?;
    for entry in entries.unwrap_or_default() {
        let parts = entry.entity.iter().map(|part| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned)));
        for one in &entry.values {
            quotas.push(Quota { entity: parts.clone().collect(), name: one.key.to_string(), value: one.value });
        }
    }
    quotas.sort_by(|a, b| (&a.entity, &a.name).cmp(&(&b.entity, &b.name)));
    Ok(quotas)
}

pub(crate) fn group_settings(cluster: &mut Cluster) -> Result<BTreeMap<String, Values>, ClientError> {
    // Groups have settings since Kafka 4.0, which cannot list those that have any.
    let names =
        match (cluster.offers(&To::Any, ApiKey::ListConfigResources, 1)?, cluster.offers(&To::Any, ApiKey::ConsumerGroupHeartbeat, 1)?) {
            (true, _) => rows::names(cluster, GROUP_RESOURCE)?,
            (false, true) => cluster.list_groups()?.into_iter().map(|listed| listed.group).filter(|name| !name.is_empty()).collect(),
            (false, false) => Vec::new(),
        };
    let mut all = BTreeMap::new();
    for (name, rows) in rows::of_all(cluster, Resource::Group, &names)? {
        let values: Values = rows.into_iter().filter(|row| row.source == "group").filter_map(|row| Some((row.name, row.value?))).collect();
        all.extend((!values.is_empty()).then_some((name, values)));
    }
    Ok(all)
}

/// Says so if ACLs are wanted on a cluster that cannot have any.
pub(crate) fn without_authorization(present: &Rules, wanted: &Rules) -> Option<String> {
    let acls = wanted.acls.as_ref().filter(|acls| present.acls.is_none() && !acls.is_empty())?;
    Some(format!("{} ACLs (authorization is off)", acls.len()))
}

/// Why a Coreline that has `present` would refuse the new ACLs. CreateAcls has no dry run.
pub(crate) fn acl_obstacle(target: &mut Cluster, present: &Rules, changes: &[RuleChange]) -> Option<String> {
    let most = new_acls(changes).next().map(|_| crate::capacity::limit(target, "cluster.max.acls"))?;
    acls_beyond(present, changes, most.unwrap_or(ACLS_MAX)).or_else(|| {
        // Left out, it would be missing when the groups come.
        let denial = new_denials(changes).find(|acl| acl.principal.starts_with(GROUP_PREFIX) && acl.flaw(true).is_none())?;
        let needs = "needs a listener with OAUTHBEARER and sasl.oauthbearer.groups.claim.name";
        let rules = rights::Rules::settings_or_defaults(target).ok().filter(|_| present.acls.is_some())?;
        rules.groups_note().map(|_| format!("the ACL '{denial}' {needs}"))
    })
}

fn new_denials(changes: &[RuleChange]) -> impl Iterator<Item = &Acl> {
    new_acls(changes).filter(|acl| acl.permission == Permission::Deny)
}

/// Says who would gain by the records of topic `old` getting the name `new`. `former` are further rules that the old name has had.
pub(crate) fn widening(
    cluster: &mut Cluster,
    (old, former): (&str, &BTreeSet<Acl>),
    (new, acls): (&str, &BTreeSet<Acl>),
) -> Result<Option<String>, ClientError> {
    let defaults = cluster.retry(rights::Rules::settings)?.defaults;
    let gain = Cover::of(old, acls.iter().chain(former)).widening(&Cover::of(new, acls), &defaults);
    Ok(gain.map(|gain| format!("ACLs do not follow the records to their new name: {gain}; change the ACLs or the name, or add --no-acls")))
}

fn acls_beyond(present: &Rules, changes: &[RuleChange], acls_max: usize) -> Option<String> {
    let mut count = present.acls.as_ref()?.len();
    // The new ones are added before the old ones go.
    for change in changes.iter().filter(|change| change.after.is_some()) {
        let Rule::Acl(acl) = &change.rule else { continue };
        if acl.name.len() + acl.principal.len() + acl.host.len() > ACL_BYTES_MAX {
            return Some(format!("name, principal and host of {} have more than {ACL_BYTES_MAX} bytes", change.rule));
        }
        if acl.host.contains('/') && hosts_of(&acl.host).is_none() {
            return Some(format!("the host of {} is no network", change.rule));
        }
        count += 1;
    }
    (count > acls_max).then(|| format!("it would have {count} ACLs, and can have {acls_max} (cluster.max.acls)"))
}

/// Makes these changes, or with `dry_run` only asks the cluster. Returns a sentence for each rule that it does not support.
pub(crate) fn apply(cluster: &mut Cluster, changes: &[RuleChange], dry_run: bool) -> Result<BTreeMap<Rule, String>, ClientError> {
    let mut unsupported = BTreeMap::new();
    let mut refuse = |rule: Rule, why: Option<String>| unsupported.extend(why.map(|why| (rule.clone(), format!("{rule} ({why})"))));
    let mut by_group = BTreeMap::<&String, Vec<rows::Change>>::new();
    let mut added = Vec::new();
    let mut removed = Vec::new();
    let settings = new_denials(changes).next().map(|_| cluster.retry(rights::Rules::settings_or_defaults)).transpose()?;
    for change in changes {
        match &change.rule {
            Rule::Acl(acl) if change.after.is_some() => {
                match settings.as_ref().filter(|_| acl.permission == Permission::Deny).and_then(|rules| rules.futility(cluster, acl)) {
                    None => added.push(acl.clone()),
                    why => refuse(change.rule.clone(), why),
                }
            }
            Rule::Acl(acl) => removed.push(acl.clone()),
            Rule::GroupSetting { group, name } => by_group.entry(group).or_default().push((name.clone(), change.after.clone())),
            Rule::Quota { entity, name } => {
                let value = change.after.as_deref().map_or(0.0, changes::quota_value);
                let quota = Quota { entity: entity.clone(), name: name.clone(), value };
                refuse(change.rule.clone(), refusal(alter_quota(cluster, &quota, change.after.is_none(), dry_run))?);
            }
        }
    }
    for (group, settings) in by_group {
        let resource = Resource::Group(group.clone());
        // Settings may depend on one another, so they are tried together first.
        if refusal(rows::alter(cluster, &resource, &settings, dry_run))?.is_some() {
            for setting in settings.chunks(1) {
                let rule = Rule::GroupSetting { group: group.clone(), name: setting[0].0.clone() };
                refuse(rule, refusal(rows::alter(cluster, &resource, setting, dry_run))?);
            }
        }
    }
    if !dry_run {
        // In this order nobody has a right in between that neither set gives.
        added.sort_by_key(|acl| acl.permission == Permission::Allow);
        removed.sort_by_key(|acl| acl.permission == Permission::Deny);
        rights::create(cluster, &added)?;
        rights::delete(cluster, &removed)?;
    }
    Ok(unsupported)
}

fn alter_quota(cluster: &mut Cluster, quota: &Quota, remove: bool, dry_run: bool) -> Result<(), ClientError> {
    let part = |(kind, name): (&String, &Option<String>)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.as_deref().map(text))
    };
    let change = OpData::default().with_key(text(&quota.name)).with_value(quota.value).with_remove(remove);
    let entry = EntryData::default().with_entity(quota.entity.iter().map(part).collect()).with_ops(vec![change]);
    let make = |_| AlterClientQuotasRequest::default().with_entries(vec![entry.clone()]).with_validate_only(dry_run);
    let check = |code, message: Option<&str>| ClientError::check(code, message, || "client quotas".into());
    cluster
        .ask(&To::Controller, make, |answer| answer.entries.iter().try_for_each(|one| check(one.error_code, one.error_message.as_deref())))
}

#[cfg(test)]
mod tests {
    use coreline_wire::acl::{Operation, ResourceType};

    use super::*;

    #[test]
    fn acls_beyond_the_limits_are_found_without_asking() {
        let reader = |topic: &str| Acl::allow("User:ann", Operation::Read, ResourceType::Topic, topic);
        let adding = |acl: Acl| RuleChange { rule: Rule::Acl(acl), before: None, after: Some(String::new()) };
        let almost_full = Rules { acls: Some((1..ACLS_MAX).map(|number| reader(&number.to_string())).collect()), ..Rules::default() };
        assert_eq!(acls_beyond(&almost_full, &[adding(reader("last"))], ACLS_MAX), None);
        assert_eq!(acls_beyond(&almost_full, &["last", "beyond"].map(reader).map(adding), ACLS_MAX + 1), None);
        for (new, cause) in [
            (vec![reader("last"), reader("beyond")], "100001 ACLs"),
            (vec![reader(&"x".repeat(ACL_BYTES_MAX))], "1024 bytes"),
            (vec![Acl { host: "10.0.0.0/99".into(), ..reader("t") }], "no network"),
        ] {
            assert!(acls_beyond(&almost_full, &Vec::from_iter(new.into_iter().map(adding)), ACLS_MAX).unwrap().contains(cause));
        }
    }
}
