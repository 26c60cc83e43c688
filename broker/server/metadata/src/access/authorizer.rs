//! `Authorizer`: the mode, the ACLs of one metadata image and this node's settings, which together decide what a client may do.

use std::net::IpAddr;
use std::sync::Arc;

use coreline_wire::acl::{Acl, AclIndex, Asker, Defaults, Member, Operation, Reach, ResourceType, Verdict};
use coreline_wire::api::ApiKey;
use serde::{Deserialize, Serialize};

use super::{Origin, Principal, Who};
use crate::MetadataImage;
use crate::config::Config;
use crate::config::authorization::Mode;

/// What a node's own settings say about authorization.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// `super.users` and `allow.everyone.if.no.acl.found`.
    pub defaults: Defaults,
    /// The mode while the cluster has none stored.
    pub given: Option<Mode>,
    /// Whether clients of some listener can prove who they are.
    pub has_logins: bool,
    /// Whether some listener takes groups from OAuth tokens.
    pub reads_groups: bool,
}

impl Policy {
    /// The policy of a node with these settings.
    pub fn of(config: &Config) -> Policy {
        Policy {
            defaults: Defaults::new(&config.super_users, config.allow_everyone_if_no_acl_found),
            given: Mode::given(config),
            has_logins: config.has_logins(),
            reads_groups: config.reads_groups(),
        }
    }

    /// Why a rule is a denial that would deny nothing on this node.
    pub fn futility(&self, acl: &Acl, image: &MetadataImage) -> Option<String> {
        let has_user = acl.principal.strip_prefix("User:").is_some_and(|name| image.security.users.get(name).is_some());
        acl.futility(Reach { defaults: &self.defaults, reads_groups: self.reads_groups, has_user })
    }
}

/// See the module documentation.
#[derive(Clone, Debug, Default)]
pub struct Authorizer {
    /// The mode in force.
    pub mode: Mode,
    /// This node's settings.
    pub policy: Arc<Policy>,
    acls: Arc<AclIndex>,
    pub(super) is_of_standby: bool,
}

impl Authorizer {
    /// The authorizer for one image.
    pub fn new(policy: Arc<Policy>, image: &MetadataImage) -> Authorizer {
        let mode = Mode::stored(image).or(policy.given).unwrap_or_default();
        Authorizer { mode, policy, acls: Arc::clone(&image.security.acls), is_of_standby: image.standby().is_some() }
    }

    /// What the rules say, whatever the mode.
    pub fn decide(&self, principal: &Principal, address: IpAddr, operation: Operation, resource: ResourceType, name: &str) -> Verdict<'_> {
        if principal.is_operator() {
            return Verdict::SuperUser;
        }
        self.acls.decide_for(&self.policy.defaults, member(principal, address), operation, resource, name)
    }

    /// Whether it may be done in the mode in force. Nothing is logged.
    pub fn lets(&self, principal: &Principal, address: IpAddr, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.mode != Mode::On || self.decide(principal, address, operation, resource, name).allows()
    }

    /// Whether the rules allow the operation on any resource of the type.
    pub fn allows_any(&self, principal: &Principal, address: IpAddr, operation: Operation, resource: ResourceType) -> bool {
        principal.is_operator() || self.acls.allows_any_for(&self.policy.defaults, member(principal, address), operation, resource)
    }
}

fn member(principal: &Principal, address: IpAddr) -> Member<'_> {
    Member { asker: Asker { kind: Principal::KIND, name: principal.name(), address }, groups: principal.groups() }
}

/// The sender of a request, for work that is done for it on another shard or node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// Who it is.
    pub principal: Principal,
    /// Where it connects from.
    pub address: IpAddr,
    /// The listener that it came in by.
    pub listener: String,
    /// Key of the API that it has called. The controller gets that of ImportControl for all requests of the commands which import.
    pub api_key: i16,
}

impl Caller {
    /// The sender of this request.
    pub fn of(ctx: &impl Origin) -> Caller {
        let Who { principal, address, listener } = ctx.who();
        let principal = ctx.member().unwrap_or_else(|| principal.clone());
        Caller { principal, address, listener: listener.to_owned(), api_key: ctx.api_key() }
    }

    /// Whether it is one of the commands which import.
    pub fn is_importer(&self) -> bool {
        self.api_key == ApiKey::ImportControl.code()
    }
}

/// A member of a group, for the coordinator to find out which topics it may see. The default sees all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sight(pub(super) Option<Box<(Arc<Policy>, Principal, IpAddr)>>);

impl Sight {
    /// Tells of a topic's name whether the member may describe it, by the rules of this image.
    pub fn topics(&self, image: &MetadataImage) -> impl Fn(&str) -> bool {
        let member =
            self.0.as_deref().map(|(policy, principal, address)| (Authorizer::new(Arc::clone(policy), image), principal, *address));
        move |name| member.as_ref().is_none_or(|(rules, who, from)| rules.lets(who, *from, Operation::Describe, ResourceType::Topic, name))
    }
}
