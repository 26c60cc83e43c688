//! `Credentials`: the `Authorization` header, and `Accounts`: what the broker has said about each. Time is an argument.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use coreline_auth::scram::Hash;
use coreline_reports::coding::from_base64;
use coreline_reports::embed::Login;
use tokio::sync::Semaphore;

use super::answer::Refusal;
use super::limits::{ACCOUNT_IDLE_MAX, ACCOUNTS_MAX, HOSTS_CHECKED_EVERY, LOGIN_REMEMBERED_FOR};
use crate::locked;

pub(super) struct Credentials {
    /// A token has none.
    pub(super) user: Option<String>,
    /// The ways to try, in order; never empty.
    pub(super) logins: Vec<Login>,
}

impl Credentials {
    pub(super) fn parse(header: &str, mechanisms: &[String]) -> Result<Credentials, Refusal> {
        let offers = |wanted: &str| mechanisms.iter().any(|offered| offered.eq_ignore_ascii_case(wanted));
        let refused = |why: &str| Refusal::new(401, format!("{why} The listener's mechanisms are {}.", mechanisms.join(", ")));
        let (scheme, secret) = header.trim().split_once(' ').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("bearer") {
            let by_token = Credentials { user: None, logins: vec![Login::by_token(secret.trim())] };
            return if offers("OAUTHBEARER") { Ok(by_token) } else { Err(refused("This port takes no tokens.")) };
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return Err(refused("Log in as a Kafka user, with Authorization: Basic or Bearer."));
        }
        let pair = from_base64(secret.trim().as_bytes()).and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        let (user, password) = pair.split_once(':').ok_or_else(|| Refusal::new(401, "Basic needs USER:PASSWORD in base64."))?;
        let logins = Login::by_password(user, password, &offers);
        if logins.is_empty() {
            Err(refused("This port takes no passwords."))
        } else {
            Ok(Credentials { user: Some(user.to_owned()), logins })
        }
    }
}

/// One value of the `Authorization` header.
pub(super) struct Account {
    /// Held during a check, so that many requests with the same credentials cause one.
    pub(super) turn: Arc<Semaphore>,
    verdict: Mutex<LoginState>,
    recognition: Mutex<Option<Recognition>>,
}

/// The broker's word on who a client is, and that no ACL with a host applies to it.
#[derive(Clone)]
pub(super) struct Recognition {
    pub(super) user: Arc<str>,
    pub(super) at: Instant,
    /// [`crate::Process::changes`] before the broker was asked.
    pub(super) changes: u64,
}

impl Recognition {
    pub(super) fn holds(&self, now: Instant, changes: u64) -> bool {
        self.changes == changes && now.saturating_duration_since(self.at) < HOSTS_CHECKED_EVERY
    }
}

#[derive(Clone, Default)]
pub(super) enum LoginState {
    #[default]
    Untried,
    Refused,
    Accepted {
        login: Login,
        at: Instant,
    },
}

impl Account {
    pub(super) fn new() -> Arc<Account> {
        Arc::new(Account { turn: Arc::new(Semaphore::new(1)), verdict: Mutex::default(), recognition: Mutex::default() })
    }

    pub(super) fn verdict(&self) -> LoginState {
        locked(&self.verdict).clone()
    }

    pub(super) fn judge(&self, verdict: LoginState) {
        *locked(&self.verdict) = verdict;
    }

    pub(super) fn recognize(&self, recognition: Option<Recognition>) {
        *locked(&self.recognition) = recognition;
    }

    /// The name of its user, if the broker would still serve its clients.
    pub(super) fn user(&self, now: Instant, changes: u64) -> Option<Arc<str>> {
        locked(&self.recognition).as_ref().filter(|known| known.holds(now, changes)).map(|known| Arc::clone(&known.user))
    }

    /// The login, if it needs no new check.
    pub(super) fn login(&self, now: Instant) -> Option<Login> {
        match self.verdict() {
            LoginState::Accepted { login, at } if now.saturating_duration_since(at) < LOGIN_REMEMBERED_FOR => Some(login),
            _ => None,
        }
    }
}

pub(super) struct Accounts {
    /// Headers are looked up by a hash with this key, so that the time of a lookup says nothing about a secret.
    key: String,
    all: BTreeMap<Vec<u8>, (Instant, Arc<Account>)>,
}

impl Accounts {
    pub(super) fn new(key: String) -> Accounts {
        Accounts { key, all: BTreeMap::new() }
    }

    pub(super) fn of(&mut self, header: &str, now: Instant) -> Arc<Account> {
        let name = Hash::Sha256.sign(self.key.as_bytes(), header.as_bytes());
        if self.all.len() >= ACCOUNTS_MAX && !self.all.contains_key(&name) {
            let worth = |(used, account): &(Instant, Arc<Account>)| (matches!(account.verdict(), LoginState::Accepted { .. }), *used);
            let least = self.all.iter().min_by_key(|(_, entry)| worth(entry)).map(|(name, _)| name.clone());
            self.all.remove(&least.unwrap_or_default());
        }
        let (used, account) = self.all.entry(name).or_insert_with(|| (now, Account::new()));
        *used = now;
        Arc::clone(account)
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.all.retain(|_, (used, _)| now.saturating_duration_since(*used) < ACCOUNT_IDLE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_remembered_for_a_minute_and_wrong_ones_do_not_push_it_out() {
        let (mut accounts, now) = (Accounts::new("key".into()), Instant::now());
        accounts.of("right", now).judge(LoginState::Accepted { login: Login::default(), at: now });
        let later = now + LOGIN_REMEMBERED_FOR / 2;
        (0..2 * ACCOUNTS_MAX).for_each(|n| accounts.of(&n.to_string(), later).judge(LoginState::Refused));
        assert_eq!(accounts.all.len(), ACCOUNTS_MAX);
        assert!(accounts.of("right", later).login(later).is_some());
        assert!(accounts.of("right", later).login(now + LOGIN_REMEMBERED_FOR).is_none());
        accounts.expire(later + ACCOUNT_IDLE_MAX);
        assert!(accounts.all.is_empty());
    }

    #[test]
    fn a_user_is_known_for_a_second_or_until_the_next_change() {
        let (account, now) = (Account::new(), Instant::now());
        assert_eq!(account.user(now, 0), None);
        account.recognize(Some(Recognition { user: "ann".into(), at: now, changes: 7 }));
        assert_eq!(account.user(now + HOSTS_CHECKED_EVERY / 2, 7).as_deref(), Some("ann"));
        assert_eq!([account.user(now + HOSTS_CHECKED_EVERY, 7), account.user(now, 8)], [None, None]);
    }

    #[test]
    fn credentials_need_a_mechanism_of_their_kind() {
        let user = |header, mechanism: &str| Credentials::parse(header, &[mechanism.to_owned()]).map(|given| given.user).ok();
        // ann:a:b
        assert_eq!(user("basic YW5uOmE6Yg==", "PLAIN"), Some(Some("ann".to_owned())));
        assert_eq!(user("Bearer x", "OAUTHBEARER"), Some(None));
        assert_eq!(user("Basic YW5uOmE6Yg==", "OAUTHBEARER"), None);
        assert_eq!(["", "Basic", "Basic !", "Basic YW5u", "Bearer x"].map(|header| user(header, "PLAIN")), [const { None }; 5]);
    }
}
