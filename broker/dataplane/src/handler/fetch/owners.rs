//! Gathers the rows of a fetch from their owner shards, and asks only those that may have news.
//!
//! A connection remembers where each of its partitions ended, with or without a fetch session. If the next fetch begins there, the rows are
//! filled from memory, and a watch on the owner (`partition/watch.rs`) vouches for them or corrects them. Watches outlast the fetch.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use futures_util::FutureExt;

use super::{Row, budget};
use crate::limits;
use crate::metrics::Gauge;
use crate::partition::messages::{Ends, FetchPart, Fetched, Grant, PartitionReply, PartitionRequest};
use crate::partition::watch::{Signal, Verdict};
use crate::request::RequestContext;
use crate::runtime::mesh::{Call, MeshError};
use crate::runtime::yield_budget::Pace;
use crate::runtime::{ShardId, clock, work};
use crate::shard::{Shard, ShardReply, ShardRequest, ask, route};
use crate::spare::List;
use crate::stage::Stage;
use crate::time;

/// Times that the rest of `max_bytes` is divided. Sizes on the disk are upper bounds, so one round may leave some.
const GRANT_ROUNDS: usize = 3;
/// With fewer owners a fetch that has not waited leaves no new watch: under load it would cost more messages than it saves.
const OWNERS_WORTH_WATCHING: usize = 3;

/// When a fetch is answered, and with how much.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    pub(super) deadline: Instant,
}

/// What a connection keeps between its fetches.
struct Owners {
    /// By number, but the connection's own shard last, so that the others work meanwhile.
    all: Vec<Owner>,
    /// The limit that the watches were given.
    max_bytes: i32,
    _counted: Rc<()>,
}

/// The partitions of a fetch that one shard owns.
#[derive(Default)]
struct Owner {
    shard: ShardId,
    /// Their rows.
    places: Vec<usize>,
    /// Those without an error, by partition. Only their places change while there is a watch.
    known: Vec<Known>,
    /// `known` has exactly the rows of `places`.
    is_whole: bool,
    rows: RowState,
    watch: Option<Call<ShardRequest, ShardReply>>,
    /// That of the last watch, and of the one before it, which the owner has let go by now.
    signals: [Arc<Signal>; 2],
}

struct Known {
    part: FetchPart,
    ends: Ends,
    place: Option<usize>,
}

/// What the rows of an owner are worth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RowState {
    /// They lack their records, or everything.
    #[default]
    Unread,
    /// They are right if the watch says so.
    Presumed,
    /// The watch is about to replace them.
    Due,
    /// They were read or confirmed since the last wait.
    Current,
}

/// One fetch at work.
struct Gathering<'a> {
    shard: &'a Rc<Shard>,
    owners: &'a mut Vec<Owner>,
    rows: &'a mut [Row],
    max_bytes: i32,
    has_crossed: bool,
    has_waited: bool,
    pace: Pace,
}

/// Fills the rows, and waits until there are enough bytes, no reason to wait, or no time left.
pub(super) async fn gather(shard: &Rc<Shard>, ctx: &RequestContext, rows: &mut [Row], terms: Terms) -> Result<(), MeshError> {
    let max_bytes = terms.max_bytes;
    let kept = ctx.connection.fetched.take().and_then(|(_, kept)| kept.downcast::<Owners>().ok());
    let mut owners = kept.unwrap_or_else(|| Box::new(Owners { all: Vec::new(), max_bytes, _counted: Rc::clone(&shard.consumers) }));
    if std::mem::replace(&mut owners.max_bytes, max_bytes) != max_bytes {
        owners.all.iter_mut().for_each(|owner| owner.watch = None);
    }
    let mut gathering =
        Gathering { shard, owners: &mut owners.all, rows, max_bytes, has_crossed: false, has_waited: false, pace: Pace::new() };
    gathering.recall().await;
    gathering.long_poll(ctx, terms).await?;
    gathering.count_use(ctx);
    if gathering.rows.len() <= limits::WATCHED_PARTITIONS_MAX {
        gathering.leave_watches().await?;
        ctx.connection.fetched.replace(Some((ctx.received_at, owners)));
    }
    Ok(())
}

