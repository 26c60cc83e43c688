//! The quorum's messages to other members, in forms whose encoding is fixed, and the sending side of the consensus library's network.
//!
//! Connections come from a [`QuorumNetwork`]; `member.rs` answers. The library's deadlines are used only in elections. Those for entries
//! and snapshots are as short as a heartbeat.

use std::future::Future;
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::runtime::clock;
use coreline_metadata::planted::planted;
use futures_util::future::LocalBoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::stored::{Blob, StoredEntry, StoredLogId, StoredVote};
use super::types::{Entry, LogId, MetadataSnapshot, QuorumTypes, Vote};

/// Bytes of a snapshot in one message.
const PIECE_BYTES: usize = 1024 * 1024;

/// A message to another member. New variants go at the end.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are those of Raft")]
pub enum Message {
    /// Entries of the leader; without any, its heartbeat.
    Append { vote: StoredVote, previous: Option<StoredLogId>, entries: Vec<StoredEntry>, committed: Option<StoredLogId> },
    /// A request for a vote. A `trial` changes nothing; `handed_over` says that the leader has asked for this election.
    Vote { vote: StoredVote, last: Option<StoredLogId>, trial: bool, handed_over: bool },
    /// The leader gives up its lead in favour of `to`.
    HandOver { vote: StoredVote, to: u64, last: Option<StoredLogId> },
    /// A part of a snapshot.
    Piece { position: u64, bytes: Blob },
    /// The pieces before this message are a whole snapshot.
    Install { vote: StoredVote },
}

/// The answer to a [`Message`]. New variants go at the end.
#[derive(Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are those of Raft")]
pub enum Answer {
    /// The message has had its effect.
    Done,
    /// Entries up to this one were appended.
    AppendedUpTo(Option<StoredLogId>),
    /// The log does not have the previous entry.
    Conflict,
    /// The member's vote: a newer one than the sender's, or the answer to `Install`.
    Vote(StoredVote),
    /// To `Vote`.
    Voted { vote: StoredVote, granted: bool, last: Option<StoredLogId> },
}

/// The entries of an `Append`. The library would write any, and a log with a gap cannot be opened again.
pub(crate) fn entries_after(mut previous: Option<StoredLogId>, entries: &[StoredEntry], vote: StoredVote) -> Result<Vec<Entry>, String> {
    for StoredEntry { id, .. } in entries {
        let (term, index) = previous.map_or((0, Some(0)), |previous| (previous.term, previous.index.checked_add(1)));
        if Some(id.index) != index || !(term..=vote.term).contains(&id.term) {
            return Err(format!("entry {id:?} cannot follow {previous:?} in quorum epoch {}", vote.term));
        }
        previous = Some(*id);
    }
    entries.iter().map(StoredEntry::to_entry).collect()
}

/// Connections to other members.
pub(crate) trait QuorumNetwork {
    /// A line to a member. It connects when it is used.
    fn line(&self, member: u64) -> Box<dyn QuorumLine>;
}

/// Carries one message at a time to a member.
pub(crate) trait QuorumLine {
    /// Sends a message and waits for its answer, for a bounded time. The future may be dropped.
    fn call(&mut self, message: Message) -> LocalBoxFuture<'_, io::Result<Answer>>;
}

/// The library's network.
pub(super) struct Members(pub(super) Rc<dyn QuorumNetwork>);

/// The library's connection to one member.
pub(super) struct Member(Box<dyn QuorumLine>);

impl RaftNetworkFactory<QuorumTypes> for Members {
    type Network = Member;

    async fn new_client(&mut self, target: u64, _node: &openraft::impls::BasicNode) -> Member {
        Member(self.0.line(target))
    }
}

impl Member {
    async fn call(&mut self, message: Message) -> Result<Answer, Unreachable<QuorumTypes>> {
        self.0.call(message).await.map_err(|error| Unreachable::new(&error))
    }

    /// The library never gives up a call of an election. Without a deadline, each round would hold one more connection to a silent member.
    async fn call_in_election(&mut self, message: Message, option: &RPCOption) -> Result<Answer, Unreachable<QuorumTypes>> {
        let answer = clock::within(option.hard_ttl(), self.call(message)).await;
        answer.unwrap_or_else(|| Err(Unreachable::new(&io::Error::from(io::ErrorKind::TimedOut))))
    }

    async fn ask_for_vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        option: &RPCOption,
        trial: bool,
    ) -> Result<VoteResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        let (vote, last) = ((&rpc.vote).into(), rpc.last_log_id.map(Into::into));
        let handed_over = rpc.leadership_transfer_from.is_some();
        match self.call_in_election(Message::Vote { vote, last, trial, handed_over }, option).await? {
            Answer::Voted { vote, granted, last } => Ok(VoteResponse::new(Vote::from(vote), last.map(Into::into), granted)),
            other => Err(unexpected(&other).into()),
        }
    }
}

