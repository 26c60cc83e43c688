//! The HTTP API on `http.listen`: Confluent's schema registry, the produce requests of its REST proxy, and reads without state.
//!
//! Like the console it is a Kafka client with each user's own login, so the broker decides about rights and quotas. It stores nothing.
//!
//! | file, in the order of a request | owns |
//! |---|---|
//! | `server` | connections, headers, bodies, and the threads that do the work |
//! | `route`, `query`, `media` | paths; their parameters; media types and formats |
//! | `accounts`, `service` | credentials and what the broker has said about them; the Kafka clients of users |
//! | `schemas/` | the registry's paths, as requests to the broker |
//! | `records`, `produce`, `delivery` | the body of a produce request; answering it; its batches and their results |
//! | `consume`, `offsets`, `topics` | reading records; the positions of groups; lists of topics and partitions |
//! | `coding`, `raw` | keys and values between JSON and bytes; JSON that stays text |
//! | `answer`, `counts`, `limits` | responses and errors; metrics; all bounds |

mod accounts;
mod answer;
mod coding;
mod consume;
mod counts;
mod delivery;
mod limits;
mod media;
mod offsets;
mod produce;
mod query;
mod raw;
mod records;
mod route;
mod schemas;
mod server;
mod service;
mod topics;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

pub use self::counts::{Counted, Counts};
use crate::{Process, Work};

/// Connections that the kernel should hold until they are accepted.
pub const BACKLOG: i32 = (limits::CONNECTIONS_MAX + limits::REFUSALS_MAX) as i32;

/// The settings of the port.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The SASL mechanisms of its listener. Without SASL there is no login.
    pub mechanisms: Option<Vec<String>>,
    /// Names by which clients may reach it without a login, beside `localhost` and those of the certificate.
    pub host_names: Vec<String>,
}

/// Serves on a port until the process ends, and returns its address. Without requests, that is one sleeping thread.
pub fn start(port: TcpListener, options: Options, process: Box<dyn Process>) -> std::io::Result<(SocketAddr, Arc<Counts>)> {
    let address = port.local_addr()?;
    let service = service::Service::new(options, process)?;
    let counts = Arc::new(Counts::default());
    let shared = Arc::clone(&counts);
    std::thread::Builder::new().name("http".into()).spawn(move || {
        service.process.lower_thread(Work::Pages);
        if let Err(error) = server::run(port, service, shared) {
            tracing::warn!(%error, "the HTTP API has stopped");
        }
    })?;
    Ok((address, counts))
}