impl Gathering<'_> {
    /// Sorts the rows by owner, and fills those that begin where their partitions ended.
    async fn recall(&mut self) {
        self.owners.iter_mut().for_each(|owner| owner.places.clear());
        let rank = |id: ShardId| (id == self.shard.id, id);
        for (place, row) in self.rows.iter().enumerate().filter(|(_, row)| row.target.is_ok()) {
            let at = self.owners.binary_search_by_key(&rank(row.owner), |owner| rank(owner.shard)).unwrap_or_else(|at| {
                self.owners.insert(at, Owner { shard: row.owner, ..Owner::default() });
                at
            });
            self.owners[at].places.push(place);
        }
        let may_presume = self.has_credits();
        for owner in self.owners.iter_mut() {
            owner.recall(self.rows, may_presume);
            self.pace.steps(owner.places.len() / 2).await;
        }
    }

    /// Whether a watch gets its credit of the mesh at once, and may keep it between fetches.
    fn has_credits(&self) -> bool {
        Rc::strong_count(&self.shard.consumers) <= limits::WATCHING_CONNECTIONS_MAX
    }

    async fn long_poll(&mut self, ctx: &RequestContext, terms: Terms) -> Result<(), MeshError> {
        self.watch(true, |owner| owner.rows == RowState::Presumed).await?;
        self.read_unread().await?;
        self.take_answers(|_| true).await?;
        let mut is_over = false;
        loop {
            is_over |= time::now() >= terms.deadline;
            if is_over || budget::is_enough(self.rows, terms.min_bytes) || self.rows.iter().any(|row| row.fetched.is_withheld()) {
                self.complete().await?;
                is_over |= budget::is_enough(self.rows, terms.min_bytes);
            }
            ctx.mark(Stage::Validate);
            if is_over {
                return Ok(());
            }
            self.has_waited = true;
            self.release().await;
            is_over = !park(self.shard, ctx, terms.deadline, pin!(self.news())).await?;
        }
    }

    /// Lets go of the records for the time of a wait, because they hold memory and files. Their sizes stay.
    async fn release(&mut self) {
        for owner in self.owners.iter_mut() {
            owner.rows = RowState::Presumed;
            for &place in &owner.places {
                if self.rows[place].fetched.bytes > 0 {
                    (self.rows[place].fetched.records, owner.rows) = (List::default(), RowState::Unread);
                    self.pace.step().await;
                }
            }
        }
    }

    /// Waits until an owner has replaced its rows.
    async fn news(&mut self) -> Result<(), MeshError> {
        self.watch(true, |_| true).await?;
        self.take_answers(|owners| owners.iter().any(|owner| owner.rows == RowState::Current)).await
    }

    /// Brings all rows up to date, reads from the disk what fits, and applies the limits.
    async fn complete(&mut self) -> Result<(), MeshError> {
        for owner in self.owners.iter_mut().filter(|owner| owner.rows == RowState::Presumed) {
            owner.rows = match (owner.is_whole && owner.watch.is_some()).then(|| owner.signals[0].hurry()) {
                Some(Verdict::Unchanged) => RowState::Current,
                Some(Verdict::Answering) => RowState::Due,
                Some(Verdict::Outdated) | None => RowState::Unread,
            };
        }
        self.read_unread().await?;
        self.take_answers(|owners| owners.iter().all(|owner| owner.rows == RowState::Current)).await?;
        for round in 0..=GRANT_ROUNDS {
            if round == GRANT_ROUNDS {
                budget::grant_all(self.rows);
            } else if !budget::grant_rest(self.rows, self.max_bytes) {
                break;
            }
            self.read_granted().await?;
        }
        budget::trim(self.rows, self.max_bytes);
        self.pace.steps(self.rows.len() / 2).await;
        Ok(())
    }

    async fn read_unread(&mut self) -> Result<(), MeshError> {
        let mut has_any = false;
        for owner in self.owners.iter_mut().filter(|owner| owner.rows == RowState::Unread) {
            (owner.watch, owner.rows) = (None, RowState::Current);
            has_any |= !owner.places.is_empty();
            owner.places.iter().for_each(|&place| self.rows[place].grant = Some((Grant::Memory, self.rows[place].want.max_bytes)));
        }
        if has_any {
            budget::grant_unseen(self.rows, self.max_bytes);
            self.read_granted().await?;
        }
        Ok(())
    }

    /// Reads the rows that have a grant, on all their shards at once.
    async fn read_granted(&mut self) -> Result<(), MeshError> {
        let parts = self.rows.iter_mut().enumerate().filter_map(|(place, row)| {
            let ((grant, bytes), mut part) = (row.grant.take()?, row.part()?);
            part.want.max_bytes = bytes;
            Some((place, part.partition, (part, grant)))
        });
        let (shares, max_bytes) = (route::split_among(parts, &self.shard.owners), self.max_bytes);
        self.has_crossed |= shares.iter().any(|share| share.shard != self.shard.id);
        self.pace.steps(self.rows.len() / 2).await;
        let asked = ask::send(self.shard, shares, |parts| PartitionRequest::FetchGranted { parts, max_bytes }).await?;
        for (places, reply) in asked.answers().await? {
            if let PartitionReply::Fetched(fetched) = reply {
                places.iter().zip(fetched).for_each(|(&place, fetched)| self.rows[place].fetched = fetched);
                self.pace.steps(places.len() / 2).await;
            }
        }
        Ok(())
    }

    /// Gives a watch to each of the chosen owners that has none.
    async fn watch(&mut self, is_awaited: bool, is_chosen: impl Fn(&Owner) -> bool) -> Result<(), MeshError> {
        for owner in self.owners.iter_mut().filter(|owner| owner.watch.is_none() && is_chosen(owner)) {
            owner.remember(self.rows);
            self.pace.steps(owner.places.len() / 2).await;
            if !owner.known.is_empty() {
                let parts = owner.known.iter().map(|known| (known.part, known.ends)).collect();
                let request = PartitionRequest::FetchWatch { parts, signal: owner.next_signal(is_awaited), max_bytes: self.max_bytes };
                owner.watch = Some(self.shard.mesh.send(owner.shard, ShardRequest::Partition(request)).await?);
                self.has_crossed |= owner.shard != self.shard.id;
            }
        }
        Ok(())
    }

    /// Puts the answers of watches into the rows until `is_done`.
    async fn take_answers(&mut self, is_done: impl Fn(&[Owner]) -> bool) -> Result<(), MeshError> {
        poll_fn(|cx| {
            for owner in self.owners.iter_mut().filter(|owner| owner.rows != RowState::Current) {
                let Some(Poll::Ready(reply)) = owner.watch.as_mut().map(|watch| watch.poll_unpin(cx)) else { continue };
                (owner.watch, owner.rows) = (None, RowState::Current);
                self.has_crossed |= owner.shard != self.shard.id;
                if let ShardReply::Partition(PartitionReply::Fetched(fetched)) = reply? {
                    assert_eq!(fetched.len(), owner.known.len(), "a watch answers for all its partitions");
                    let places = owner.known.iter().filter_map(|known| known.place);
                    places.zip(fetched).for_each(|(place, fetched)| self.rows[place].fetched = fetched);
                }
            }
            if is_done(self.owners) { Poll::Ready(Ok(())) } else { Poll::Pending }
        })
        .await
    }

    /// A fetch uses the shards that give it records, or its only one.
    fn count_use(&self, ctx: &RequestContext) {
        let asked = || self.owners.iter().filter(|owner| !owner.places.is_empty());
        let is_alone = asked().count() == 1;
        let used = asked().filter(|owner| is_alone || owner.places.iter().any(|&place| self.rows[place].fetched.bytes > 0));
        self.shard.count_use(ctx, used.map(|owner| owner.shard), self.has_crossed);
    }

    /// Remembers the rows, and keeps the watches on other shards that still stand.
    async fn leave_watches(&mut self) -> Result<(), MeshError> {
        let (own, may_keep) = (self.shard.id, self.has_credits());
        for owner in self.owners.iter_mut() {
            owner.watch.take_if(|_| !owner.signals[0].set_awaited(false) || owner.shard == own || !may_keep);
            if owner.shard == own && !self.has_waited {
                // The next fetch will probably find records too, and here a read costs no message.
                owner.known.clear();
            } else if owner.watch.is_none() {
                owner.remember(self.rows);
                self.pace.steps(owner.places.len() / 2).await;
            }
        }
        if may_keep && self.owners.len() >= OWNERS_WORTH_WATCHING {
            let is_idle = |owner: &Owner| owner.is_whole && owner.known.iter().all(|known| known.ends.are_reached_by(&known.part));
            self.watch(false, |owner| owner.shard != own && is_idle(owner)).await?;
        }
        if work::current().is_some() {
            self.owners.iter().filter_map(|owner| owner.watch.as_ref()).for_each(Call::stop_charging);
        }
        Ok(())
    }
}

