//! `Gate`: what a handler asks about the resources of its request, with its refusals in the audit log.

use coreline_metadata::access::{self, Refusal, Who, Witness};
use coreline_wire::acl::Verdict;

use super::audit;

/// See [`access::gate`].
pub type Gate<'a> = access::gate::Gate<'a, AuditLog>;

/// Writes refusals to the audit log.
#[derive(Clone, Debug)]
pub struct AuditLog;

impl Witness for AuditLog {
    fn refused(who: Who<'_>, refusal: &Refusal<'_>, verdict: Verdict<'_>) {
        audit::refused(who, refusal, verdict);
    }
}
