//! Sends file ranges with `sendfile` in steps, without waiting for the disk on the shard. If the broker encrypts, there is no socket,
//! or sockets hold too much of the page cache (`pinned_cache.rs`), the steps are read into memory.
//!
//! A step whose pages are in the page cache is sent at once; otherwise `read_ahead` reads them first.
//!
//! The socket keeps referring to those pages, so they must not change. Two guards in `storage` keep truncation away from them:
//!
//! - `io/freeing.rs` shortens a removed file only if a lease shows that nobody else has it open, and never within a folio.
//! - A follower that truncates bytes which were handed out copies the rest to `.log.kept`, and renames that over the segment.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use coreline_storage::io::JournalIo;
use coreline_storage::io::page_cache::is_resident;
use coreline_storage::limits::READ_AHEAD_BYTES;

use super::read_ahead::{self, ReadAhead};
use super::transport::Transport;
use crate::limits::{READ_ANNOUNCED_MAX, READ_WINDOW_BYTES, SENDFILE_SHORT_STEP_BYTES, SENDFILE_STEP_BYTES, TLS_STEP_BYTES};
use crate::metrics::Counter;
use crate::request::{Chunk, FileSpan};
use crate::runtime::blocking::SendSource;
use crate::runtime::{blocking, task_queue};
use crate::spare;
use crate::sys;

/// How often a step is read into the page cache before it is sent from memory instead. Under memory pressure the pages may be evicted at
/// once.
const ATTEMPTS_MAX: u32 = 3;
/// Bytes per step that is sent from memory.
const READ_STEP_BYTES: u32 = 64 * 1024;
/// Number of steps that stay short after the last journal write.
const SHORT_STEPS_AFTER: u32 = 4;

/// Starts reading the file parts of a response that are not in the page cache. Skips the first one, because the sender waits for it anyway.
pub fn announce<'a>(parts: impl Iterator<Item = &'a Chunk>) {
    let files = parts.filter_map(|part| if let Chunk::File(span) = part { Some(span) } else { None });
    for span in files.take(READ_ANNOUNCED_MAX).skip(1) {
        let end = span.position + u64::from(span.len).min(READ_WINDOW_BYTES);
        if !is_resident(span.file.as_fd(), span.position, end) {
            task_queue::count(Counter::ReadAheadBytes, read_ahead::of_process().ahead(&span.file, span.position, end));
        }
    }
}

/// Current size of a step in bytes. Steps are short while a journal write is in flight, because the producers that wait for it are answered
/// after the current step.
pub(crate) fn step_bytes() -> usize {
    thread_local! {
        static SHORT_STEPS: Cell<u32> = const { Cell::new(0) };
    }
    // The producers' responses are still to be sent when the journal write is done.
    let short = if JournalIo::in_flight() > 0 { SHORT_STEPS_AFTER } else { SHORT_STEPS.get().saturating_sub(1) };
    SHORT_STEPS.set(short);
    if short > 0 { SENDFILE_SHORT_STEP_BYTES } else { SENDFILE_STEP_BYTES }
}

/// Kernel threads on this CPU take part in every flush. A shard that always has something to send would delay them until the next tick.
pub(super) fn let_journal_run() {
    if JournalIo::in_flight() > 0 {
        std::thread::yield_now();
    }
}

/// The result of a step.
pub enum Step {
    /// The kernel has taken this many bytes of the range.
    Sent(usize),
    /// The next bytes of the range, to be sent from memory before the rest.
    Read(Bytes),
}

