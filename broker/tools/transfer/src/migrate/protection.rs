//! Finds out whether a cutover would show everybody the topics that the source protects.

use coreline_client::{ClientError, Cluster};
use coreline_text::figures::count;

use super::Options;
use crate::copy::trouble::{OnSide, Outcome};
use crate::rules::changes::RuleChange;
use crate::rules::protection::Guard;

/// The topics of the wave that not everybody can use on the source, as far as that is known. `None` if it enforces nothing.
pub(crate) fn guarded(source: &mut Cluster, mut topics: Vec<String>) -> Result<Option<Vec<String>>, ClientError> {
    let source = Guard::read(source)?;
    topics.retain(|topic| !source.is_open(topic));
    Ok(source.protection.is_enforced.then_some(topics))
}

/// Says why a cutover must not open the topics. The target has yet to get the `pending` changes.
pub(crate) fn exposure(
    args: &Options,
    guarded: Option<Vec<String>>,
    target: &mut Cluster,
    pending: &[RuleChange],
) -> Outcome<Option<String>> {
    let Some(guarded) = guarded.filter(|_| !args.without_acls) else { return Ok(None) };
    let target = Guard::read(target).on_target()?.after(pending);
    if !target.protection.is_enforced {
        let why = "the source enforces ACLs and the target does not; a cutover needs `coreline acl mode on`, or --without-acls";
        return Ok(Some(why.to_owned()));
    }
    let open = Vec::from_iter(guarded.iter().filter(|topic| !args.keep_rights && target.is_open(topic)));
    Ok(open.first().map(|first| {
        format!(
            "everybody could use {} without an ACL, such as '{first}': allow.everyone.if.no.acl.found is true on the target, and the \
             source may not allow that; before the cutover, add ACLs or --keep-rights",
            count(open.len(), "topic")
        )
    }))
}
