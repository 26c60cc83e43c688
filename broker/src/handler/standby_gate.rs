//! The gate of a standby for what does not reach the controller, whose own part is `controller/src/standby_gate.rs`.
//!
//! Records pass neither: their partitions are closed. `tests/node/security/standby.rs` has the verdict on every API.

use coreline_controller::standby_gate;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::request::RequestContext;
use coreline_dataplane::shard::Shard;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::standby::follows_a_switch;

use crate::controller::ApiError;

/// Refuses a change of groups, logs or schemas, unless it is of the standby's commands.
pub(super) fn check(shard: &Shard, ctx: &RequestContext) -> Result<(), ApiError> {
    if standby_gate::is_shut(&shard.image(), shard.is_importer(ctx)) { Err(standby_gate::refusal()) } else { Ok(()) }
}

/// The same for a response without a message.
pub(super) fn refusal(shard: &Shard, ctx: &RequestContext) -> Option<ErrorCode> {
    check(shard, ctx).err().map(|error| error.code)
}

/// The same for a commit. Just after a switch, only NOT_COORDINATOR makes a consumer look for the live site. Later it would make a reader
/// of the standby lose its coordinator with each automatic commit, and with it its partitions.
pub(super) fn refusal_of_commit(shard: &Shard, ctx: &RequestContext, is_of_member: bool) -> Option<ErrorCode> {
    let code = refusal(shard, ctx)?;
    Some(match shard.image().has_just_become_standby(coreline_dataplane::time::now_ms()) {
        true if is_of_member => for_member(shard, ctx, ErrorCode::NotCoordinator),
        true => ErrorCode::NotCoordinator,
        false => code,
    })
}

/// Ends a connection from the site's time as the live one. A member that only looks for its coordinator asks for no metadata, and so
/// never hears that it should bootstrap again. After a lost connection every client asks.
pub(super) fn send_away(shard: &Shard, ctx: &RequestContext) -> Result<(), HandlerError> {
    let image = shard.image();
    let is_stray = ctx.connection.opened_ms < image.imports.standby.locked_ms && !shard.is_importer(ctx);
    if is_stray && image.has_just_become_standby(coreline_dataplane::time::now_ms()) {
        return Err(HandlerError::close("this cluster has become a standby"));
    }
    Ok(())
}

/// Whether the leader epoch that this client names says nothing, because Metadata hides the right one. See `Closed::takes_any_epoch`.
pub(super) fn takes_any_epoch(shard: &Shard, ctx: &RequestContext) -> bool {
    let image = shard.image();
    image.standby().is_some() && !shard.is_importer(ctx) && !image.has_just_become_standby(coreline_dataplane::time::now_ms())
}

/// The error for the heartbeat of a member. Just after a switch all get NOT_COORDINATOR, and go on fetching. A client that is not known to
/// move then has to give up its partitions, or it would read what its group reads on the live site.
pub(super) fn for_member(shard: &Shard, ctx: &RequestContext, error: ErrorCode) -> ErrorCode {
    let moves =
        || ctx.connection.client_software.borrow().as_ref().and_then(|(name, version)| follows_a_switch(&format!("{name} {version}")));
    let is_sent_away = error == ErrorCode::NotCoordinator && shard.image().has_just_become_standby(coreline_dataplane::time::now_ms());
    if is_sent_away && moves() != Some(true) { ErrorCode::UnknownMemberId } else { error }
}