/// Sends or reads the next step of the range, at most `step_bytes` long, and removes it from the span. Fails with `WouldBlock` if the
/// socket is full. The step is read into memory unless `may_pin` lets the socket hold the pages of so many bytes of the span.
pub(super) async fn step(
    transport: &Transport,
    span: &mut FileSpan,
    step_bytes: usize,
    may_pin: impl FnOnce(&FileSpan, usize) -> bool,
) -> io::Result<Step> {
    let has_sendfile = transport.has_sendfile();
    if !has_sendfile && !transport.is_tls() {
        return read_step(span).await;
    }
    let has_sendfile = has_sendfile && may_pin(span, step_bytes);
    let step_bytes_max = if has_sendfile { SENDFILE_STEP_BYTES } else { TLS_STEP_BYTES };
    let step_bytes = step_bytes.min(step_bytes_max);
    let read_ahead = read_ahead::of_process();
    let len = (span.len as usize).min(step_bytes);
    let end = span.position + len as u64;
    let mut attempts = 0;
    while read_ahead.is_in_work(&span.file, span.position, end) || !is_resident(span.file.as_fd(), span.position, end) {
        if attempts == ATTEMPTS_MAX {
            return read_step(span).await;
        }
        attempts += 1;
        task_queue::count(Counter::ReadWaits, 1);
        keep_ahead(read_ahead, span);
        let missing = first_missing(read_ahead, &span.file, span.position, end);
        read_ahead.bring_in(&span.file, missing, span.position + u64::from(span.len) + u64::from(span.ahead)).await?;
    }
    if span.position % READ_WINDOW_BYTES < step_bytes_max as u64 {
        keep_ahead(read_ahead, span);
    }
    let position = i64::try_from(span.position).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    let (sent, step) = match has_sendfile {
        true => transport.sendfile(span.file.as_fd(), position, len).map(|sent| (sent, Step::Sent(sent)))?,
        false => {
            let mut bytes = spare::buffer(len);
            (sys::read_at(span.file.as_fd(), position, &mut bytes, len)?, Step::Read(bytes.freeze()))
        }
    };
    let_journal_run();
    if sent == 0 {
        return Err(cut_short(span));
    }
    take(span, sent);
    Ok(step)
}

/// Position of the first missing page: the start of the step, or the next window if the step crosses into one and its first part is there.
fn first_missing(read_ahead: &ReadAhead, file: &Arc<dyn SendSource>, from: u64, to: u64) -> u64 {
    let border = from.next_multiple_of(READ_WINDOW_BYTES);
    let first_is_there =
        from < border && border < to && !read_ahead.is_in_work(file, from, border) && is_resident(file.as_fd(), from, border);
    if first_is_there { border } else { from }
}

/// Starts reading what follows the current window: the rest of the range and the bytes that the consumer will probably fetch next. Checks
/// the far end first, so that for cached records this costs one call per window.
fn keep_ahead(read_ahead: &ReadAhead, span: &FileSpan) {
    let next = (span.position / READ_WINDOW_BYTES + 1) * READ_WINDOW_BYTES;
    let end = (next + READ_AHEAD_BYTES).min(span.position + u64::from(span.len) + u64::from(span.ahead));
    let there = |from: u64, to: u64| is_resident(span.file.as_fd(), from, to) || read_ahead.is_in_work(&span.file, from, to);
    if next >= end || there((end - 1) / READ_WINDOW_BYTES * READ_WINDOW_BYTES, end) {
        return;
    }
    let mut at = next;
    while at < end {
        let to = (at + READ_WINDOW_BYTES).min(end);
        if !there(at, to) {
            task_queue::count(Counter::ReadAheadBytes, read_ahead.ahead(&span.file, at, to));
        }
        at = to;
    }
}

/// Reads a small step into memory.
async fn read_step(span: &mut FileSpan) -> io::Result<Step> {
    let bytes = blocking::read_range(Arc::clone(&span.file), span.position, span.len.min(READ_STEP_BYTES)).await?;
    take(span, bytes.len());
    Ok(Step::Read(Bytes::from(bytes)))
}

fn take(span: &mut FileSpan, sent: usize) {
    span.position += sent as u64;
    span.len -= sent as u32;
}

/// The error for a file that ends inside the span. The response cannot be completed.
fn cut_short(span: &FileSpan) -> io::Error {
    let why = format!("a segment ends at {}, inside a range being sent", span.position);
    io::Error::new(io::ErrorKind::UnexpectedEof, why)
}
