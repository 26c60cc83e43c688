//! What health says of denials that do not apply as they are written. Pure.
//!
//! They are only notes: a change of every node's file passes through that state, and waits for health at each step.

use coreline_text::figures::{count, list};

use super::judge::conditions;
use super::{Facts, Finding, Symptom};

pub(super) fn notes(facts: &Facts) -> impl Iterator<Item = Finding> {
    let futile = conditions(facts).map(|(_, own)| own.futile_denials).max().filter(|most| *most > 0).map(|most| {
        let next = "`coreline acl list` says why; add the ACL that was meant, and remove the other";
        Symptom::FutileDenial.finding(format!("nothing is denied by {}", count(most, "DENY ACL")), next)
    });
    let blind = Vec::from_iter(conditions(facts).filter(|(_, own)| own.ignores_groups).map(|(id, _)| id));
    let blind = (!blind.is_empty()).then(|| {
        let what = format!("on node {}, every DENY for a group applies to all OAuth logins, whose groups are not read", list(&blind));
        Symptom::FutileDenial.finding(what, "set sasl.oauthbearer.groups.claim.name there, or remove those ACLs")
    });
    futile.into_iter().chain(blind)
}
