//! Reads and writes what a cluster has beside topics and offsets: ACLs, quotas and the settings of groups.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ErrorCode;
use coreline_wire::acl::{Acl, Permission};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{AlterClientQuotasRequest, ApiKey, DescribeClientQuotasRequest, DescribeConfigsRequest};
use serde::{Deserialize, Serialize};

use super::settings::{Values, changes, refusal};
use super::{AT_ONCE, Mode};
use crate::acl::rights;
use crate::client::{ClientError, Cluster, To, text};
use crate::config::rows::{self, Resource};

/// Kafka's codes of a group as a resource with settings, and as the source of a value.
const GROUP_RESOURCE: i8 = 32;
const GROUP_SOURCE: i8 = 8;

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

fn quotas(cluster: &mut Cluster) -> Result<Vec<Quota>, ClientError> {
    let mut quotas = Vec::new();
    let entries = cluster.retry(|cluster| {
        let answer = cluster.call(&To::Any, |_| DescribeClientQuotasRequest::default())?;
        ClientError::check(answer.error_code, answer.error_message.as_deref(), || "client quotas".into()).map(|()| answer.entries)
    })?;
    for entry in entries.unwrap_or_default() {
        let parts = entry.entity.iter().map(|part| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned)));
        quotas.extend(entry.values.iter().map(|one| Quota {
            entity: parts.clone().collect(),
            name: one.key.to_string(),
            value: one.value,
        }));
    }
    quotas.sort_by(|a, b| (&a.entity, &a.name).cmp(&(&b.entity, &b.name)));
    Ok(quotas)
}

fn group_settings(cluster: &mut Cluster) -> Result<BTreeMap<String, Values>, ClientError> {
    let apis = cluster.about(&To::Any)?.api_keys;
    let has = |key: ApiKey, version| apis.iter().any(|api| api.api_key == key as i16 && api.max_version >= version);
    // Groups have settings since Kafka 4.0, which cannot list those that have any.
    let names = match (has(ApiKey::ListConfigResources, 1), has(ApiKey::ConsumerGroupHeartbeat, 1)) {
        (true, _) => rows::names(cluster, GROUP_RESOURCE)?,
        (false, true) => cluster.list_groups()?.into_iter().map(|listed| listed.group).filter(|name| !name.is_empty()).collect(),
        (false, false) => Vec::new(),
    };
    let mut all = BTreeMap::new();
    for some in names.chunks(AT_ONCE) {
        let resource = DescribeConfigsResource::default().with_resource_type(GROUP_RESOURCE).with_configuration_keys(None);
        let resources = some.iter().map(|name| resource.clone().with_resource_name(text(name))).collect();
        for found in cluster.call(&To::Any, |_| DescribeConfigsRequest::default().with_resources(resources))?.results {
            let name = found.resource_name.to_string();
            ClientError::check(found.error_code, found.error_message.as_deref(), || format!("settings of group '{name}'"))?;
            let own = found.configs.into_iter().filter(|one| one.config_source == GROUP_SOURCE);
            let values: Values = own.filter_map(|one| Some((one.name.to_string(), one.value?.to_string()))).collect();
            all.extend((!values.is_empty()).then_some((name, values)));
        }
    }
    Ok(all)
}

/// Gives the cluster these rules, or with `dry_run` only asks it. Returns a sentence for each that it does not support.
/// ACLs come last, because they may take rights from the caller; they are left alone if `wanted` has `None`.
pub(crate) fn write(cluster: &mut Cluster, wanted: &Rules, mode: Mode, dry_run: bool) -> Result<Vec<String>, ClientError> {
    let present = read(cluster)?;
    change(cluster, present, wanted, mode, dry_run)
}

/// The same, as if the cluster had only the `present` rules.
pub(crate) fn change(cluster: &mut Cluster, present: Rules, wanted: &Rules, mode: Mode, dry_run: bool) -> Result<Vec<String>, ClientError> {
    let mut unsupported = Vec::new();
    let [has, wants] = [&present, wanted].map(|rules| BTreeMap::from_iter(rules.quotas.iter().map(|q| ((&q.entity, &q.name), q.value))));
    let set = wanted.quotas.iter().filter(|quota| has.get(&(&quota.entity, &quota.name)) != Some(&quota.value));
    let unset = present.quotas.iter().filter(|quota| mode == Mode::Mirror && !wants.contains_key(&(&quota.entity, &quota.name)));
    for (quota, remove) in set.map(|quota| (quota, false)).chain(unset.map(|quota| (quota, true))) {
        let refused = refusal(alter_quota(cluster, quota, remove, dry_run))?;
        let entity = Vec::from_iter(quota.entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("(default)"))));
        unsupported.extend(refused.map(|why| format!("the quota {} of {} ({why})", quota.name, entity.join(","))));
    }
    for group in present.group_settings.keys().chain(wanted.group_settings.keys()).collect::<BTreeSet<_>>() {
        let [has, wants] = [&present, wanted].map(|rules| rules.group_settings.get(group).cloned().unwrap_or_default());
        let (resource, mut changes) = (Resource::Group(group.clone()), changes(&has, &wants));
        changes.retain(|(_, value)| value.is_some() || mode == Mode::Mirror);
        if !changes.is_empty() && refusal(rows::alter(cluster, &resource, &changes, dry_run))?.is_some() {
            for change in changes.chunks(1) {
                let refused = refusal(rows::alter(cluster, &resource, change, dry_run))?;
                unsupported.extend(refused.map(|why| format!("the setting {} of {resource} ({why})", change[0].0)));
            }
        }
    }
    match (&present.acls, &wanted.acls) {
        (None, Some(wants)) if !wants.is_empty() => unsupported.push(format!("{} ACLs (authorization is off)", wants.len())),
        (Some(has), Some(wants)) if !dry_run => {
            // In this order nobody has a right in between that neither set gives.
            let [mut new, mut old] = [wants.difference(has), has.difference(wants)].map(|acls| Vec::from_iter(acls.cloned()));
            new.sort_by_key(|acl| acl.permission == Permission::Allow);
            old.sort_by_key(|acl| acl.permission == Permission::Deny);
            rights::create(cluster, &new)?;
            rights::delete(cluster, if mode == Mode::Mirror { &old } else { &[] })?;
        }
        _ => {}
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
    cluster.ask(&To::Controller, make, |answer| {
        answer
            .entries
            .iter()
            .try_for_each(|one| ClientError::check(one.error_code, one.error_message.as_deref(), || "client quotas".into()))
    })
}
