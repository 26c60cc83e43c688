//! Finds out whether a cutover would show everybody the topics that the source protects.

use std::collections::BTreeSet;

use coreline_wire::acl::{Acl, ResourceType};

use super::trouble::{OnSide, Outcome};
use super::{MigrateArgs, count};
use crate::acl::rights;
use crate::client::{ClientError, Cluster};
use crate::transfer::rules;
use crate::transfer::rules::changes::{Rule, RuleChange};

/// What a source that enforces ACLs protects.
pub(super) struct Guarded {
    /// The topics of the wave that not everybody can use there, as far as that is known.
    pub(super) topics: Vec<String>,
}

pub(super) fn enforces_rights(cluster: &mut Cluster) -> Result<bool, ClientError> {
    match rules::acls(cluster) {
        Ok(None) => return Ok(false),
        Err(error) if !rules::is_not_offered(&error) => return Err(error),
        // An authorizer that does not list its rules has some all the same.
        _ => {}
    }
    match cluster.retry(rights::Rules::settings) {
        // Only Coreline has a mode that enforces nothing, and it tells its settings.
        Err(error) if rules::is_withheld(&error) => Ok(true),
        settings => Ok(settings?.mode != "report"),
    }
}

/// `None` if the source enforces nothing.
pub(super) fn guarded(source: &mut Cluster, mut topics: Vec<String>) -> Result<Option<Guarded>, ClientError> {
    if !enforces_rights(source)? {
        return Ok(None);
    }
    if allows_everyone(source)? {
        let acls = topic_acls(source, &[])?;
        topics.retain(|topic| is_covered(topic, &acls));
    }
    Ok(Some(Guarded { topics }))
}

/// Says why a cutover must not open the topics. The target has yet to get the `pending` changes.
pub(super) fn exposure(
    args: &MigrateArgs,
    guarded: Option<&Guarded>,
    target: &mut Cluster,
    pending: &[RuleChange],
) -> Outcome<Option<String>> {
    let Some(guarded) = guarded.filter(|_| !args.without_acls) else { return Ok(None) };
    if !enforces_rights(target).on_target()? {
        let why = "the source enforces ACLs and the target does not; a cutover needs `coreline acl mode on`, or --without-acls";
        return Ok(Some(why.to_owned()));
    }
    if args.keep_rights || guarded.topics.is_empty() || !allows_everyone(target).on_target()? {
        return Ok(None);
    }
    let acls = topic_acls(target, pending).on_target()?;
    let open = Vec::from_iter(guarded.topics.iter().filter(|topic| !is_covered(topic, &acls)));
    Ok(open.first().map(|first| {
        format!(
            "everybody could use {} without an ACL, such as '{first}': allow.everyone.if.no.acl.found is true on the target, and the \
             source may not allow that; before the cutover, add ACLs or --keep-rights",
            count(open.len(), "topic")
        )
    }))
}

/// False also if the cluster does not tell, as Kafka does not.
fn allows_everyone(cluster: &mut Cluster) -> Result<bool, ClientError> {
    match cluster.retry(rights::Rules::settings) {
        Err(error) if rules::is_withheld(&error) => Ok(false),
        settings => Ok(settings?.defaults.allows_everyone()),
    }
}

/// A cluster's ACLs for topics, as they are after some changes.
fn topic_acls(cluster: &mut Cluster, changes: &[RuleChange]) -> Result<BTreeSet<Acl>, ClientError> {
    let mut acls = match rules::acls(cluster) {
        Err(error) if rules::is_not_offered(&error) => BTreeSet::new(),
        acls => acls?.unwrap_or_default(),
    };
    for change in changes {
        match &change.rule {
            Rule::Acl(acl) if change.after.is_some() => _ = acls.insert(acl.clone()),
            Rule::Acl(acl) => _ = acls.remove(acl),
            _ => {}
        }
    }
    acls.retain(|acl| acl.resource == ResourceType::Topic);
    Ok(acls)
}

fn is_covered(topic: &str, acls: &BTreeSet<Acl>) -> bool {
    acls.iter().any(|acl| acl.covers(topic))
}
