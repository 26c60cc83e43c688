//! `Site`: finds the user and the page of a request, and keeps the Kafka clients of sessions between requests.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use coreline_auth::secret::Secret;
use coreline_health::health::Caller;
use coreline_reports::embed::{self, Cluster, Command, Login, NoClient, Ran};
use coreline_reports::rights::caller;

use crate::guard::{self, Claims};
use crate::layout::Page;
use crate::limits::{CLIENT_REST_MAX, PAGE_BYTES, RESTING_CLIENTS_MAX};
use crate::memory::{Lease, Memory};
use crate::offers::Offers;
use crate::outlet::Outlet;
use crate::params::Params;
use crate::reply::{Reply, Trouble};
use crate::sessions::{Failures, Session, Sessions};
use crate::{Options, Process, Work, changes, locked, login, outage, pages};

pub(crate) struct Request {
    pub(crate) is_post: bool,
    /// Sent by the script of a live page, not by the user.
    pub(crate) is_refresh: bool,
    /// The form comes from a page with TLS, which may be a proxy's.
    pub(crate) is_https: bool,
    pub(crate) path: String,
    pub(crate) params: Params,
    pub(crate) session: Option<Arc<Session>>,
    pub(crate) peer: IpAddr,
    /// See [`Site::cookie_name`].
    pub(crate) cookie_name: String,
}

impl Request {
    pub(crate) fn work(&self) -> Work {
        let is_search = self.path.trim_end_matches('/') == "/records" && self.params.has("q");
        if self.session.is_some() && (is_search || self.is_export()) { Work::Search } else { Work::Pages }
    }

    /// A download of all records that the form selects.
    pub(crate) fn is_export(&self) -> bool {
        self.path.trim_end_matches('/') == "/records/export" && !self.params.has("list")
    }

    pub(crate) fn is_download(&self) -> bool {
        matches!(self.path.trim_end_matches('/'), "/record/download" | "/records/download" | "/records/export")
    }

    pub(crate) fn check_token(&self, session: &Session) -> Result<(), Trouble> {
        match !self.is_post || Secret::new(&session.token).matches(self.params.get("token").as_bytes()) {
            true => Ok(()),
            false => Err(Trouble::new(403, "This form is from an earlier session, so nothing was done. Load its page again.")),
        }
    }
}

pub(crate) struct Site {
    pub(crate) options: Options,
    pub(crate) process: Box<dyn Process>,
    pub(crate) memory: Memory,
    pub(crate) sessions: Mutex<Sessions>,
    pub(crate) failures: Mutex<Failures>,
    /// The session of all browsers without SASL. With SASL only its token is used, for the login form.
    pub(crate) anonymous: Arc<Session>,
    address: SocketAddr,
    has_tls: bool,
    resting: Mutex<VecDeque<(Arc<Session>, Instant, Link)>>,
}

/// A Kafka client with its share of the memory.
pub(crate) struct Link {
    pub(crate) client: Cluster,
    pub(crate) lease: Arc<Lease>,
    is_on_standby: bool,
}

/// A request of a known user while it is answered.
pub(crate) struct Visit<'a> {
    pub(crate) site: &'a Site,
    pub(crate) request: &'a Request,
    pub(crate) params: &'a Params,
    pub(crate) session: &'a Arc<Session>,
    pub(crate) outlet: &'a Outlet,
    pub(crate) offers: Offers,
    /// As the broker has said when this request got its client.
    pub(crate) is_on_standby: bool,
    link: Option<Link>,
}

/// 256 random bits as text.
pub(crate) fn random_token() -> io::Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(format!("the system gives no random numbers: {error}")))?;
    Ok(coreline_reports::coding::hex(&bytes))
}

impl Site {
    pub(crate) fn new(options: Options, process: Box<dyn Process>, address: SocketAddr) -> io::Result<Site> {
        Ok(Site {
            has_tls: process.tls().is_some(),
            options,
            process,
            memory: Memory::default(),
            sessions: Mutex::default(),
            failures: Mutex::default(),
            anonymous: Arc::new(Session { user: "ANONYMOUS".into(), token: random_token()?, ..Session::default() }),
            address,
            resting: Mutex::default(),
        })
    }

    pub(crate) fn has_login(&self) -> bool {
        self.options.mechanisms.is_some()
    }

    pub(crate) fn admit(&self, claims: Claims<'_>) -> Result<(), Trouble> {
        let is_listed = |name: &str| self.options.host_names.iter().any(|known| known.eq_ignore_ascii_case(name));
        guard::check(claims, self.address.ip(), self.has_tls, &|name| is_listed(name) || self.process.has_certificate_for(name))
    }

