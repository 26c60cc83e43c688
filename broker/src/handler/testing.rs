//! What the unit tests of handlers share.

use coreline_dataplane::security::gate::Gate;
use coreline_metadata::access;

/// A gate with authorization off.
pub(super) fn open_gate(listener: &str) -> Gate<'_> {
    static NOBODY: access::Principal = access::Principal::ANONYMOUS;
    Gate::of(Default::default(), &NOBODY, [127, 0, 0, 1].into(), listener, coreline_wire::api::ApiKey::Metadata.code())
}
