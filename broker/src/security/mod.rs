//! Who a client is and what it may do, and the audit log of both.
//!
//! `rules` says which right each API needs, `authorizer` decides by the cluster's ACLs, and a handler asks both through its `gate`.

pub mod audit;
pub mod authorizer;
pub mod gate;
pub mod rules;