    /// Browsers send the cookies of a host to all its ports (RFC 6265, 8.5), and one host may lead to several nodes. In containers and
    /// behind tunnels they all listen on the same port, so only the port in the browser's `Host` tells them apart.
    pub(crate) fn cookie_name(&self, host: &str) -> String {
        let own = self.address.port();
        match host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok()) {
            Some(seen) if seen != own => format!("coreline-{own}-{seen}"),
            _ => format!("coreline-{own}"),
        }
    }

    pub(crate) fn session(&self, cookies: &str, cookie_name: &str, is_refresh: bool) -> Option<Arc<Session>> {
        if !self.has_login() {
            return Some(Arc::clone(&self.anonymous));
        }
        let (_, cookie) = cookies.split(';').filter_map(|pair| pair.trim().split_once('=')).find(|pair| pair.0 == cookie_name)?;
        locked(&self.sessions).find(cookie, is_refresh, Instant::now())
    }

    /// Blocks.
    pub(crate) fn answer(&self, request: &Request, outlet: &Outlet) -> Result<Reply, Trouble> {
        let _page = self.memory.lease(PAGE_BYTES)?;
        if request.path == "/login" {
            return Ok(login::answer(self, request));
        }
        let Some(session) = &request.session else { return Ok(login::ask(request, false)) };
        let mut visit = Visit {
            site: self,
            request,
            params: &request.params,
            session,
            outlet,
            offers: Offers::default(),
            is_on_standby: false,
            link: None,
        };
        let mut result = request.check_token(session).and_then(|()| visit.route());
        if let Some(mut link) = visit.link.take() {
            link.client.forget_routes();
            if link.lease.is_large() {
                self.process.give_back_memory();
            }
            if link.lease.release() {
                result = result.map_err(|_| Trouble::no_memory());
            }
            let mut resting = locked(&self.resting);
            resting.push_front((Arc::clone(session), Instant::now(), link));
            resting.truncate(RESTING_CLIENTS_MAX);
        }
        Ok(result.unwrap_or_else(|trouble| match trouble.status {
            401 => {
                self.end(session);
                login::ask(request, true)
            }
            _ => Page::of_trouble(&request.path, &trouble, !request.is_post && !request.is_download()).reply(&visit),
        }))
    }

    /// Logs in at the broker. Returns the user's name too; a refusal is 401.
    pub(crate) fn connect(&self, login: &Login) -> Result<(Link, String), Trouble> {
        let down = |why| {
            let why = format!("This node does not answer. It may be starting, stopping, or waiting for its cluster ({why}).");
            Trouble { is_passing: true, ..Trouble::new(503, why) }
        };
        let lease = Arc::new(self.memory.lease(0)?);
        let route = self.process.route().map_err(down)?;
        let mut client = embed::connect("coreline-console", route, login, lease.clone()).map_err(|error| match error {
            NoClient::Refused => Trouble::new(401, "The broker has refused this login."),
            NoClient::Unreachable(why) => down(why),
        })?;
        let caller = caller(&mut client)?;
        Ok((Link { client, lease, is_on_standby: caller.is_on_standby }, welcome(caller)?))
    }

    /// The broker closes the connections of a deleted user, so a client that has rested is asked first.
    fn link(&self, session: &Arc<Session>) -> Result<Link, Trouble> {
        let mut resting = locked(&self.resting);
        let rested = resting.iter().position(|entry| Arc::ptr_eq(&entry.0, session)).and_then(|at| resting.remove(at));
        drop(resting);
        if let Some((_, _, mut link)) = rested
            && let Ok(caller) = caller(&mut link.client)
        {
            link.is_on_standby = caller.is_on_standby;
            return welcome(caller).map(|_| link);
        }
        Ok(self.connect(&session.login)?.0)
    }

    pub(crate) fn end(&self, session: &Arc<Session>) {
        locked(&self.sessions).end(session);
        locked(&self.resting).retain(|entry| !Arc::ptr_eq(&entry.0, session));
    }

    /// Forgets the secrets and closes the connections that nobody uses.
    pub(crate) fn sweep(&self, now: Instant) {
        locked(&self.sessions).expire(now);
        locked(&self.resting).retain(|entry| now.duration_since(entry.1) < CLIENT_REST_MAX);
    }
}

fn welcome(Caller { user, is_bound_to_hosts, .. }: Caller) -> Result<String, Trouble> {
    let why = "brokers see the console's address, not your browser's. Use the command line, or another user.";
    if is_bound_to_hosts { Err(Trouble::new(403, format!("An ACL with a host applies to {user}, and {why}"))) } else { Ok(user) }
}

impl Visit<'_> {
    fn route(&mut self) -> Result<Reply, Trouble> {
        let request = self.request;
        self.params.check_lengths(if request.path == "/change/produce" { &["key", "value", "headers"] } else { &["previewed"] })?;
        match (request.path.strip_prefix("/change/"), request.is_post) {
            (None, true) if request.path == "/logout" => Ok(login::leave(self)),
            (None, true) => Err(Trouble::new(405, "This page takes no form.")),
            (change, _) => {
                // Before any page, because some of them show errors in place.
                self.kafka()?;
                let reply = if let Some(name) = change { changes::answer(self, name) } else { pages::answer(self) };
                reply.map_err(|trouble| outage::explained(self, trouble))
            }
        }
    }

    pub(crate) fn take_link(&mut self) -> Result<Link, Trouble> {
        let link = self.link.take().map_or_else(|| self.site.link(self.session), Ok)?;
        self.is_on_standby = link.is_on_standby;
        Ok(link)
    }

    /// The user's client.
    pub(crate) fn kafka(&mut self) -> Result<&mut Cluster, Trouble> {
        let link = self.take_link()?;
        Ok(&mut self.link.insert(link).client)
    }

    /// Runs a command as the user.
    pub(crate) fn run(&mut self, words: &[String], input: Vec<u8>) -> Result<Ran, Trouble> {
        Ok(self.site.process.run(Command::new(self.take_link()?.client, words, input)))
    }

    /// This page with some fields changed.
    pub(crate) fn here(&self, changed: &[(&str, &str)]) -> String {
        self.params.link(&self.request.path, changed)
    }
}
