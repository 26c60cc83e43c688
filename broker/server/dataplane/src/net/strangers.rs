//! Strangers: connections in their TLS handshake or SASL login, and what they may cost.
//!
//! Together they get a quarter of `max.connections`; further ones wait in the listener's backlog. One address gets a tenth of these places;
//! its further ones are closed. Each has [`STRANGER_TIME`] and small frames, and an address causes one log line a minute.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hashbrown::HashMap;

use crate::limits::{STRANGER_TIME, STRANGERS_LOGGED_MAX};
use crate::time;

const LOGGED_EVERY: Duration = Duration::from_secs(60);

/// The strangers of all shards. The lock is taken when one comes or goes, never for a request.
#[derive(Debug, Default)]
pub struct Strangers(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
    logged_at: HashMap<IpAddr, Instant>,
}

/// How many strangers there may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StrangerLimits {
    /// In all.
    pub total: usize,
    /// From the address in question.
    pub of_address: usize,
}

/// Why a stranger gets no place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoPlace {
    /// All places are taken.
    Full,
    /// Its address has this many, which is its share.
    OfAddress(usize),
}

impl Strangers {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a new stranger, whose time begins now.
    pub fn enter(self: &Arc<Self>, address: IpAddr, limits: StrangerLimits, now: Instant) -> Result<Stranger, NoPlace> {
        let (address, mut counts) = (address.to_canonical(), self.counts());
        let of_address = counts.by_address.get(&address).copied().unwrap_or(0);
        if of_address >= limits.of_address {
            return Err(NoPlace::OfAddress(of_address));
        }
        if counts.total >= limits.total {
            return Err(NoPlace::Full);
        }
        counts.total += 1;
        counts.by_address.insert(address, of_address + 1);
        let place = Permit { strangers: Arc::clone(self), address };
        Ok(Stranger { place: RefCell::new(Some(place)), deadline: Cell::new(Some(now + STRANGER_TIME)) })
    }

    /// Whether a failure of a stranger from this address is to be logged now.
    pub(crate) fn may_log(&self, address: IpAddr, now: Instant) -> bool {
        let (address, logged_at) = (address.to_canonical(), &mut self.counts().logged_at);
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < LOGGED_EVERY;
        if logged_at.get(&address).is_some_and(is_recent) {
            return false;
        }
        if logged_at.len() >= STRANGERS_LOGGED_MAX {
            logged_at.retain(|_, at| is_recent(at));
        }
        let has_room = logged_at.len() < STRANGERS_LOGGED_MAX;
        if has_room {
            logged_at.insert(address, now);
        }
        has_room
    }
}

/// Whether a connection is still a stranger, and until when it may be one.
#[derive(Debug)]
pub struct Stranger {
    place: RefCell<Option<Permit>>,
    /// `None` once it is known, and while its time stands still.
    deadline: Cell<Option<Instant>>,
}

impl Stranger {
    /// For a connection with neither handshake nor login.
    pub fn known() -> Stranger {
        Stranger { place: RefCell::new(None), deadline: Cell::new(None) }
    }

    /// False until [`Stranger::admit`].
    pub fn is_known(&self) -> bool {
        self.place.borrow().is_none()
    }

    /// Its address, until it is known.
    pub(super) fn address(&self) -> Option<IpAddr> {
        self.place.borrow().as_ref().map(|place| place.address)
    }

    /// Ends the limits, because the client is authenticated.
    pub fn admit(&self) {
        self.deadline.set(None);
        drop(self.place.take());
    }

    /// The time that it has left; `None` if none is running.
    pub fn time_left(&self, now: Instant) -> Option<Duration> {
        self.deadline.get().map(|deadline| deadline.saturating_duration_since(now))
    }

    /// Waits for work of the broker, during which the stranger's time stands still.
    pub async fn excused<T>(&self, work: impl Future<Output = T>) -> T {
        struct Resume<'a>(&'a Stranger, Option<Duration>);
        impl Drop for Resume<'_> {
            fn drop(&mut self) {
                if let Some(left) = self.1.filter(|_| !self.0.is_known()) {
                    self.0.deadline.set(Some(time::now() + left));
                }
            }
        }
        let _resume = Resume(self, self.time_left(time::now()));
        self.deadline.set(None);
        work.await
    }
}

#[derive(Debug)]
struct Permit {
    strangers: Arc<Strangers>,
    address: IpAddr,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.strangers.counts();
        counts.total -= 1;
        match counts.by_address.get_mut(&self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.by_address.remove(&self.address)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(n: u32) -> IpAddr {
        IpAddr::from(n.to_be_bytes())
    }

    #[test]
    fn places_are_limited_and_come_back() {
        let (strangers, now) = (Arc::new(Strangers::default()), Instant::now());
        let enter = |n| strangers.enter(address(n), StrangerLimits { total: 3, of_address: 2 }, now);
        let inside = [1, 1, 2].map(|n| enter(n).expect("a place"));
        assert_eq!((enter(1).err(), enter(3).err()), (Some(NoPlace::OfAddress(2)), Some(NoPlace::Full)));
        assert_eq!(inside[0].time_left(now), Some(STRANGER_TIME));
        assert_eq!(futures_lite::future::block_on(inside[0].excused(async { inside[0].time_left(now) })), None);
        assert!(inside[0].time_left(now).is_some());
        inside[0].admit();
        assert!(inside[0].is_known() && inside[0].time_left(now).is_none() && enter(1).is_ok());
        drop(inside);
        assert!(strangers.counts().by_address.is_empty());
    }

    #[test]
    fn an_address_is_logged_once_a_minute_and_few_addresses_are_kept() {
        let (strangers, now) = (Strangers::default(), Instant::now());
        assert!(strangers.may_log(address(0), now) && !strangers.may_log(address(0), now + LOGGED_EVERY / 2));
        assert_eq!((1..5000).filter(|n| strangers.may_log(address(*n), now)).count(), STRANGERS_LOGGED_MAX - 1);
        assert!(strangers.may_log(address(0), now + LOGGED_EVERY));
    }
}
