//! `Gate`: what a handler asks about the resources of its request. It knows the client, its API's row of `rules.rs`, and the authorizer.
//!
//! With authorization off each question is one comparison. An answer allocates nothing, unless it is the first refusal of its kind in a
//! minute. Refusals go to the witness; questions that only shape an answer are [`Gate::quiet`].

use std::marker::PhantomData;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use coreline_wire::acl::{CLUSTER_NAME, Operation, ResourceType, Verdict, WILDCARD};
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;

use super::authorizer::{Authorizer, Caller, Sight};
use super::rules::{Row, row};
use super::{Origin, Principal, Refusal, Who, Witness};
use crate::config::authorization::Mode;

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Gate<'a, W> {
    authorizer: Rc<Authorizer>,
    who: Who<'a>,
    /// See [`Origin::member`].
    member: Option<Principal>,
    /// The API that was called, which need not be the one whose row applies.
    api_key: i16,
    row: Row,
    is_quiet: bool,
    /// The cluster is a standby, and the client says that it is one of its commands.
    claims_standby: bool,
    witness: PhantomData<W>,
}

/// The row of an API that is not served: nothing can be named.
const UNKNOWN: Row = Row { request: Some(Operation::All), named: &[], instead: None };

impl<'a, W: Witness> Gate<'a, W> {
    /// The gate of a request.
    pub fn new(authorizer: Rc<Authorizer>, ctx: &'a impl Origin) -> Gate<'a, W> {
        let Who { principal, address, listener } = ctx.who();
        let claims_standby = authorizer.is_of_standby && ctx.claims_to_import();
        Gate { member: ctx.member(), claims_standby, ..Gate::of(authorizer, principal, address, listener, ctx.api_key()) }
    }

    /// The gate of a request that was passed on.
    pub fn of_caller(authorizer: Authorizer, caller: &'a Caller) -> Gate<'a, W> {
        let claims_standby = authorizer.is_of_standby && caller.is_importer();
        Gate { claims_standby, ..Gate::of(Rc::new(authorizer), &caller.principal, caller.address, &caller.listener, caller.api_key) }
    }

    /// The gate of a client that calls this API.
    pub fn of(authorizer: Rc<Authorizer>, principal: &'a Principal, address: IpAddr, listener: &'a str, api_key: i16) -> Gate<'a, W> {
        let row = ApiKey::from_code(api_key).map_or(UNKNOWN, row);
        let who = Who { principal, address, listener };
        Gate { authorizer, who, member: None, api_key, row, is_quiet: false, claims_standby: false, witness: PhantomData }
    }

    /// The same with the row of another API, for a request that also does that one's work.
    pub fn as_for(&self, api: ApiKey) -> Gate<'a, W> {
        Gate { row: row(api), ..self.clone() }
    }

