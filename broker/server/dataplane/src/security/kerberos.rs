//! `Kerberos`: the listeners with GSSAPI, and the one thread that checks their tickets.
//!
//! The library reads the keytab and writes the replay cache for each ticket. If a file system hangs, only that thread and the logins with
//! GSSAPI wait, and those for a limited time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};

use coreline_auth::kerberos::{Acceptor, Cause, Failure, MECHANISM, Offered};
use futures_channel::oneshot;

use super::kerberos_rules::LocalRules;
use super::logins::Refusal;
use super::oauth_https::without_signals;
use super::sasl::{Basis, Identity};
use super::sasl_messages::is_name;
use crate::config::Config;
use crate::config::kerberos::{RULES_KEY, ServiceKeys};
use crate::limits::KERBEROS_CHECKS_QUEUED_MAX;
use crate::request::Principal;

/// In the data directory, which is writable under every sandbox and outlasts a restart. It has hashes, and no tickets.
const REPLAY_CACHE: &str = "kerberos.rcache2";
/// How the principal of a client without a name begins (RFC 8062).
const ANONYMOUS: &str = "WELLKNOWN/ANONYMOUS@";

type Check = Box<dyn FnOnce() + Send>;

/// Shared by all shards. The default has no listeners.
#[derive(Debug, Default)]
pub struct Kerberos {
    services: BTreeMap<String, Arc<Service>>,
    /// The thread ends when this is dropped.
    checks: Option<SyncSender<Check>>,
}

/// The keys and the rules of one listener.
#[derive(Debug)]
pub(super) struct Service {
    acceptor: Acceptor,
    rules: LocalRules,
}

impl Kerberos {
    /// Loads the library and starts the thread, if a listener offers GSSAPI. Blocks; the error is a sentence for the operator.
    pub fn start(config: &Config) -> Result<Kerberos, String> {
        let services = services(config)?;
        if services.is_empty() {
            return Ok(Kerberos::default());
        }
        let (checks, queue) = mpsc::sync_channel::<Check>(KERBEROS_CHECKS_QUEUED_MAX);
        let run = move || queue.into_iter().for_each(|check| check());
        without_signals(|| std::thread::Builder::new().name("kerberos".into()).spawn(run))
            .map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Kerberos { services, checks: Some(checks) })
    }

    /// What a start would refuse in the settings, the keytabs and the installed library.
    pub fn check_files(config: &Config) -> Result<(), String> {
        services(config).map(drop)
    }

    /// Runs a check for a listener on the thread. `None` if the queue is full.
    pub(super) async fn run<T: Send + 'static>(&self, listener: &str, check: impl FnOnce(&Service) -> T + Send + 'static) -> Option<T> {
        let service = Arc::clone(self.services.get(listener)?);
        let (done, outcome) = oneshot::channel();
        let check = move || {
            if !done.is_canceled() {
                // The login may have given up meanwhile.
                let _ = done.send(check(&service));
            }
        };
        self.checks.as_ref()?.try_send(Box::new(check)).ok()?;
        outcome.await.ok()
    }
}

fn services(config: &Config) -> Result<BTreeMap<String, Arc<Service>>, String> {
    let load = |name: &String| Ok((name.clone(), Arc::new(Service::load(config, name).map_err(|why| format!("listener {name}: {why}"))?)));
    config.listeners_with(MECHANISM).map(|listener| load(&listener.name)).collect()
}

impl Service {
    fn load(config: &Config, listener: &str) -> Result<Service, String> {
        let ServiceKeys { service, keytab } = config.service_keys(listener)?;
        let acceptor = Acceptor::new(service, &keytab, &config.data_dir().join(REPLAY_CACHE)).map_err(|failure| failure.to_string())?;
        let rules = LocalRules::parse(&config.of_listener(listener).sasl_kerberos_principal_to_local_rules, acceptor.default_realm());
        Ok(Service { acceptor, rules: rules.map_err(|why| format!("{RULES_KEY}: {why}"))? })
    }

    /// Checks the first message, which has the ticket.
    pub(super) fn accept(&self, message: &[u8]) -> Result<(Vec<u8>, Offered), Refusal> {
        self.acceptor.accept(message).map_err(|failure| refusal(None, failure))
    }

    /// Checks the last message. As in Kafka, the session outlasts the ticket.
    pub(super) fn finish(&self, offered: Offered, message: &[u8]) -> Result<Identity, Refusal> {
        let client = offered.client().to_owned();
        let ends_s = offered.finish(message).map_err(|failure| refusal(Some(client.clone()), failure))?;
        let refuse = |reason, detail| Refusal { detail, ..Refusal::of(client.clone(), reason) };
        if client.starts_with(ANONYMOUS) {
            return Err(refuse("the ticket is anonymous", String::new()));
        }
        let name = self.rules.apply(&client).map_err(|why| refuse("sasl.kerberos.principal.to.local.rules give no name", why))?;
        if !is_name(&name) {
            return Err(refuse("the user's name is too long", String::new()));
        }
        // A ticket whose end is not known makes no delegation token.
        let basis = Basis::Ticket { principal: client.into(), ends_ms: ends_s.map_or(0, |seconds| i64::from(seconds) * 1000) };
        Ok(Identity { principal: Principal::user(name), basis, valid_for: None })
    }
}

fn refusal(claimed: Option<String>, Failure { cause, detail }: Failure) -> Refusal {
    let reason = match cause {
        Cause::Clock => "the clock of this broker differs from the client's or the KDC's by more than clockskew in krb5.conf",
        Cause::Expired => "the ticket has expired by this broker's clock",
        Cause::Replay => "the login is a replay of an earlier one",
        Cause::KeyVersion => "the keytab lacks the ticket's version of the key, so the keytab or the ticket is old",
        Cause::WrongKey => "the key in the keytab is wrong for the ticket, or the ticket is damaged",
        Cause::Service => "the ticket is for an unknown service name; check the client's sasl.kerberos.service.name and the host name",
        Cause::Keytab => "the keytab has no key for the ticket",
        Cause::Host => "this broker cannot check tickets now; check its keytab and the disk of its data directory",
        Cause::Malformed => "the Kerberos message is cut short or malformed",
        Cause::NoTicket | Cause::NoKdc | Cause::Other => "the Kerberos library has refused the login",
    };
    Refusal { claimed, reason, detail, is_undecided: cause == Cause::Host }
}
