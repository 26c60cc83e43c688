//! The users who can log in on the source, but not on the target. No API reveals a password, so none is copied.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::{ClientError, Cluster};
use coreline_wire::acl::Acl;

use super::Options;
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome};
use crate::{rules, some_of};

/// Those with a password on the source and those that these ACLs name, unless the target has a password for them.
pub(crate) fn missing<'a>(clusters: &mut Clusters, acls: impl Iterator<Item = &'a Acl>) -> Outcome<Vec<String>> {
    let mut wanted = mechanisms(&mut clusters.source).on_source()?;
    let named = acls.filter_map(|acl| acl.principal.strip_prefix("User:"));
    for name in named.filter(|name| !["*", "ANONYMOUS"].contains(name) && !name.contains('=')) {
        wanted.entry(name.to_owned()).or_default();
    }
    let present = mechanisms(&mut clusters.target).on_target()?;
    wanted.retain(|name, theirs| present.get(name).is_none_or(|ours| !theirs.is_empty() && ours.is_disjoint(theirs)));
    Ok(wanted.into_keys().collect())
}

/// Says so if a cutover would lock users out. One that only an ACL names may log in by Kerberos, OAuth or a certificate.
pub(crate) fn obstacle(args: &Options, clusters: &mut Clusters) -> Outcome<Option<String>> {
    let locked_out = if args.without_users { Vec::new() } else { missing(clusters, std::iter::empty())? };
    let next = "before the cutover, run `coreline user create` for each, or add --without-users";
    let why = || format!("the target lacks the passwords of {}, who could not log in there; {next}", some_of(&locked_out));
    Ok((!locked_out.is_empty()).then(why))
}

/// The SCRAM mechanisms of each user. Empty if the cluster does not tell.
fn mechanisms(cluster: &mut Cluster) -> Result<BTreeMap<String, BTreeSet<&'static str>>, ClientError> {
    match coreline_reports::user::describe(cluster, None) {
        Err(error) if rules::is_withheld(&error) => Ok(BTreeMap::new()),
        users => Ok(users?.into_iter().map(|user| (user.name, user.mechanisms.into_keys().collect())).collect()),
    }
}
