//! Who may commit and fetch the offsets of a streams group.

use std::collections::BTreeMap;

use coreline_wire::error_code::ErrorCode;

use super::record::{Streams, with_epochs};
use crate::group::roster::Roster;
use crate::messages::{OffsetCommit, OffsetFetch};

/// A member may commit with an older epoch for the tasks that it has had since then (KIP-1251).
pub(in crate::group) fn check_commit(roster: &Roster<Streams>, request: &OffsetCommit) -> ErrorCode {
    let (epoch, in_transaction) = (request.generation_id, request.transaction.is_some());
    if request.is_import || epoch < 0 && roster.members.is_empty() || in_transaction && request.names_no_member() {
        return ErrorCode::None;
    }
    if !roster.members.contains_key(&request.member_id) {
        return ErrorCode::UnknownMemberId;
    }
    // The versions that report missing groups are those that know member epochs.
    let stale = match (request.reports_missing_group, in_transaction) {
        (true, _) => ErrorCode::StaleMemberEpoch,
        (false, true) => ErrorCode::IllegalGeneration,
        (false, false) => return ErrorCode::UnsupportedVersion,
    };
    let current = roster.current_of(&request.member_id);
    if epoch >= current.epoch {
        return if epoch == current.epoch { ErrorCode::None } else { stale };
    }
    let since: BTreeMap<_, _> = with_epochs(&current.active).chain(with_epochs(&current.revoking_active)).collect();
    let has_had_all = request.topics.iter().all(|topic| {
        let reader = roster.reader_of(&topic.name);
        topic.partitions.iter().all(|commit| reader.and_then(|id| since.get(&(id, commit.partition))).is_some_and(|since| *since <= epoch))
    });
    if has_had_all { ErrorCode::None } else { stale }
}

pub(in crate::group) fn check_fetch(roster: &Roster<Streams>, request: &OffsetFetch) -> ErrorCode {
    match request.member_id.as_deref() {
        None if request.member_epoch < 0 => ErrorCode::None,
        Some(id) if roster.members.contains_key(id) && roster.current_of(id).epoch == request.member_epoch => ErrorCode::None,
        Some(id) if roster.members.contains_key(id) => ErrorCode::StaleMemberEpoch,
        _ => ErrorCode::UnknownMemberId,
    }
}
