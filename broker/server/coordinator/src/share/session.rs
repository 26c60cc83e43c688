//! The share sessions of one shard: for each member its epoch, its partitions, and the connection whose end closes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::share::{CLOSING_EPOCH, OPENING_EPOCH, Outcome};

use super::delivery::Holder;

/// A session as the shards of its partitions see it.
#[derive(Debug)]
pub struct Member {
    /// Its group.
    pub group: Arc<str>,
    /// The name on its locks.
    pub holder: Holder,
    has_ended: AtomicBool,
}

impl Member {
    /// Whether the session was closed or replaced. A fetch of it that still waits must not acquire anything.
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
}

/// What a request does to its session.
#[derive(Clone, Debug)]
pub struct Change {
    /// The request's session epoch.
    pub epoch: i32,
    /// Partitions to fetch from.
    pub wanted: Vec<TopicPartition>,
    /// Partitions to leave, even if they are wanted.
    pub forgotten: Vec<TopicPartition>,
    /// Whether the request may acquire records.
    pub fetches: bool,
}

/// A session after a change.
#[derive(Debug)]
pub struct Turn {
    /// The session.
    pub member: Arc<Member>,
    /// Its partitions, ascending.
    pub partitions: Arc<[TopicPartition]>,
    /// Those that it did not have before.
    pub added: Vec<TopicPartition>,
    /// The number of its earlier fetches.
    pub fetches: usize,
}

/// The sessions that were opened on one shard.
#[derive(Debug, Default)]
pub struct Sessions {
    by_group: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Session>>,
    /// Connection, group and member.
    by_connection: BTreeSet<(u64, Arc<str>, Arc<str>)>,
    /// The partitions of all sessions.
    partitions: usize,
}

#[derive(Debug)]
struct Session {
    member: Arc<Member>,
    connection: u64,
    /// Of the next request.
    epoch: i32,
    partitions: Arc<[TopicPartition]>,
    fetches: usize,
}

impl Sessions {
    /// The number of sessions.
    pub fn count(&self) -> usize {
        self.by_connection.len()
    }

    /// Opens a session, in place of an earlier one of that member.
    pub fn open(&mut self, (group, member): (&str, &str), holder: Holder, connection: u64, change: &Change) -> Result<Turn, Outcome> {
        self.remove((group, member));
        let (group, id): (Arc<str>, Arc<str>) = (group.into(), member.into());
        let member = Arc::new(Member { group: Arc::clone(&group), holder, has_ended: AtomicBool::new(false) });
        let mut session = Session { member, connection, epoch: OPENING_EPOCH, partitions: Arc::default(), fetches: 0 };
        let turn = session.change(change, &mut self.partitions)?;
        self.by_connection.insert((connection, Arc::clone(&group), Arc::clone(&id)));
        self.by_group.entry(group).or_default().insert(id, session);
        Ok(turn)
    }

    /// Continues or closes a session; `None` if it is not here.
    pub fn change(&mut self, (group, member): (&str, &str), change: &Change) -> Option<Result<Turn, Outcome>> {
        if change.epoch == CLOSING_EPOCH {
            return self
                .remove((group, member))
                .map(|member| Ok(Turn { member, partitions: Arc::default(), added: Vec::new(), fetches: 0 }));
        }
        Some(self.by_group.get_mut(group)?.get_mut(member)?.change(change, &mut self.partitions))
    }

    /// Ends a session. Its locks are the caller's to release or to pass on.
    pub fn remove(&mut self, (group, member): (&str, &str)) -> Option<Arc<Member>> {
        let members = self.by_group.get_mut(group)?;
        let (id, session) = members.remove_entry(member)?;
        if members.is_empty() {
            self.by_group.remove(group);
        }
        let was_listed = self.by_connection.remove(&(session.connection, Arc::clone(&session.member.group), id));
        assert!(was_listed, "the session of {member} in {group} has no connection");
        self.partitions -= session.partitions.len();
        session.member.has_ended.store(true, Ordering::Release);
        Some(session.member)
    }

    /// Ends the sessions that a connection has opened.
    pub fn disconnect(&mut self, connection: u64) -> Vec<Arc<Member>> {
        let from_here = self.by_connection.range((connection, Arc::default(), Arc::default())..);
        let names: Vec<_> = from_here.take_while(|(of, ..)| *of == connection).cloned().collect();
        names.iter().filter_map(|(_, group, member)| self.remove((group, member))).collect()
    }
}

impl Session {
    fn change(&mut self, change: &Change, of_shard: &mut usize) -> Result<Turn, Outcome> {
        if change.epoch != self.epoch {
            let message = format!("the share session expects epoch {}, not {}", self.epoch, change.epoch);
            return Err(Outcome::new(ErrorCode::InvalidShareSessionEpoch, message));
        }
        let mut added: Vec<_> = change.wanted.iter().copied().filter(|id| self.partitions.binary_search(id).is_err()).collect();
        if !added.is_empty() || !change.forgotten.is_empty() {
            let mut all: BTreeSet<_> = self.partitions.iter().chain(&added).copied().collect();
            change.forgotten.iter().for_each(|id| _ = all.remove(id));
            added.retain(|id| all.contains(id));
            let total = *of_shard - self.partitions.len() + all.len();
            if all.len() > PARTITIONS_MAX || total > SHARD_PARTITIONS_MAX {
                let message = format!("no room for a share session with {} partitions", all.len());
                return Err(Outcome::new(ErrorCode::ShareSessionLimitReached, message));
            }
            (*of_shard, self.partitions) = (total, all.into_iter().collect());
        }
        let turn = Turn { member: Arc::clone(&self.member), partitions: Arc::clone(&self.partitions), added, fetches: self.fetches };
        (self.epoch, self.fetches) = (self.epoch.checked_add(1).unwrap_or(1), self.fetches + usize::from(change.fetches));
        Ok(turn)
    }
}

/// Most partitions of one session.
pub const PARTITIONS_MAX: usize = 10_000;
/// Most partitions of all sessions of a shard.
const SHARD_PARTITIONS_MAX: usize = 1_000_000;