    /// The same, but refusals are not logged.
    pub fn quiet(&self) -> Gate<'a, W> {
        Gate { is_quiet: true, ..self.clone() }
    }

    /// The listener that the client came in by.
    pub fn listener(&self) -> &'a str {
        self.who.listener
    }

    /// The name of the client's user.
    pub fn user(&self) -> &'a str {
        self.who.principal.name()
    }

    /// The groups of the client's login, sorted.
    pub fn groups(&self) -> &[String] {
        self.principal().groups()
    }

    /// True if rules decide for this client: they are enforced, and it is no super user.
    pub fn is_ruled(&self) -> bool {
        self.is_on() && self.decide(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME) != Verdict::SuperUser
    }

    /// True if nothing is checked.
    pub fn is_off(&self) -> bool {
        self.authorizer.mode == Mode::Off
    }

    /// True if anything can be refused.
    pub fn is_on(&self) -> bool {
        self.authorizer.mode == Mode::On
    }

    /// True if both decide by the same metadata.
    pub fn is_same(&self, other: &Gate<'_, W>) -> bool {
        Rc::ptr_eq(&self.authorizer, &other.authorizer)
    }

    /// Whether the request as a whole may start.
    pub fn admits(&self) -> bool {
        self.is_off() || self.row.request.is_none_or(|operation| self.check(operation, ResourceType::Cluster, CLUSTER_NAME))
    }

    /// Whether the request may do its work on this resource.
    pub fn allows(&self, resource: ResourceType, name: &str) -> bool {
        self.is_off()
            || self.has_instead(resource)
            || self.row.operation(resource).is_some_and(|operation| self.check(operation, resource, name))
    }

    /// The same, with the error code of a refusal.
    pub fn refusal(&self, resource: ResourceType, name: &str) -> Option<ErrorCode> {
        (!self.allows(resource, name)).then(|| refusal_code(resource))
    }

    /// Whether a rule or `super.users` expressly allows the request on this resource. Neither the mode nor
    /// `allow.everyone.if.no.acl.found` stands in for that: it is asked before a client gets the means to log in as another user.
    ///
    /// Where no rule decides, All on the cluster does. Its holder could add the rule, and many tools cannot read rules on users or tokens.
    pub fn grants(&self, resource: ResourceType, name: &str) -> bool {
        let Some(operation) = self.row.operation(resource) else { return false };
        let verdict = self.decide(operation, resource, name);
        let is_granted = match verdict {
            Verdict::NoRule | Verdict::Unprotected => self.has_on_cluster(Operation::All) && self.is_administrator(),
            _ => verdict.allows(),
        };
        if !is_granted && !self.is_quiet {
            W::refused(self.who, &Refusal { api_key: self.api_key, operation, resource, name, enforced: true }, verdict);
        }
        is_granted
    }

    /// Whether a rule or `super.users` expressly lets the client change users and ACLs, whatever the mode. Nothing is logged.
    pub fn is_administrator(&self) -> bool {
        self.has_on_cluster(Operation::Alter)
    }

    /// True if clients log in, but their rights are not enforced.
    pub fn has_unchecked_logins(&self) -> bool {
        let has_logged_in = !self.who.principal.is_anonymous() && !self.who.principal.is_operator();
        !self.is_on() && (self.authorizer.policy.has_logins || has_logged_in)
    }

    /// True if the client has logged in as this user, and not by a delegation token.
    pub fn is_user(&self, name: &str) -> bool {
        self.who.principal.without_groups() == Principal::user(name)
    }

    /// [`Gate::allows`] for a topic.
    pub fn topic(&self, name: &str) -> bool {
        self.allows(ResourceType::Topic, name)
    }

    /// [`Gate::allows`] for a group.
    pub fn group(&self, name: &str) -> bool {
        self.allows(ResourceType::Group, name)
    }

    /// [`Gate::allows`] for the cluster.
    pub fn cluster(&self) -> bool {
        self.allows(ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the client may alter the cluster, for a request that otherwise needs less.
    pub fn alters_cluster(&self) -> bool {
        self.is_off() || self.check(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the request may do its work on at least one name of a type.
    pub fn allows_any(&self, resource: ResourceType) -> bool {
        let allowed = |operation| {
            self.authorizer.allows_any(self.principal(), self.who.address, operation, resource)
                || self.refuse(operation, resource, WILDCARD, Verdict::NoRule)
        };
        self.is_off() || self.has_instead(resource) || self.row.operation(resource).is_some_and(allowed)
    }

    /// The error for an existing topic that the request may not work on. If it is named by id and the client may not describe it, the
    /// error is that of an unknown id.
    pub fn topic_refusal(&self, name: &str, by_id: bool) -> Option<ErrorCode> {
        let hidden = || by_id && !self.sees(ResourceType::Topic, name);
        (!self.topic(name)).then(|| if hidden() { ErrorCode::UnknownTopicId } else { ErrorCode::TopicAuthorizationFailed })
    }

    /// Whether the client may know that a resource exists. Nothing is logged.
    pub fn sees(&self, resource: ResourceType, name: &str) -> bool {
        self.lets(Operation::Describe, resource, name)
    }

    /// Whether a rule expressly denies that. It then hides a name also where Kafka asks only for a right on the cluster.
    pub fn is_kept_from(&self, resource: ResourceType, name: &str) -> bool {
        self.is_on() && matches!(self.decide(Operation::Describe, resource, name), verdict @ Verdict::Rule(_) if !verdict.allows())
    }

    /// Kafka's "authorized operations": one bit for each operation that the client may do on a resource.
    pub fn operations(&self, resource: ResourceType, name: &str) -> i32 {
        let lets = |operation: &&Operation| self.lets(**operation, resource, name);
        resource.operations().iter().filter(lets).fold(0, |bits, operation| bits | 1 << operation.code())
    }

    /// The same for the cluster; as in Kafka, none for a client that may not describe it.
    pub fn cluster_operations(&self) -> i32 {
        if self.sees(ResourceType::Cluster, CLUSTER_NAME) { self.operations(ResourceType::Cluster, CLUSTER_NAME) } else { 0 }
    }

    /// The client, for the group coordinator.
    pub fn sight(&self) -> Sight {
        Sight(Some(Box::new((Arc::clone(&self.authorizer.policy), self.principal().clone(), self.who.address))))
    }

    fn principal(&self) -> &Principal {
        self.member.as_ref().unwrap_or(self.who.principal)
    }

    fn has_on_cluster(&self, operation: Operation) -> bool {
        let verdict = self.decide(operation, ResourceType::Cluster, CLUSTER_NAME);
        verdict.allows() && verdict != Verdict::Unprotected
    }

    fn has_instead(&self, resource: ResourceType) -> bool {
        let instead = self.row.instead.filter(|_| self.row.named.first().is_some_and(|(first, _)| *first == resource));
        instead.is_some_and(|operation| self.decide(operation, ResourceType::Cluster, CLUSTER_NAME).allows())
    }

    fn decide(&self, operation: Operation, resource: ResourceType, name: &str) -> Verdict<'_> {
        let decide = |operation, resource, name| self.authorizer.decide(self.principal(), self.who.address, operation, resource, name);
        match decide(operation, resource, name) {
            // A standby has the denials of its source, and nobody can remove them there. They must not prevent a takeover.
            denial @ Verdict::Rule(_)
                if self.claims_standby
                    && !denial.allows()
                    && matches!(resource, ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId)
                    && decide(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME).allows() =>
            {
                Verdict::SuperUser
            }
            verdict => verdict,
        }
    }

    fn lets(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        !self.is_on() || self.decide(operation, resource, name).allows()
    }

    fn check(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let verdict = self.decide(operation, resource, name);
        verdict.allows() || self.refuse(operation, resource, name, verdict)
    }

    /// Logs a refusal; true if the mode lets the request pass nevertheless.
    fn refuse(&self, operation: Operation, resource: ResourceType, name: &str, verdict: Verdict<'_>) -> bool {
        let enforced = self.is_on();
        if !self.is_quiet {
            W::refused(self.who, &Refusal { api_key: self.api_key, operation, resource, name, enforced }, verdict);
        }
        !enforced
    }
}

/// The error code for a refusal on a resource of this type.
fn refusal_code(resource: ResourceType) -> ErrorCode {
    match resource {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::DelegationToken | ResourceType::User => ErrorCode::DelegationTokenAuthorizationFailed,
    }
}
