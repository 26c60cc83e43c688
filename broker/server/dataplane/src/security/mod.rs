//! Who a client is and what it may do, and the audit log of both.
//!
//! `sasl` is the state of a login, and `logins` checks its messages with `scram`, `token`, `oauth` and `kerberos`.
//! `rules` says which right each API needs, `authorizer` decides by the cluster's ACLs, and a handler asks both through its `gate`.

pub mod audit;
pub mod credentials;
pub mod gate;
pub mod kerberos;
mod kerberos_rules;
pub mod logins;
pub mod oauth;
mod oauth_https;
mod oauth_jwt;
mod oauth_kept;
mod oauth_keys;
mod oauth_source;
#[cfg(test)]
mod oauth_tests;
mod planted;
pub mod sasl;
mod sasl_messages;
#[cfg(test)]
mod sasl_tests;
mod scram;
pub mod token;

pub use coreline_metadata::access::{authorizer, rules};
