//! `Service`: checks logins at the broker, keeps the Kafka clients of users between requests, and runs each request as its user. May block.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use coreline_client::Cluster;
use coreline_client::produce::Producer;
use coreline_reports::embed::{self, Login, NoClient, Room};
use coreline_reports::rights;
use coreline_schema::Parsers;

use super::accounts::{Account, Accounts, Credentials, LoginState, Recognition};
use super::answer::{Answer, Refusal};
use super::limits::{CLIENT_REST_MAX, KNOWN_ROUTES_MAX, MEMORY_BYTES_MAX, OPERATION_MAX, RESTING_CLIENTS_MAX};
use super::query::Query;
use super::route::Route;
use super::{Options, consume, offsets, produce, schemas, topics};
use crate::memory::{Lease, Memory};
use crate::sessions::Failures;
use crate::site::random_token;
use crate::{Process, locked};

/// Quotas and the latency samples know the port by this name.
const CLIENT_ID: &str = "coreline-http";

pub(super) struct Service {
    pub(super) options: Options,
    pub(super) process: Box<dyn Process>,
    pub(super) memory: Memory,
    pub(super) accounts: Mutex<Accounts>,
    /// The account of everybody if the listener has no SASL.
    pub(super) anonymous: Arc<Account>,
    failures: Mutex<Failures>,
    /// For records. The registry has a child process of its own, so neither waits for the other.
    parsers: Parsers,
    /// The most recently used first.
    resting: Mutex<VecDeque<(Instant, Link)>>,
}

/// A Kafka client with its share of the memory.
struct Link {
    account: Arc<Account>,
    client: Cluster,
    lease: Arc<Lease>,
    producer: Option<Producer>,
    spreads: produce::Spreads,
    recognition: Option<Recognition>,
}

/// A request of a known user.
pub(super) struct Request {
    pub(super) route: Route,
    pub(super) query: Query,
    /// The media type of the body, or without a body that of the response.
    pub(super) media: &'static str,
    pub(super) body: Vec<u8>,
    pub(super) account: Arc<Account>,
    pub(super) login: Login,
    /// Holds the body, and what is made of it.
    pub(super) lease: Lease,
}

/// A request while it is answered.
pub(super) struct Call<'a> {
    pub(super) request: &'a Request,
    pub(super) cluster: &'a mut Cluster,
    /// Kept with the client, so that a request needs no new producer id.
    pub(super) producer: &'a mut Option<Producer>,
    pub(super) spreads: &'a mut produce::Spreads,
    pub(super) parsers: &'a Parsers,
    pub(super) has_left: &'a dyn Fn() -> bool,
    pub(super) process: &'a dyn Process,
}

impl Call<'_> {
    /// Brokers refuse records and commits there with errors that only make a client try again.
    pub(super) fn refuse_on_standby(&mut self) -> Result<(), Refusal> {
        let is_standby = coreline_reports::standby::is_standby(self.cluster);
        if is_standby { Err(Refusal::new(503, coreline_wire::message::standby::REFUSAL)) } else { Ok(()) }
    }

    /// Makes sure that the request may hold this much in all.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), Refusal> {
        if self.request.lease.admit(bytes) { Ok(()) } else { Err(Refusal::no_memory()) }
    }
}

impl Service {
    pub(super) fn new(options: Options, process: Box<dyn Process>) -> io::Result<Service> {
        Ok(Service {
            options,
            process,
            memory: Memory::of(MEMORY_BYTES_MAX),
            accounts: Mutex::new(Accounts::new(random_token()?)),
            anonymous: Account::new(),
            failures: Mutex::default(),
            parsers: Parsers::new(),
            resting: Mutex::default(),
        })
    }

    /// Asks the broker about credentials, and notes its verdict in their account.
    pub(super) fn log_in(&self, account: &Arc<Account>, credentials: Credentials, peer: IpAddr) -> Result<Login, Refusal> {
        let user = credentials.user.as_deref();
        // Only new credentials are a guess. So a client that repeats an old password does not lock out the others on its host.
        let is_guess = matches!(account.verdict(), LoginState::Untried);
        if is_guess && !locked(&self.failures).admit(peer, Instant::now()) {
            self.process.login_failed(user, peer, "too many failed logins from this address");
            return Err(Refusal::new(429, "Too many failed logins from your address. Wait a minute."));
        }
        let mut tries = credentials.logins.into_iter().map(|login| self.connect(account, &login).map(|link| (link, login)));
        let Some(outcome) = tries.find(|outcome| !matches!(outcome, Err(Refusal { code: 401, .. }))) else {
            self.forget(account);
            self.process.login_failed(user, peer, "wrong user, password or token");
            return Err(Refusal::new(
                401,
                if user.is_some() { "Wrong user or password." } else { "The token is not accepted. It may have expired." },
            ));
        };
        if is_guess {
            locked(&self.failures).forgive(peer);
        }
        let (link, login) = outcome.inspect_err(|refusal| {
            if refusal.status() == 403 {
                self.process.login_failed(user, peer, "an ACL with a host applies to the user");
            }
        })?;
        account.judge(LoginState::Accepted { login: login.clone(), at: Instant::now() });
        // After a repeated check the account has clients already, and those have producer ids.
        if is_guess {
            self.rest(link);
        }
        Ok(login)
    }

