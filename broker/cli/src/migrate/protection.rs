//! Finds out whether a cutover would show everybody the topics that the source protects.

use coreline_wire::acl::{Acl, ResourceType};

use super::trouble::{Outcome, Place};
use super::{MigrateArgs, count};
use crate::acl::rights;
use crate::client::{ClientError, Cluster};
use crate::transfer::rules;

/// What a source that enforces ACLs protects.
pub(super) struct Guarded {
    /// The topics of the wave that only its refusal of everybody without an ACL protects, as far as that is known.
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

/// `None` if the source enforces nothing. The other topics get their ACLs with the wave.
pub(super) fn guarded(source: &mut Cluster, mut topics: Vec<String>) -> Result<Option<Guarded>, ClientError> {
    if !enforces_rights(source)? {
        return Ok(None);
    }
    if allows_everyone(source)? {
        topics.clear();
    }
    keep_uncovered(source, &mut topics)?;
    Ok(Some(Guarded { topics }))
}

/// Says why a cutover must not open the topics.
pub(super) fn exposure(args: &MigrateArgs, guarded: Option<&Guarded>, target: &mut Cluster) -> Outcome<Option<String>> {
    let Some(guarded) = guarded.filter(|_| !args.without_acls) else { return Ok(None) };
    if !enforces_rights(target).on_target()? {
        let why = "the source enforces ACLs and the target does not; a cutover needs `coreline acl mode on`, or --without-acls";
        return Ok(Some(why.to_owned()));
    }
    if args.keep_rights || guarded.topics.is_empty() || !allows_everyone(target).on_target()? {
        return Ok(None);
    }
    let mut open = guarded.topics.clone();
    keep_uncovered(target, &mut open).on_target()?;
    Ok(open.first().map(|first| {
        format!(
            "everybody could use {} without an ACL, such as '{first}': allow.everyone.if.no.acl.found is true on the target, and the \
             source does not say that it is there; before the cutover, add ACLs or --keep-rights",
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

fn keep_uncovered(cluster: &mut Cluster, topics: &mut Vec<String>) -> Result<(), ClientError> {
    let mut acls = match rules::acls(cluster) {
        Err(error) if rules::is_not_offered(&error) => return Ok(()),
        acls => Vec::from_iter(acls?.into_iter().flatten()),
    };
    acls.retain(|acl| acl.resource == ResourceType::Topic);
    acls.dedup_by(|a: &mut Acl, b: &mut Acl| a.pattern == b.pattern && a.name == b.name);
    topics.retain(|topic| !acls.iter().any(|acl| acl.covers(topic)));
    Ok(())
}
