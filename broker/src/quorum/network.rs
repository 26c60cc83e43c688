//! The quorum's messages to other members, in forms whose encoding is fixed, and the sending side of the consensus library's network.
//!
//! Connections come from a [`QuorumNetwork`]; `member.rs` answers. The library's deadlines are not used for entries and snapshots, because
//! they are as short as a heartbeat.

use std::future::Future;
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::stored::{Blob, StoredEntry, StoredLogId, StoredVote};
use super::types::{Entry, MetadataSnapshot, QuorumTypes, Vote};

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
pub trait QuorumNetwork {
    /// A line to a member. It connects when it is used.
    fn line(&self, member: u64) -> Box<dyn QuorumLine>;
}

/// Carries one message at a time to a member.
pub trait QuorumLine {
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

    async fn ask_for_vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        trial: bool,
    ) -> Result<VoteResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        let (vote, last) = ((&rpc.vote).into(), rpc.last_log_id.map(Into::into));
        match self.call(Message::Vote { vote, last, trial, handed_over: rpc.leadership_transfer }).await? {
            Answer::Voted { vote, granted, last } => Ok(VoteResponse::new(Vote::from(vote), last.map(Into::into), granted)),
            other => Err(unexpected(&other).into()),
        }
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
    ) -> Result<AppendEntriesResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        let message = Message::Append {
            vote: (&rpc.vote).into(),
            previous: rpc.prev_log_id.map(Into::into),
            entries: rpc.entries.iter().map(Into::into).collect(),
            committed: rpc.leader_commit.map(Into::into),
        };
        match self.call(message).await? {
            Answer::Done => Ok(AppendEntriesResponse::Success),
            Answer::AppendedUpTo(last) => Ok(AppendEntriesResponse::PartialSuccess(last.map(Into::into))),
            Answer::Conflict => Ok(AppendEntriesResponse::Conflict),
            Answer::Vote(vote) => Ok(AppendEntriesResponse::HigherVote(vote.into())),
            other => Err(unexpected(&other).into()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        self.ask_for_vote(rpc, false).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        self.ask_for_vote(rpc, true).await
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<QuorumTypes>, RPCError<QuorumTypes>> {
        let last = rpc.last_log_id().map(|last| (*last).into());
        self.call(Message::HandOver { vote: rpc.from_leader().into(), to: *rpc.to_node_id(), last }).await?;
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
