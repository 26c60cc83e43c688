//! The bytes of the quorum's messages and log frames, as release 66867ce reads and writes them. A new consensus library must keep them.

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::impls::BasicNode;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::network::{Answer, Message};
use super::stored::{Blob, FrameBody, StoredEntry, StoredLogId, StoredPayload, StoredVote};
use super::types::{Entry, LogId, Membership, Vote};

#[track_caller]
fn pin<T: Serialize + DeserializeOwned + std::fmt::Debug>(value: &T, bytes: &[u8]) {
    assert_eq!(postcard::to_stdvec(value).expect("plain data"), bytes, "{value:?}");
    assert_eq!(format!("{:?}", postcard::from_bytes::<T>(bytes).expect("readable")), format!("{value:?}"));
}

fn id(index: u64) -> Option<StoredLogId> {
    Some(LogId::new_term_index(5, index).into())
}

fn vote() -> StoredVote {
    (&Vote::new_committed(6, 9)).into()
}

fn blank() -> StoredEntry {
    (&Entry::new(LogId::new_term_index(6, 300), EntryPayload::Blank)).into()
}

#[test]
fn messages_between_members_keep_their_bytes() {
    let append = Message::Append { vote: vote(), previous: id(8), entries: vec![blank()], committed: id(7) };
    pin(&append, &[0, 6, 9, 1, 1, 5, 8, 1, 6, 0xAC, 2, 0, 1, 5, 7]);
    pin(&Message::Vote { vote: (&Vote::new(6, 9)).into(), last: None, trial: true, handed_over: false }, &[1, 6, 9, 0, 0, 1, 0]);
    pin(&Message::HandOver { vote: vote(), to: 4, last: id(8) }, &[2, 6, 9, 1, 4, 1, 5, 8]);
    pin(&Message::Piece { position: 4, bytes: Blob(vec![7, 8]) }, &[3, 4, 2, 7, 8]);
    pin(&Message::Install { vote: vote() }, &[4, 6, 9, 1]);
    pin(&Answer::Done, &[0]);
    pin(&Answer::AppendedUpTo(id(8)), &[1, 1, 5, 8]);
    pin(&Answer::Conflict, &[2]);
    pin(&Answer::Vote(vote()), &[3, 6, 9, 1]);
    pin(&Answer::Voted { vote: vote(), granted: false, last: id(8) }, &[4, 6, 9, 1, 0, 1, 5, 8]);
}

#[test]
fn frames_of_the_log_keep_their_bytes() {
    let state = FrameBody::State { node: 4, vote: Some(vote()), committed: id(7), purged: id(2), last: id(8) };
    pin(&state, &[0, 4, 1, 6, 9, 1, 1, 5, 7, 1, 5, 2, 1, 5, 8]);
    pin(&FrameBody::Vote(vote()), &[1, 6, 9, 1]);
    pin(&FrameBody::Entries { committed: id(7), entries: vec![blank()] }, &[2, 1, 5, 7, 1, 6, 0xAC, 2, 0]);
    pin(&FrameBody::Truncate { after: id(7) }, &[3, 1, 5, 7]);
    pin(&FrameBody::Purge { upto: StoredLogId { term: 5, index: 7 } }, &[4, 5, 7]);
    pin(&StoredPayload::Records(Blob(vec![7, 8])), &[1, 2, 7, 8]);
    let nodes = std::collections::BTreeMap::from([(4, BasicNode::new("a")), (9, BasicNode::new(""))]);
    let members = Membership::new(vec![[4].into(), [4, 9].into()], nodes).expect("all voters are nodes");
    pin(&StoredPayload::Membership((&members).into()), &[2, 2, 1, 4, 2, 4, 9, 2, 4, 1, b'a', 9, 0]);
}

#[test]
fn a_stored_membership_without_voters_is_refused() {
    let stored = super::stored::StoredMembershipConfig { configs: vec![vec![4], vec![]], nodes: vec![(4, String::new())] };
    assert!(stored.to_membership().is_err_and(|why| why.contains("a set of voters is empty")));
}
