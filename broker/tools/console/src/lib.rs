//! The web console: pages for topics, records, schemas, groups, latency and access, served from the broker's process.
//!
//! It is a Kafka client with its user's own login, so ACLs, quotas and the audit log apply as to any client. It reads through
//! `coreline_reports`, and makes each change by running the command that it shows. Of the broker and the command line it knows only
//! [`Process`].
//!
//! | file, in the order of a request | owns |
//! |---|---|
//! | `server`, `message` | headers, bodies, and the threads that do the work |
//! | `guard` | which requests come from the console's own pages |
//! | `site`, `login`, `sessions` | routes, and who the user is |
//! | `pages/`, `changes/` | what is shown, and the forms |
//! | `offers`, `outage` | which changes a user is offered; which node is to blame for a gap |
//! | `records/` | finding records and showing their bytes |
//! | `layout`, `parts`, `sorting`, `params`, `times`, `reply` | the frame and parts of pages; fields of requests; responses |
//! | `outlet` | downloads that are sent while they are made |
//! | `limits`, `memory`, `pace` | all bounds, and sharing the CPU |
//! | [`api`] | a second port, for programs: schemas and records |

pub mod api;
mod changes;
mod guard;
mod layout;
mod limits;
mod login;
mod memory;
mod message;
mod offers;
mod outage;
mod outlet;
mod pace;
mod pages;
mod params;
mod parts;
mod records;
mod reply;
mod server;
mod sessions;
mod site;
mod sorting;
mod times;

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coreline_registry::{Query, SubjectVersion};
use coreline_reports::embed::{Command, Ran, Route};

pub use records::sieve::Schemas;

/// The settings of a console.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The SASL mechanisms of its listener. Without SASL there is no login.
    pub mechanisms: Option<Vec<String>>,
    /// All changes are refused.
    pub is_read_only: bool,
    /// Names by which browsers may reach it, beside `localhost` and those of the certificate.
    pub host_names: Vec<String>,
    /// Where it finds schemas to decode records.
    pub schemas: Schemas,
    /// Its node serves the schema registry over HTTP.
    pub has_http: bool,
}

/// What a thread of the console does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Short work that must go on while the host is busy: somebody wants to know why it is.
    Pages,
    /// Long work, for time that nobody else wants.
    Search,
}

/// What the console needs from the process that it runs in.
pub trait Process: Send + Sync {
    /// The way to the nodes, with the present certificates. May block.
    fn route(&self) -> Result<Route, String>;
    /// The present certificate for browsers, if there is one.
    fn tls(&self) -> Option<Arc<rustls::ServerConfig>>;
    /// Whether that certificate is for this host.
    fn has_certificate_for(&self, host: &str) -> bool;
    /// Records a failed login with the browser's address. A token has no user.
    fn login_failed(&self, user: Option<&str>, browser: IpAddr, reason: &str);
    /// Lowers the priority of the calling thread and of those that it starts.
    fn lower_thread(&self, work: Work);
    /// Returns the memory that the calling thread has freed to the system.
    fn give_back_memory(&self);
    /// Runs a command of the command line on the calling thread.
    fn run(&self, command: Command<'_>) -> Ran;
    /// The broker's time of day in milliseconds since 1970, which is right also if the host's clock is not.
    fn now_ms(&self) -> i64;
    /// A number that grows whenever the broker's metadata or settings change: its topics, or whether it accepts a login.
    fn changes(&self) -> u64;
    /// The broker's answer to this user's query by id or GUID, if that is a schema and needs no request. Does not block.
    fn known_schema(&self, user: &str, query: Query) -> Option<SubjectVersion>;
}

/// Serves on a port until the process ends, and returns its address. Until the first connection, that is one sleeping thread.
pub fn start(port: TcpListener, options: Options, process: Box<dyn Process>) -> std::io::Result<SocketAddr> {
    let address = port.local_addr()?;
    let site = Arc::new(site::Site::new(options, process, address)?);
    std::thread::Builder::new().name("console".into()).spawn(move || {
        site.process.lower_thread(Work::Pages);
        if let Err(error) = server::run(port, site) {
            tracing::warn!(%error, "the console has stopped");
        }
    })?;
    Ok(address)
}

/// A page that has panicked leaves the tables usable.
fn locked<T>(table: &Mutex<T>) -> MutexGuard<'_, T> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
}