/// The leader that has asked for a `handed_over` election in `term`, if it is the one that this member follows with its `own` vote.
///
/// The message does not name it, but the chosen member always stands in the next quorum epoch, and an epoch has one leader. So a late
/// request for epoch 6 ends the lease of the leader of epoch 5, and never that of a later one.
pub(super) fn handed_over_by(own: Vote, term: u64) -> Option<Vote> {
    let is_next_epoch = own.leader_id.term.checked_add(1) == Some(term);
    (own.committed && is_next_epoch).then_some(own)
}

/// The answer to an `Append` whose entries end at `last`.
pub(super) fn append_answer(result: AppendResult<QuorumTypes>, last: Option<LogId>) -> Answer {
    match result {
        Ok(appended) if appended >= last => Answer::Done,
        Ok(appended) => Answer::AppendedUpTo(appended.map(Into::into)),
        // Released nodes know no hint. Without one, the leader finds the common entry by a binary search.
        Err(AppendError::Conflict { log_id: _, hint: _ }) => Answer::Conflict,
        Err(AppendError::HigherVote(vote)) => Answer::Vote((&vote).into()),
    }
}

/// What an answer says about the entries after `previous` up to `last`; `None` if it cannot be the answer to them.
fn append_result(answer: &Answer, previous: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<QuorumTypes>> {
    match *answer {
        Answer::Done => Some(Ok(last)),
        Answer::AppendedUpTo(appended) => {
            let appended = appended.map(LogId::from);
            (previous..=last).contains(&appended).then_some(Ok(appended))
        }
        Answer::Conflict => Some(Err(AppendError::Conflict { log_id: previous?, hint: None })),
        Answer::Vote(vote) => Some(Err(AppendError::HigherVote(vote.into()))),
        Answer::Voted { .. } => None,
    }
}

fn unexpected(answer: &Answer) -> Unreachable<QuorumTypes> {
    Unreachable::new(&io::Error::other(format!("unexpected answer {answer:?}")))
}

impl RaftNetworkV2<QuorumTypes> for Member {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<AppendResult<QuorumTypes>, RPCError<QuorumTypes>> {
        let message = Message::Append {
            vote: (&rpc.vote).into(),
            previous: rpc.prev_log_id.map(Into::into),
            entries: rpc.entries.iter().map(Into::into).collect(),
            committed: rpc.leader_commit.map(Into::into),
        };
        let answer = self.call(message).await?;
        append_result(&answer, rpc.prev_log_id, rpc.last_log_id()).ok_or_else(|| unexpected(&answer).into())
    }

    async fn vote(&mut self, rpc: VoteRequest<QuorumTypes>, option: RPCOption) -> Result<VoteResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        self.ask_for_vote(rpc, &option, false).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        self.ask_for_vote(rpc, &option, true).await
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<QuorumTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        let last = rpc.last_log_id().map(|last| (*last).into());
        let message = Message::HandOver { vote: rpc.from_leader().into(), to: *rpc.to_node_id(), last };
        // It is sent only once, on a new line, and connecting may take longer than an election. A late one does no harm, because it
        // names the leader's vote.
        if planted!(QuorumWonBack) {
            self.call_in_election(message, &option).await?
        } else {
            self.call(message).await?
        };
        Ok(Ok(()))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: MetadataSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<QuorumTypes>, StreamingError<QuorumTypes>> {
        let sending = async {
            for (number, piece) in snapshot.snapshot.chunks(PIECE_BYTES).enumerate() {
                self.call(Message::Piece { position: (number * PIECE_BYTES) as u64, bytes: Blob(piece.to_vec()) }).await?;
            }
            match self.call(Message::Install { vote: (&vote).into() }).await? {
                Answer::Vote(vote) => Ok(SnapshotResponse::new(vote.into())),
                other => Err(unexpected(&other).into()),
            }
        };
        futures_lite::future::or(sending, async { Err(cancel.await.into()) }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64) -> Option<LogId> {
        Some(LogId::new_term_index(5, index))
    }

    #[test]
    fn the_result_of_an_append_reaches_the_leader_unchanged() {
        let conflict = AppendError::Conflict { log_id: id(3).unwrap(), hint: None };
        for result in [Ok(id(8)), Ok(id(6)), Ok(id(3)), Err(conflict), Err(AppendError::HigherVote(Vote::new(6, 2)))] {
            assert_eq!(append_result(&append_answer(result.clone(), id(8)), id(3), id(8)), Some(result));
        }
        assert!(matches!(append_answer(Ok(id(8)), id(8)), Answer::Done), "as released nodes answer");
    }

    #[test]
    fn a_hand_over_ends_only_the_lease_of_the_leader_that_asked_for_it() {
        let leader = Vote::new_committed(5, 1);
        assert_eq!([5, 6, 7].map(|term| handed_over_by(leader, term)), [None, Some(leader), None]);
        assert_eq!(handed_over_by(Vote::new(5, 1), 6), None, "a candidate hands nothing over");
    }

    #[test]
    fn an_answer_that_does_not_fit_the_entries_counts_for_nothing() {
        for outside in [None, id(2), id(9)] {
            assert_eq!(append_result(&Answer::AppendedUpTo(outside.map(Into::into)), id(3), id(8)), None);
        }
        assert_eq!(append_result(&Answer::Conflict, None, id(8)), None, "every log has the beginning");
    }
}
