//! The thread that writes and reads the log, and the queue before it. Only the end of the process ever waits for it, for a second.

use std::io;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use coreline_health::explain::log::{End, NodeLog, Question, Stood};
use futures_channel::oneshot;

use super::book::{Book, Rules};
use super::files::Files;
use super::groups::Group;
use super::search::Search;
use crate::sandbox::explain;
use crate::time;

/// In place of a threshold.
pub(super) const OFF: u64 = u64::MAX;
/// The length of a period while the node has requests.
const PERIOD: Duration = Duration::from_secs(60);
/// The weight of what may wait, about 10 MB.
const WAITING_MAX: usize = 16_384;
/// Four questions may wait, and leave room for entries.
const WEIGHT_OF_QUESTION: usize = WAITING_MAX / 8;
const LAST_LINES_WITHIN: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<Sender<(usize, Message)>> = OnceLock::new();
static WAITING: AtomicUsize = AtomicUsize::new(0);
/// Something was dropped that the thread does not know of yet.
static HAS_LOST: AtomicBool = AtomicBool::new(false);
static THRESHOLD_US: AtomicU64 = AtomicU64::new(OFF);
/// When the node ceased to take requests.
static STOPPED_MS: AtomicI64 = AtomicI64::new(i64::MAX);

enum Message {
    /// The first of them begins the log.
    Rules(Rules),
    Groups(Vec<Group>),
    Standstill(Stood),
    Usual(Vec<(u64, u32)>),
    Ask(Box<Search>, oneshot::Sender<NodeLog>),
    Finish(Sender<()>),
}

/// Starts the thread, which touches no file yet. Call it once, from a thread that is not pinned, after signals are handled.
pub fn start(data_dir: &Path) -> io::Result<()> {
    let ((sender, receiver), files) = (channel(), Files::new(data_dir));
    std::thread::Builder::new().name("slow-requests".into()).spawn(move || run(&receiver, files)).map(|_| _ = QUEUE.set(sender))
}

/// Ends the log after a clean stop.
pub fn finish() {
    let (done, written) = channel();
    if offer(0, Message::Finish(done)) {
        let _ = written.recv_timeout(LAST_LINES_WITHIN);
    }
}

pub(crate) fn is_started() -> bool {
    QUEUE.get().is_some()
}

#[inline(always)]
pub(super) fn threshold_us() -> u64 {
    THRESHOLD_US.load(Relaxed)
}

/// Call when the node begins to serve, and with each change.
pub(crate) fn set_rules(rules: Rules) {
    offer_or_lose(1, Message::Rules(rules));
}

/// Notes from when on the node has taken no requests.
pub(crate) fn stops(at_ms: i64) {
    STOPPED_MS.fetch_min(at_ms, Relaxed);
}

/// Logs a standstill if it is as long as a slow request.
pub(crate) fn stood_still(stood: Stood) {
    if stood.until_ms.abs_diff(stood.from_ms) * 1_000 >= threshold_us() {
        offer_or_lose(1, Message::Standstill(stood));
    }
}

/// Takes the Produce requests of an interval that had any request: mean times, each with a number.
pub(crate) fn count_usual(times: Vec<(u64, u32)>) {
    offer(1, Message::Usual(times));
}

pub(super) fn hand_in(groups: Vec<Group>) {
    offer_or_lose(groups.iter().map(Group::weight).sum(), Message::Groups(groups));
}

/// `None` if too much waits for the thread. It may never come, if the disk hangs.
pub(crate) async fn ask(question: Question, topic_id: Option<String>) -> Option<NodeLog> {
    let (sender, answer) = oneshot::channel();
    if WAITING.load(Relaxed) < WAITING_MAX / 2 {
        offer(WEIGHT_OF_QUESTION, Message::Ask(Box::new(Search::new(question, topic_id)), sender));
        return answer.await.ok();
    }
    None
}

fn offer_or_lose(weight: usize, message: Message) {
    if !offer(weight, message) {
        HAS_LOST.store(true, Relaxed);
    }
}

fn offer(weight: usize, message: Message) -> bool {
    let Some(queue) = QUEUE.get().filter(|_| weight == 0 || WAITING.load(Relaxed) < WAITING_MAX) else { return false };
    WAITING.fetch_add(weight, Relaxed);
    queue.send((weight, message)).is_ok()
}

fn run(receiver: &Receiver<(usize, Message)>, mut files: Files) {
    let next = |until: Option<Instant>| {
        let wait = until.map(|until| until.saturating_duration_since(time::now()));
        let received = wait.map_or_else(|| receiver.recv().map_err(RecvTimeoutError::from), |wait| receiver.recv_timeout(wait));
        let (weight, message) = received.ok()?;
        WAITING.fetch_sub(weight, Relaxed);
        Some(message)
    };
    let mut book = loop {
        match next(None) {
            Some(Message::Rules(rules)) => break Book::new(rules, time::now_ms()),
            Some(_) => {}
            None => return,
        }
    };
    let (mut period_ends, mut has_failed) = (None, false);
    loop {
        THRESHOLD_US.store(book.threshold_us().unwrap_or(OFF), Relaxed);
        let message = next(period_ends);
        if HAS_LOST.swap(false, Relaxed) {
            book.lose();
        }
        let mut finished = None;
        if !matches!(message, None | Some(Message::Ask(..))) {
            period_ends.get_or_insert_with(|| time::now() + PERIOD);
        }
        match message {
            None => {}
            Some(Message::Rules(rules)) => book.set_rules(rules, time::now_ms()),
            Some(Message::Groups(groups)) => groups.into_iter().for_each(|group| book.add(group)),
            Some(Message::Standstill(stood)) => book.add_standstill(stood),
            Some(Message::Usual(times)) => book.count_usual(&times),
            Some(Message::Ask(_, answer)) if answer.is_canceled() => {}
            Some(Message::Ask(mut search, answer)) => {
                let last_lines = book.last_lines(End::Now, time::now_ms());
                files.read(|line| search.read(line));
                last_lines.lines().for_each(|line| search.read(line.as_bytes()));
                // The client may have stopped waiting.
                let _ = answer.send(search.end());
            }
            Some(Message::Finish(done)) => {
                book.end_period(End::Stop, STOPPED_MS.load(Relaxed).min(time::now_ms()));
                finished = Some(done);
            }
        }
        // After a disk has hung, what has waited meanwhile still belongs to the open period.
        if finished.is_none() && period_ends.is_some_and(|ends| time::now() >= ends) && WAITING.load(Relaxed) == 0 {
            period_ends = book.tick(time::now_ms()).then(|| time::now() + PERIOD);
        }
        if !book.text.is_empty() {
            let written = files.append(&std::mem::take(&mut book.text));
            match (&written, std::mem::replace(&mut has_failed, written.is_err())) {
                (Err(error), false) => {
                    let error = explain(&format!("{}: {error}", files.folder().display()));
                    tracing::warn!(%error, "cannot write the log of slow requests; `coreline explain` will not know this time");
                }
                (Ok(()), true) => tracing::info!("the log of slow requests is written again"),
                _ => {}
            }
        }
        if finished.is_some() {
            return;
        }
    }
}
