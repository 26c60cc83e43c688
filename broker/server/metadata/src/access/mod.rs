//! Who may do what. It only decides: the broker says where a request comes from ([`Origin`]), and records refusals ([`Witness`]).

pub mod authorizer;
pub mod gate;
pub mod groups;
pub mod principal;
pub mod rules;

use std::net::IpAddr;

use coreline_wire::acl::{Operation, ResourceType, Verdict};

pub use principal::Principal;

/// The client that an event is about.
#[derive(Clone, Copy, Debug)]
pub struct Who<'a> {
    /// Who it is.
    pub principal: &'a Principal,
    /// Where it connects from.
    pub address: IpAddr,
    /// The listener that it came in by.
    pub listener: &'a str,
}

/// What the rules do not allow.
#[derive(Debug, Hash)]
pub struct Refusal<'a> {
    /// Key of the API that was called.
    pub api_key: i16,
    /// What the client wanted to do.
    pub operation: Operation,
    /// The type of the resource.
    pub resource: ResourceType,
    /// Its name.
    pub name: &'a str,
    /// False in the mode `report`.
    pub enforced: bool,
}

/// A request, as far as access depends on it.
pub trait Origin {
    /// Its sender.
    fn who(&self) -> Who<'_>;
    /// The key of its API.
    fn api_key(&self) -> i16;
    /// Its sender with the groups of its latest login, if that has any. These can change while a connection lasts.
    fn member(&self) -> Option<Principal> {
        None
    }
    /// Whether its client id is that of the commands which import. That alone gives no right.
    fn claims_to_import(&self) -> bool;
}

/// Is told of refusals.
pub trait Witness: Clone {
    /// The rules do not allow this.
    fn refused(who: Who<'_>, refusal: &Refusal<'_>, verdict: Verdict<'_>);
}

/// Records nothing.
#[derive(Clone, Debug)]
pub struct NoWitness;

impl Witness for NoWitness {
    fn refused(_: Who<'_>, _: &Refusal<'_>, _: Verdict<'_>) {}
}
