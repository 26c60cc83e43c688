//! Refuses to bring a deleted topic back under a name whose ACLs allow more than those of its old one.

use coreline_dataplane::request::RequestContext;
use coreline_dataplane::shard::Shard;
use coreline_metadata::deleted::former_name;
use coreline_wire::acl::{CLUSTER_NAME, Cover, ResourceType};
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::deleted_topics::Request;
use coreline_wire::message::import::Refusal;

/// `None` also for a client that may not read the old name: it is refused for that, and learns nothing here.
pub(super) fn refusal(shard: &Shard, ctx: &RequestContext, request: &Request) -> Option<Refusal> {
    let Request::Undelete { id, name, .. } = request else { return None };
    let (gate, image) = (shard.gate(ctx), shard.image());
    let old = former_name(&image.deleted_topic(*id)?.name);
    if old == name || gate.is_off() || !gate.as_for(ApiKey::Fetch).quiet().topic(old) {
        return None;
    }
    let [before, after] = [old, name].map(|name| Cover::of(name, image.security.acls.iter()));
    let gain = before.widening(&after, &shard.authorizer.borrow().policy.defaults)?;
    // The ACLs are for those who may list them.
    let gain = if gate.sees(ResourceType::Cluster, CLUSTER_NAME) { gain } else { format!("those of {name} allow more") };
    let next = "change the ACLs or the name, or add --no-acls";
    Some(Refusal::new(ErrorCode::PolicyViolation, format!("ACLs do not follow the records to their new name: {gain}; {next}")))
}
