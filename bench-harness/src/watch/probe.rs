//! `Probe`: asks one node every second whether it is there, and finds out why it refuses the watcher. Dropping it ends its thread.
//!
//! Records cannot tell that: with `acks=all`, a follower that stands still holds up the partitions of every leader.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coreline_text::visible::harmless;

use super::{SECOND, locked};
use crate::admin::Admin;
use crate::client::obstacle::Obstacle;
use crate::client::stream::Tls;
use crate::clock::now_ns;
use crate::error::BenchError;

const EVERY: Duration = Duration::from_secs(1);
/// After so long without an answer it connects anew.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time between two logins to a node that answers. Each costs it a hash, and each refusal a line in its log.
const LOGIN_EVERY_NS: u64 = 3 * SECOND;

/// What a probe knows of its node.
#[derive(Clone, Debug, Default)]
pub(super) struct Answers {
    /// When the node has answered last, or else when the probe began. A refusal is an answer.
    pub(super) answered_ns: u64,
    /// When the first question was asked that it has not answered.
    pub(super) asked_ns: Option<u64>,
    /// When a connection has failed last; 0 if none has.
    pub(super) failed_ns: u64,
    /// The error of the last attempt, if that was not an answer.
    pub(super) failure: Option<String>,
    /// Why a new connection fails, although an older one may still work.
    pub(super) obstacle: Option<(Obstacle, String)>,
    /// The last two round trips.
    round_trips_ns: [u64; 2],
    /// A new connection is to be tried.
    is_doubted: bool,
}

impl Answers {
    /// The time that its answers take. One pause does not count.
    pub(super) fn usual_ns(&self) -> u64 {
        self.round_trips_ns[0].min(self.round_trips_ns[1])
    }
}

pub(super) struct Probe {
    answers: Arc<Mutex<Answers>>,
    _alive: SyncSender<()>,
}

/// The state of its thread.
struct Asker {
    address: SocketAddr,
    access: Option<Tls>,
    answers: Arc<Mutex<Answers>>,
    connection: Option<Admin>,
    opened_ns: u64,
    /// The node has hung up after the greeting at the last attempt.
    has_hung_up: bool,
}

impl Probe {
    pub(super) fn start(address: SocketAddr, access: Option<Tls>) -> Result<Probe, BenchError> {
        let (_alive, ended) = sync_channel(0);
        let answers = Arc::new(Mutex::new(Answers { answered_ns: now_ns(), ..Answers::default() }));
        let mut asker = Asker { address, access, answers: Arc::clone(&answers), connection: None, opened_ns: 0, has_hung_up: false };
        super::spawn("probe", move || {
            asker.ask();
            while ended.recv_timeout(EVERY) == Err(RecvTimeoutError::Timeout) {
                asker.ask();
            }
        })?;
        Ok(Probe { answers, _alive })
    }

    pub(super) fn answers(&self) -> Answers {
        locked(&self.answers).clone()
    }

    /// The load thread's connections fail. That of the probe may be from before a new password or certificate.
    pub(super) fn doubt(&self) {
        locked(&self.answers).is_doubted = true;
    }
}

impl Asker {
    fn ask(&mut self) {
        let is_login_due = now_ns() >= self.opened_ns + LOGIN_EVERY_NS;
        let before = locked(&self.answers).clone();
        if self.connection.is_none() && before.obstacle.is_some() && !is_login_due {
            return;
        }
        locked(&self.answers).asked_ns.get_or_insert_with(now_ns);
        if let Some(mut admin) = self.connection.take() {
            match admin.round_trip() {
                Ok(took) => {
                    locked(&self.answers).round_trips_ns = [took.as_nanos() as u64, before.round_trips_ns[0]];
                    self.connection = Some(admin);
                    self.answered(before.obstacle.clone());
                }
                Err(error) => self.fail(&error),
            }
        }
        if self.connection.is_none() || is_login_due && (before.is_doubted || before.obstacle.is_some()) {
            self.open();
        }
    }

    fn open(&mut self) {
        locked(&self.answers).is_doubted = false;
        let opened = Admin::connect_within(self.address, self.access.as_ref(), PATIENCE);
        let opened = opened.and_then(|mut admin| admin.check_admission().map(|()| admin));
        self.opened_ns = now_ns();
        // A node that dies at that moment hangs up too, but only once.
        let hangs_up = opened.as_ref().is_err_and(|error| matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset));
        let is_in_doubt = !std::mem::replace(&mut self.has_hung_up, hangs_up) && hangs_up;
        match opened {
            Ok(admin) => {
                self.connection = Some(admin);
                self.answered(None);
            }
            Err(error) if Obstacle::of(&error).is_some() && !is_in_doubt => self.fail(&error),
            Err(_) if self.connection.is_some() => {}
            Err(error) => self.fail(&io::Error::other(error.to_string())),
        }
    }

    fn answered(&self, obstacle: Option<(Obstacle, String)>) {
        let mut answers = locked(&self.answers);
        *answers = Answers { answered_ns: now_ns(), asked_ns: None, failure: None, obstacle, ..*answers };
    }

    fn fail(&self, error: &io::Error) {
        let words = harmless(&error.to_string());
        if let Some(obstacle) = Obstacle::of(error) {
            return self.answered(Some((obstacle, words)));
        }
        let mut answers = locked(&self.answers);
        *answers = Answers { failed_ns: now_ns(), failure: Some(words), obstacle: None, ..*answers };
    }
}