    /// The answer to a request that needs no Kafka client. Does not block.
    pub(super) fn answer_at_once(&self, request: &Request) -> Option<Answer> {
        let Route::SchemaRead(read) = &request.route else { return None };
        let user = request.account.user(Instant::now(), self.process.changes())?;
        schemas::read_known(read, &request.query, |query| self.process.known_schema(&user, query))
    }

    pub(super) fn answer(&self, request: &Request, has_left: &dyn Fn() -> bool) -> Result<Answer, Refusal> {
        let result = self.link(&request.account, &request.login).and_then(|mut link| {
            link.client.set_timeout(OPERATION_MAX);
            let mut result = run(&mut Call {
                request,
                cluster: &mut link.client,
                producer: &mut link.producer,
                spreads: &mut link.spreads,
                parsers: &self.parsers,
                has_left,
                process: &*self.process,
            });
            if result.is_err() || link.client.known_routes() > KNOWN_ROUTES_MAX {
                link.client.forget_routes();
            }
            if link.lease.is_large() || request.lease.is_large() {
                self.process.give_back_memory();
            }
            if link.lease.release() {
                result = result.map_err(|_| Refusal::no_memory());
            }
            self.rest(link);
            result
        });
        result.inspect_err(|refusal| {
            if refusal.code == 401 {
                self.forget(&request.account);
            }
        })
    }

    fn link(&self, account: &Arc<Account>, login: &Login) -> Result<Link, Refusal> {
        let mut resting = locked(&self.resting);
        let rested = resting.iter().position(|(_, link)| Arc::ptr_eq(&link.account, account)).and_then(|at| resting.remove(at));
        drop(resting);
        let Some((_, mut link)) = rested else { return self.connect(account, login) };
        if link.recognition.as_ref().is_some_and(|known| known.holds(Instant::now(), self.process.changes())) {
            return Ok(link);
        }
        match link.check(self.process.changes()) {
            // The broker closes the connections of a deleted user, and idle ones.
            Err(refusal) if refusal.status() == 503 => self.connect(account, login),
            checked => checked.map(|()| link),
        }
    }

    /// Logs in at the broker; a refusal is 401.
    fn connect(&self, account: &Arc<Account>, login: &Login) -> Result<Link, Refusal> {
        let lease = Arc::new(self.memory.empty_lease());
        let route = self.process.route().map_err(|why| down(&why))?;
        let client = embed::connect(CLIENT_ID, route, login, lease.clone()).map_err(|error| match error {
            NoClient::Refused => Refusal::new(401, "The broker no longer accepts this login."),
            NoClient::Unreachable(why) => down(&why),
        })?;
        let mut link = Link { account: Arc::clone(account), client, lease, producer: None, spreads: VecDeque::new(), recognition: None };
        link.check(self.process.changes())?;
        Ok(link)
    }

    fn rest(&self, link: Link) {
        let mut resting = locked(&self.resting);
        resting.push_front((Instant::now(), link));
        resting.truncate(RESTING_CLIENTS_MAX);
    }

    fn forget(&self, account: &Arc<Account>) {
        account.judge(LoginState::Refused);
        account.recognize(None);
        locked(&self.resting).retain(|(_, link)| !Arc::ptr_eq(&link.account, account));
    }

    /// Forgets the secrets and closes the connections that nobody uses.
    pub(super) fn sweep(&self, now: Instant) {
        locked(&self.accounts).expire(now);
        locked(&self.resting).retain(|(since, _)| now.saturating_duration_since(*since) < CLIENT_REST_MAX);
    }
}

impl Link {
    /// Runs before a request if the metadata has changed, which has topics, leaders and rights, and once a second.
    fn check(&mut self, changes: u64) -> Result<(), Refusal> {
        self.client.forget_routes();
        let caller = rights::caller(&mut self.client).map_err(|failure| down(failure.sentence().unwrap_or_default()))?;
        if caller.is_bound_to_hosts {
            let why = "brokers see the address of this port, not yours. Use a Kafka client, or another user.";
            return Err(Refusal::new(40301, format!("An ACL with a host applies to {}, and {why}", caller.user)));
        }
        self.recognition = Some(Recognition { user: caller.user.into(), at: Instant::now(), changes });
        // The broker answers without a request by the name alone, and would miss the rules of groups.
        self.account.recognize(self.recognition.clone().filter(|_| !caller.has_groups));
        Ok(())
    }
}

fn down(why: &str) -> Refusal {
    Refusal::new(503, format!("This node does not answer. It may be starting, stopping, or waiting for its cluster ({why})."))
}

fn run(call: &mut Call<'_>) -> Result<Answer, Refusal> {
    let request = call.request;
    match &request.route {
        Route::SchemaRead(read) => schemas::read(call, read),
        Route::SchemaChange(change) => schemas::change(call, change),
        Route::Brokers => topics::brokers(call),
        Route::Topics => topics::list(call),
        Route::Topic { topic } => topics::describe(call, topic),
        Route::Partitions { topic } => topics::partitions(call, topic),
        Route::Partition { partition } => topics::partition(call, partition),
        Route::Bounds { partition } => topics::bounds(call, partition),
        Route::Produce { topic, partition } => produce::answer(call, topic, *partition),
        Route::Consume { partition } => consume::answer(call, partition),
        Route::Offsets { group } => offsets::read(call, group),
        Route::Commit { group } => offsets::commit(call, group),
    }
}
