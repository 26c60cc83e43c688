//! Decides CreateAcls and DeleteAcls with Kafka's checks, and guards `authorization.mode`.

use std::collections::BTreeSet;

use coreline_metadata::access::Principal;
use coreline_metadata::config::authorization::{MODE_KEY, Mode};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::security::{self, Note, SecurityRecord};
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage};
use coreline_wire::acl::{Acl, AclFilter, AclIndex, CLUSTER_NAME, Permission, ResourceType, WILDCARD, admin_acls, hosts_of};
use coreline_wire::error_code::ErrorCode;

use super::api::{ApiError, ConfigAlteration};
use super::decision::{ControllerLimits, Decision, Env};

/// Most ACLs that one request adds or removes, as in Kafka. Further ones get POLICY_VIOLATION.
const ACLS_PER_REQUEST_MAX: usize = 10_000;
/// Most filters of one request, since each may visit all ACLs. Further ones get POLICY_VIOLATION.
const FILTERS_MAX: usize = 1_000;
/// Most bytes of name, principal and host of an ACL together. A longer one gets INVALID_REQUEST.
const ACL_BYTES_MAX: usize = 1024;

/// Returns one result per ACL. One that exists already is no error.
pub(super) fn create(known: &AclIndex, acls: &[Acl], most: usize) -> Decision<Vec<Result<(), ApiError>>> {
    let mut new = BTreeSet::new();
    let one = |acl| {
        check(acl).map_err(|message| ApiError::new(ErrorCode::InvalidRequest, message))?;
        match known.contains(acl) || new.contains(acl) {
            true => Ok(()),
            false if new.len() >= ACLS_PER_REQUEST_MAX => Err(too_many(format!("A request can create {ACLS_PER_REQUEST_MAX} ACLs."))),
            false if known.len() + new.len() >= most => Err(too_many(format!("A cluster can have {most} ACLs (cluster.max.acls)."))),
            false => Ok(_ = new.insert(acl)),
        }
    };
    let answer = acls.iter().map(one).collect();
    Decision { records: new.into_iter().cloned().map(SecurityRecord::AddAcl).map(MetadataRecord::Security).collect(), answer }
}

/// Returns for each filter the ACLs that it has removed.
pub(super) fn delete(known: &AclIndex, filters: &[AclFilter]) -> Decision<Vec<Result<Vec<Acl>, ApiError>>> {
    let mut room = ACLS_PER_REQUEST_MAX;
    let one = |(place, filter): (usize, &AclFilter)| {
        if !filter.is_known() {
            return Err(ApiError::new(ErrorCode::InvalidRequest, "The filter has an unknown code."));
        }
        if place >= FILTERS_MAX {
            return Err(too_many(format!("A request can have {FILTERS_MAX} filters.")));
        }
        let selected: Vec<&Acl> = known.select(filter).take(room + 1).collect();
        room = room.checked_sub(selected.len()).ok_or_else(|| too_many(format!("A request can remove {ACLS_PER_REQUEST_MAX} ACLs.")))?;
        Ok(selected.into_iter().cloned().collect())
    };
    let answer: Vec<Result<Vec<Acl>, ApiError>> = filters.iter().enumerate().map(one).collect();
    let gone: BTreeSet<&Acl> = answer.iter().flatten().flatten().collect();
    Decision { records: gone.into_iter().cloned().map(SecurityRecord::RemoveAcl).map(MetadataRecord::Security).collect(), answer }
}

/// The records that make a user an administrator, also beyond the limit of ACLs; none for the user `*`, whose rules would apply to all.
pub(crate) fn admin_records(image: &MetadataImage, user: &str, env: &Env<'_>) -> Vec<MetadataRecord> {
    if user == WILDCARD {
        return Vec::new();
    }
    create(&image.security.acls, &admin_acls(user, env.limits.policy.defaults.allows_everyone()), usize::MAX).records
}

/// Removes the rules that allow a deleted user something. With `allow.everyone.if.no.acl.found`, a resource that loses its last rule would
/// be open to all, so there the rule becomes a denial.
pub(super) fn removal_of_rights(known: &AclIndex, user: &str, limits: &ControllerLimits) -> Vec<SecurityRecord> {
    // The rules for these names are those of everybody, and of clients without a login.
    if user == WILDCARD || user == Principal::ANONYMOUS.name() {
        return Vec::new();
    }
    let principal = format!("{}:{user}", Principal::KIND);
    let (own, others): (Vec<&Acl>, Vec<&Acl>) =
        known.iter().partition(|acl| acl.principal == principal && acl.permission == Permission::Allow);
    let mut covered: BTreeSet<_> = others.into_iter().map(|acl| (acl.resource, acl.pattern, &acl.name)).collect();
    let mut records = Vec::new();
    for acl in own {
        records.push(SecurityRecord::RemoveAcl(acl.clone()));
        if limits.policy.defaults.allows_everyone() && covered.insert((acl.resource, acl.pattern, &acl.name)) {
            records.push(SecurityRecord::AddAcl(Acl { permission: Permission::Deny, ..acl.clone() }));
        }
    }
    records
}

