//! Ends the delegation tokens that would escape a denial for a group. A token has no groups, so those of its login are noted beside it.

use std::collections::BTreeSet;

use coreline_metadata::MetadataImage;
use coreline_metadata::access::groups::{Groups, has_denial};
use coreline_metadata::config::authorization::{MODE_KEY, Mode};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::security::{self, Note, SecurityRecord};
use coreline_wire::acl::{Acl, AclIndex, GROUP_PREFIX, Permission};

use super::api::ControllerRequest;
use super::security::SecurityRequest;
use super::security_tokens::TokenChange;

/// The records that must come with those of a decision.
pub(super) fn follow(image: &MetadataImage, request: &ControllerRequest, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
    let changes = || records.iter().filter_map(|record| if let MetadataRecord::Security(change) = record { Some(change) } else { None });
    let switches_on = records.iter().any(
        |record| matches!(record, MetadataRecord::Config { key, value: Some(value), .. } if key == MODE_KEY && value == Mode::On.word()),
    );
    if changes().next().is_none() && !switches_on {
        return Vec::new();
    }
    let (mut more, mut removed, mut added) = (Vec::new(), BTreeSet::new(), Vec::new());
    for change in changes() {
        match change {
            SecurityRecord::Token(token) => more.extend(own_groups(request).map(|json| Note::TokenGroups.record(&token.id, Some(json)))),
            SecurityRecord::RemoveToken { id } => _ = removed.insert(id.as_str()),
            // In that mode nobody is refused yet.
            SecurityRecord::AddAcl(acl) if Mode::stored(image) != Some(Mode::Report) => added.push(acl),
            _ => {}
        }
    }
    let denies_group = |acl: &&Acl| acl.permission == Permission::Deny && acl.principal.starts_with(GROUP_PREFIX);
    let denials: AclIndex = image.security.acls.iter().take_while(|_| switches_on).chain(added).filter(denies_group).cloned().collect();
    for (id, json) in security::notes(image, Note::TokenGroups).into_iter().flatten() {
        // A controller of an earlier release leaves the note of a token that it removes.
        let is_gone = removed.contains(&**id) || image.security.tokens.get(&**id).is_none();
        let is_denied = || serde_json::from_str::<Groups>(json).ok().is_none_or(|groups| has_denial(&denials, groups.names()));
        let ends = !is_gone && !denials.is_empty() && is_denied();
        more.extend(ends.then(|| MetadataRecord::Security(SecurityRecord::RemoveToken { id: id.to_string() })));
        more.extend((is_gone || ends).then(|| Note::TokenGroups.record(id, None)));
    }
    more
}

/// The groups of a client that creates a token for itself, if it has any.
fn own_groups(request: &ControllerRequest) -> Option<String> {
    let ControllerRequest::OnBehalf { caller, request } = request else { return None };
    let ControllerRequest::Security(SecurityRequest::Token { change: TokenChange::Create { owner, .. }, .. }) = &**request else {
        return None;
    };
    let groups = caller.principal.groups();
    (owner == caller.principal.name() && !groups.is_empty()).then(|| serde_json::Value::from(groups).to_string())
}
