//! The thread that writes the audit log, and the queue before it.
//!
//! The file is flushed after each batch, and opened again when it has been moved away. If it cannot be written, the thread tries again each
//! second and the queue fills, until logins are dropped and changes refused.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use super::line::Line;
use super::tally;
use crate::sandbox;
use crate::security::oauth_https::without_signals;
use crate::time;

/// With this many lines waiting, those that may be dropped are dropped and counted.
const OFFERED_MAX: usize = 4096;
/// With this many lines waiting, no change begins. The changes that have begun are added nevertheless.
const WAITING_MAX: usize = 2 * OFFERED_MAX;
/// Most lines of one write.
const BATCH_LINES: usize = 1024;
/// The period of sums.
const MINUTE: Duration = Duration::from_secs(60);
/// Pause after a failed write, and longest wait for the last lines at the end of the process.
const PAUSE: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<Queue> = OnceLock::new();
/// Lines that are handed in and not written yet.
static WAITING: AtomicUsize = AtomicUsize::new(0);
/// Dropped lines that are not reported yet.
static DROPPED: AtomicU64 = AtomicU64::new(0);

struct Queue {
    sender: Sender<Message>,
    has_file: bool,
}

enum Message {
    Line(Line),
    /// Write the sums now, and confirm.
    Finish(Sender<()>),
}

/// Opens the file, if there is one, and starts the thread. Called once per process.
pub fn start(path: Option<&Path>) -> io::Result<()> {
    let file = path.map(|path| open(path).map(|file| (path.to_owned(), file))).transpose()?;
    let ((sender, receiver), has_file) = (channel(), file.is_some());
    let spawned = without_signals(|| std::thread::Builder::new().name("audit".into()).spawn(move || run(&receiver, file)));
    spawned.map(|_| _ = QUEUE.set(Queue { sender, has_file }))
}

/// Writes what is waiting or summed up. Call before the process ends.
pub fn finish() {
    let (done, written) = channel();
    if QUEUE.get().is_some_and(|queue| queue.sender.send(Message::Finish(done)).is_ok()) {
        let _ = written.recv_timeout(PAUSE);
    }
}

/// True if there is an audit log of its own.
pub fn is_kept() -> bool {
    QUEUE.get().is_some_and(|queue| queue.has_file)
}

/// False while so many lines wait that no further change may begin.
pub fn has_room() -> bool {
    WAITING.load(Ordering::Relaxed) < WAITING_MAX
}

pub(super) fn is_started() -> bool {
    QUEUE.get().is_some()
}

/// Queues a line that may be dropped.
pub(super) fn offer(line: Line) {
    if WAITING.load(Ordering::Relaxed) < OFFERED_MAX {
        hand_in(line);
    } else {
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Queues a line that must not be dropped.
pub(super) fn hand_in(line: Line) {
    if let Some(queue) = QUEUE.get() {
        WAITING.fetch_add(1, Ordering::Relaxed);
        // The thread never ends.
        let _ = queue.sender.send(Message::Line(line));
    }
}

fn run(receiver: &Receiver<Message>, mut file: Option<(PathBuf, File)>) {
    let mut minute_ends = time::now() + MINUTE;
    loop {
        let first = match receiver.recv_timeout(minute_ends.saturating_duration_since(time::now())) {
            Err(RecvTimeoutError::Disconnected) => return,
            first => first.ok(),
        };
        let (mut lines, mut finished) = (Vec::new(), None);
        for message in first.into_iter().chain(receiver.try_iter().take(BATCH_LINES)) {
            match message {
                Message::Line(line) => lines.push(line),
                Message::Finish(done) => finished = Some(done),
            }
        }
        let queued = lines.len();
        if finished.is_some() || time::now() >= minute_ends {
            minute_ends = time::now() + MINUTE;
            lines.extend(tally::take());
            lines
                .extend(Some(DROPPED.swap(0, Ordering::Relaxed)).filter(|count| *count > 0).map(|count| Line::new("dropped").times(count)));
        }
        match &mut file {
            Some((path, file)) if !lines.is_empty() => write(path, file, &lines),
            _ => lines.iter().for_each(|line| tracing::warn!("{}", line.text())),
        }
        WAITING.fetch_sub(queued, Ordering::Relaxed);
        // The caller may have stopped waiting.
        let _ = finished.map(|done| done.send(()));
    }
}

#[allow(clippy::disallowed_methods, reason = "this thread is no shard")]
fn write(path: &Path, file: &mut File, lines: &[Line]) {
    let mut text = String::new();
    lines.iter().for_each(|line| line.put_json(&mut text));
    let (mut rest, mut has_failed) = (text.as_bytes(), false);
    while let Err(error) = append(path, file, &mut rest) {
        if !std::mem::replace(&mut has_failed, true) {
            let error = sandbox::explain(&format!("{}: {error}", path.display()));
            tracing::error!(%error, path = %path.display(), "cannot write the audit log; when its queue is full, changes are refused");
        }
        std::thread::sleep(PAUSE);
    }
    if has_failed {
        tracing::info!(path = %path.display(), "the audit log is written again");
    }
}

/// Writes and flushes; `rest` is what remains after an error.
fn append(path: &Path, file: &mut File, rest: &mut &[u8]) -> io::Result<()> {
    let open_one = file.metadata()?;
    if !std::fs::metadata(path).is_ok_and(|named| (named.dev(), named.ino()) == (open_one.dev(), open_one.ino())) {
        *file = open(path)?;
    }
    while !rest.is_empty() {
        match file.write(rest)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => *rest = &rest[written..],
        }
    }
    // A pipe or a terminal cannot be flushed.
    if file.metadata()?.is_file() { file.sync_data() } else { Ok(()) }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}