/// The record that makes this node's mode that of the cluster, if it has none yet. A new cluster with logins starts with
/// authorization on. `off` is not stored, so that it lasts only as long as a file says so.
pub(super) fn first_mode(image: &MetadataImage, limits: &ControllerLimits) -> Option<MetadataRecord> {
    let is_new = image.cluster_id.is_empty();
    let mode = limits.policy.given.or((is_new && limits.policy.has_logins).then_some(Mode::On))?;
    (mode != Mode::Off && Mode::stored(image).is_none()).then(|| MetadataRecord::Config {
        kind: ConfigResourceKind::Broker,
        resource: String::new(),
        key: MODE_KEY.to_owned(),
        value: Some(mode.word().to_owned()),
    })
}

/// The note by which a node that runs alone later tells new logins from those that an earlier release has served without a mode.
pub(super) fn note_start(image: &MetadataImage, limits: &ControllerLimits) -> Option<MetadataRecord> {
    let needs_no_mode = !limits.policy.has_logins || limits.policy.given == Some(Mode::Off);
    (needs_no_mode && security::notes(image, Note::Start).is_none()).then(|| Note::Start.record("noted", Some("true".to_owned())))
}

/// The mode is the same on all nodes, and ends only by being set to `off`.
pub(super) fn check_mode(alteration: &ConfigAlteration) -> Result<(), ApiError> {
    match alteration.entries.iter().find(|(key, _)| key == MODE_KEY) {
        Some((_, value)) if alteration.resource != ConfigResource::broker_default() || value.is_none() => Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("{MODE_KEY} can only be set, and only for all brokers: use `coreline acl mode off|report|on`."),
        )),
        _ => Ok(()),
    }
}

fn check(acl: &Acl) -> Result<(), String> {
    if acl.resource == ResourceType::Cluster && acl.name != CLUSTER_NAME {
        Err(format!("An ACL names the cluster as {CLUSTER_NAME}"))
    } else if acl.name.is_empty() {
        Err("An ACL needs the name of its resource".to_owned())
    } else if acl.name.len() + acl.principal.len() + acl.host.len() > ACL_BYTES_MAX {
        Err(format!("Name, principal and host of an ACL may have {ACL_BYTES_MAX} bytes together"))
    } else if acl.host.contains('/') && hosts_of(&acl.host).is_none() {
        Err(format!("A network is written ADDRESS/BITS, such as 10.1.0.0/16, not `{}`", acl.host))
    } else if !acl.principal.contains(':') {
        Err(format!("A principal is written TYPE:NAME, such as User:alice, not `{}`", acl.principal))
    } else {
        Ok(())
    }
}

fn too_many(message: String) -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, message)
}

#[cfg(test)]
mod tests {
    use coreline_wire::acl::{ANY, MATCH, Operation, PatternType};

    use super::*;

    fn reader(name: &str) -> Acl {
        Acl::allow("User:a", Operation::Read, ResourceType::Topic, name)
    }

    fn codes<T>(results: &[Result<T, ApiError>]) -> Vec<i16> {
        results.iter().map(|result| result.as_ref().map_or_else(|error| error.code.code(), |_| 0)).collect()
    }

    #[test]
    fn an_invalid_rule_does_not_stop_the_others_and_each_is_written_once() {
        let invalid = [
            reader(""),
            reader(&"n".repeat(2000)),
            Acl { resource: ResourceType::Cluster, ..reader("c") },
            Acl { principal: "a".into(), ..reader("t") },
        ];
        let decision =
            create(&[reader("old")].into_iter().collect(), &[&invalid[..], &[reader("old"), reader("new"), reader("new")]].concat(), 2);
        assert_eq!(codes(&decision.answer), [42, 42, 42, 42, 0, 0, 0]);
        assert_eq!(codes(&create(&[reader("old")].into_iter().collect(), &[reader("a"), reader("b")], 2).answer), [0, 44]);
        assert_eq!(decision.records, [MetadataRecord::Security(SecurityRecord::AddAcl(reader("new")))]);
    }

    #[test]
    fn a_filter_removes_all_that_it_selects_or_nothing() {
        let any = AclFilter { resource: ANY, pattern: ANY, name: None, principal: None, host: None, operation: ANY, permission: ANY };
        let named = |pattern| AclFilter { pattern, name: Some("7".into()), ..any.clone() };
        let others = [reader("*"), Acl { pattern: PatternType::Prefixed, ..reader("7") }];
        let known = (0..ACLS_PER_REQUEST_MAX).map(|n| reader(&n.to_string())).chain(others).collect();
        let decision = delete(&known, &[any.clone(), named(0), named(PatternType::Literal.code()), named(ANY), named(MATCH)]);
        assert_eq!(codes(&decision.answer), [44, 42, 0, 0, 0]);
        assert_eq!(decision.answer.iter().flatten().map(Vec::len).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(decision.records.len(), 3);
    }
}
