//! `Sessions`: who is logged in, and `Failures`: who has tried too often. Time and randomness are arguments.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use coreline_auth::secret::Secret;
use coreline_reports::embed::Login;
use maud::Markup;

use crate::limits::{FAILURES_COUNT_FOR, FAILURES_MAX, FAILURES_OF_ADDRESS_MAX, SESSION_IDLE_MAX, SESSIONS_MAX, SESSIONS_OF_USER_MAX};
use crate::reply::Trouble;

/// One login. Without SASL, all browsers share one.
#[derive(Default)]
pub(crate) struct Session {
    pub(crate) user: String,
    pub(crate) login: Login,
    /// Every form carries it.
    pub(crate) token: String,
    pub(crate) seen: Mutex<Seen>,
}

/// What a session remembers between pages. Nothing of it is shared with other sessions.
#[derive(Default)]
pub(crate) struct Seen {
    /// By topic: when its end offsets were added up, their sum, and the rate until then.
    pub(crate) ends: BTreeMap<String, (Instant, i64, Option<f64>)>,
    /// By topic, partition and offset: when the record's timestamp was read, and that timestamp.
    pub(crate) times: BTreeMap<(String, i32, i64), (Instant, Option<i64>)>,
    pub(crate) are_sizes_refused: bool,
    pub(crate) are_transactions_hidden: bool,
    /// Why the user is not told whether a node may stop.
    pub(crate) refusal_of_verdict: Option<Trouble>,
    /// The number of the last change, and its result until a page has shown it.
    pub(crate) done: (u64, Option<Markup>),
}

struct Entry {
    cookie: Secret,
    used: Instant,
    session: Arc<Session>,
}

#[derive(Default)]
pub(crate) struct Sessions(Vec<Entry>);

impl Sessions {
    /// False if there is no place.
    pub(crate) fn begin(&mut self, cookie: &str, session: Session, now: Instant) -> bool {
        self.expire(now);
        let own = || self.0.iter().enumerate().filter(|(_, entry)| entry.session.user == session.user);
        if let Some((oldest, _)) = own().min_by_key(|(_, entry)| entry.used).filter(|_| own().count() >= SESSIONS_OF_USER_MAX) {
            self.0.remove(oldest);
        }
        let has_place = self.0.len() < SESSIONS_MAX;
        self.0.extend(has_place.then(|| Entry { cookie: Secret::new(cookie), used: now, session: Arc::new(session) }));
        has_place
    }

    /// A page that refreshes itself keeps no session alive.
    pub(crate) fn find(&mut self, cookie: &str, is_refresh: bool, now: Instant) -> Option<Arc<Session>> {
        self.expire(now);
        let entry = self.0.iter_mut().find(|entry| entry.cookie.matches(cookie.as_bytes()))?;
        if !is_refresh {
            entry.used = now;
        }
        Some(Arc::clone(&entry.session))
    }

    pub(crate) fn end(&mut self, session: &Arc<Session>) {
        self.0.retain(|entry| !Arc::ptr_eq(&entry.session, session));
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|entry| now.duration_since(entry.used) < SESSION_IDLE_MAX);
    }
}

/// Recent logins that have failed or are still being checked.
#[derive(Default)]
pub(crate) struct Failures(VecDeque<(IpAddr, Instant)>);

impl Failures {
    /// Counts a try in advance, so that parallel ones gain nothing. False if the address has none left.
    pub(crate) fn admit(&mut self, address: IpAddr, now: Instant) -> bool {
        self.0.retain(|(_, at)| now.duration_since(*at) < FAILURES_COUNT_FOR);
        let may =
            self.0.len() < FAILURES_MAX && self.0.iter().filter(|entry| entry.0 == network(address)).count() < FAILURES_OF_ADDRESS_MAX;
        self.0.extend(may.then_some((network(address), now)));
        may
    }

    /// Takes back one try. Earlier failures stay, or one's own password would buy guesses at those of others.
    pub(crate) fn forgive(&mut self, address: IpAddr) {
        if let Some(at) = self.0.iter().rposition(|entry| entry.0 == network(address)) {
            self.0.remove(at);
        }
    }
}

/// A host with IPv6 has a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_bounded_and_end_when_idle() {
        let (mut all, now) = (Sessions::default(), Instant::now());
        let of = |user: usize| Session { user: user.to_string(), ..Session::default() };
        assert!((0..SESSIONS_MAX).all(|n| all.begin(&format!("c{n}"), of(n / SESSIONS_OF_USER_MAX), now)));
        assert!(!all.begin("new", of(99), now) && all.begin("again", of(0), now));
        assert!(["c0", "new", ""].iter().all(|cookie| all.find(cookie, false, now).is_none()));
        let (soon, late) = (now + SESSION_IDLE_MAX / 2, now + SESSION_IDLE_MAX);
        assert!(all.find("c1", false, soon).is_some() && all.find("c2", true, soon).is_some());
        assert!(all.find("c1", false, late).is_some() && all.find("c2", false, late).is_none());
    }

    #[test]
    fn a_good_login_buys_no_further_guesses() {
        let (mut failures, now) = (Failures::default(), Instant::now());
        let [one, neighbour, other] = ["2001:db8::1", "2001:db8::2", "2001:db8:1::1"].map(|text| text.parse().unwrap());
        assert!((0..FAILURES_OF_ADDRESS_MAX).all(|_| failures.admit(one, now)));
        failures.forgive(one);
        assert_eq!([one, one, neighbour, other].map(|address| failures.admit(address, now)), [true, false, false, true]);
        assert!(failures.admit(one, now + FAILURES_COUNT_FOR));
    }
}
