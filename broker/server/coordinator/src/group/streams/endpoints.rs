//! `EndpointTable`: the endpoints of a large streams group, encoded once for all its members.
//!
//! Every member needs the whole table, and every member's reconciliation changes it. So it is made anew at most once in an assignment
//! interval, and only from what is durable. A small group has no such table: each of its answers is up to date.

use bytes::Bytes;
use coreline_wire::message::flexible::Flexible;

use super::record::Streams;
use super::{StreamsGroup, describe};
use crate::group::Context;
use crate::group::pacing::SMALL_MEMBERS;
use crate::group::roster::Roster;

/// See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct EndpointTable {
    /// That of the group when the table was made.
    pub(super) revision: u32,
    /// In ticks.
    made_ms: i64,
    pub(super) encoded: Bytes,
}

impl StreamsGroup {
    /// Brings the table up to date if that is due. `durable` has no change of the present request.
    pub(super) fn refresh_endpoints(&mut self, ctx: &Context<'_>, durable: &Roster<Streams>, interval_ms: i32) {
        if durable.members.len() <= SMALL_MEMBERS || !durable.index.has_endpoints() {
            self.endpoints = None;
            return;
        }
        let is_good = |table: &EndpointTable| table.revision == self.revision || ctx.now.ticks_ms < table.made_ms + i64::from(interval_ms);
        if !self.endpoints.as_ref().is_some_and(is_good) {
            // All versions encode it alike.
            let encoded = describe::endpoints(durable, ctx.cluster).encoded(0).into();
            self.endpoints = Some(EndpointTable { revision: self.revision, made_ms: ctx.now.ticks_ms, encoded });
        }
    }
}