impl Owner {
    /// Finds its rows among the known partitions, and keeps its watch if they ask for the same again.
    fn recall(&mut self, rows: &mut [Row], may_presume: bool) {
        self.known.iter_mut().for_each(|known| known.place = None);
        let (mut is_same, mut is_at_end) = (true, may_presume);
        self.is_whole = self.known.len() == self.places.len()
            && self.places.iter().all(|&place| {
                let Some(part) = rows[place].part() else { return false };
                let Ok(at) = self.known.binary_search_by_key(&part.partition, |known| known.part.partition) else { return false };
                let known = &mut self.known[at];
                is_same &= known.part == part;
                is_at_end &= known.ends.are_reached_by(&part);
                rows[place].fetched = Fetched::without_records(known.ends);
                // A request may name a partition twice.
                known.place.replace(place).is_none()
            });
        self.rows = if self.is_whole && is_at_end { RowState::Presumed } else { RowState::Unread };
        self.watch.take_if(|_| !(self.rows == RowState::Presumed && is_same && self.signals[0].set_awaited(true)));
    }

    fn remember(&mut self, rows: &[Row]) {
        assert!(self.watch.is_none(), "the watch on shard {} would answer for other partitions", self.shard);
        let of_row = |place: usize| Some(Known { part: rows[place].part()?, ends: rows[place].fetched.ends()?, place: Some(place) });
        if self.is_whole && self.known.iter_mut().all(|known| known.place.and_then(of_row).map(|now| *known = now).is_some()) {
            return;
        }
        self.known.clear();
        self.known.extend(self.places.iter().copied().filter_map(of_row));
        self.is_whole = self.known.len() == self.places.len();
        if rows.len() <= limits::WATCHED_PARTITIONS_MAX {
            self.known.sort_unstable_by_key(|known| known.part.partition);
        }
        let room = 4 * self.places.len() + 16;
        self.known.shrink_to(room);
        self.places.shrink_to(room);
    }

    fn next_signal(&mut self, is_awaited: bool) -> Arc<Signal> {
        self.signals.swap(0, 1);
        if Arc::strong_count(&self.signals[0]) > 1 {
            self.signals[0] = Arc::default();
        }
        Arc::get_mut(&mut self.signals[0]).expect("nobody else has it").reset(is_awaited);
        Arc::clone(&self.signals[0])
    }
}

/// Waits for news; false at the deadline or when the broker stops. They come pinned, because each function that takes a future by value
/// holds another copy of it.
async fn park(
    shard: &Shard,
    ctx: &RequestContext,
    deadline: Instant,
    news: Pin<&mut impl Future<Output = Result<(), MeshError>>>,
) -> Result<bool, MeshError> {
    let stopping = async {
        shard.stopping.at_least(1).await;
        Ok(false)
    };
    let left = deadline.saturating_duration_since(time::now());
    let waited = pin!(clock::within(left, futures_lite::future::or(async { news.await.map(|()| true) }, stopping)));
    let _parked = shard.metrics.held(Gauge::DelayedOperations);
    ctx.parked(waited).await.unwrap_or(Ok(false))
}
