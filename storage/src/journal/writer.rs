//! The writer of the journal: `in_flight_max` workers. Each takes the next frame, writes it, flushes it if necessary and reports it in
//! order.
//!
//! ```text
//! push -> FrameQueue -(take: seal)-> write -> written, in order -> on_written
//!                                      \-(if it must be durable: a flush, shared)-> completed, in order -> on_complete, waiters
//! ```
//! A durable frame that is alone in flight is written and flushed in one step (`write_now`): no other frame would share the flush, and the
//! shard is woken once instead of twice.
//!
//! While all workers are busy, pushes collect in the frame being built: that is the group commit. Frame n + `in_flight_max` is not taken
//! before frame n is written, and a worker keeps a durable frame until it is reported. So a crash can lose or tear at most `in_flight_max`
//! frames with durable entries, and only frames after all those reported as durable. Frames without a durable entry wait for the next
//! requested flush (`Journal::want_durable`); see `marks.rs`.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{select, try_join, try_join_all, try_join4};

use super::builder::{FrameBuffer, Sealed};
use super::recycle::JournalFile;
use super::{FrameCost, Inner, SyncMode, Ticket};
use crate::aside::Aside;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskBuffer, DiskFile, Piece};

/// Runs the writer until the journal is closed and drained, or until a device error.
pub(super) async fn run<D: Disk>(inner: &Inner<D>, on_complete: impl FnMut(Ticket)) -> StorageResult<()> {
    let state_file = inner.state_file.borrow_mut().take();
    let Some(mut state_file) = state_file else {
        return Err(StorageError::Closed);
    };
    let _end = End(inner);
    let on_complete = RefCell::new(on_complete);
    let workers = (0..inner.config.in_flight_max).map(|_| inner.work_on_frames(&on_complete));
    let written = async {
        try_join_all(workers).await?;
        let newest = inner.state.borrow().marks.written();
        inner.make_durable(newest, &on_complete).await?;
        inner.state.borrow_mut().drained = true;
        inner.wake_writer();
        Ok(())
    };
    let memory = try_join(inner.write_what_was_gathered(), inner.provide_shared_memory());
    let beside = try_join4(inner.flush_on_demand(&on_complete), inner.keep_files_ready(&mut state_file), inner.mark_when_quiet(), memory);
    // At the end a file that is being prepared is finished: no write is left in flight after a clean close.
    let (written, beside) = (pin!(written), pin!(beside));
    let (mut written, mut beside) = (Some(written), Some(Aside::new(beside)));
    let result = poll_fn(|cx| {
        beside.iter().for_each(Aside::expect);
        poll_part(&mut written, cx)?;
        poll_part(&mut beside, cx)?;
        if written.is_none() && beside.is_none() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await;
    if let Err(e) = &result {
        // No error may leave the writer stopped but the directory usable, even an error that would not poison it otherwise.
        inner.config.poison.set(e);
    }
    result
}

/// Polls a part of the writer, and removes it at its end.
fn poll_part<T>(part: &mut Option<impl Future<Output = StorageResult<T>> + Unpin>, cx: &mut Context<'_>) -> StorageResult<()> {
    if let Some(Poll::Ready(ended)) = part.as_mut().map(|part| part.poll_unpin(cx)) {
        *part = None;
        ended?;
    }
    Ok(())
}

/// Tells everybody that nothing completes any more, also when the writer's future is dropped.
struct End<'a, D: Disk>(&'a Inner<D>);

impl<D: Disk> Drop for End<'_, D> {
    fn drop(&mut self) {
        self.0.state.borrow_mut().ended = true;
        self.0.progress.notify();
        self.0.wake_writer();
    }
}

/// A frame that the writer has taken.
struct Taken<D: Disk> {
    frame: Sealed,
    buffer: FrameBuffer<D>,
    durable_by: DurableBy,
}

/// The counted references through which a worker lends frames to the disk. They are kept, so that a small frame costs no allocation.
struct Lent<D: Disk> {
    own: Option<Rc<D::Buffer>>,
    /// The bytes of `own` before its padding.
    own_used: usize,
    shared: Option<Rc<Piece>>,
}

/// A small frame is not worth a write thread, and its buffer is kept until the next frame.
const SMALL_FRAME_BYTES: usize = 64 * 1024;

impl<D: Disk> Lent<D> {
    fn release(&mut self) {
        self.own.take_if(|buffer| buffer.bytes().len() > SMALL_FRAME_BYTES);
        match self.shared.as_mut().and_then(Rc::get_mut).filter(|piece| piece.outlives_process()) {
            Some(piece) => piece.release(),
            None => self.shared = None,
        }
    }
}

/// Also returns the value before, if nobody else has it.
fn lend<T>(kept: &mut Option<Rc<T>>, value: T) -> (Rc<T>, Option<T>) {
    if let Some(counted) = kept
        && let Some(place) = Rc::get_mut(counted)
    {
        let last = std::mem::replace(place, value);
        return (Rc::clone(counted), Some(last));
    }
    (Rc::clone(kept.insert(Rc::new(value))), None)
}

/// How a frame becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DurableBy {
    /// Its own write, to a file opened with `O_DSYNC`.
    Write,
    /// A flush that follows its write at once.
    WriteAndFlush,
    /// A flush shared with other frames, on demand.
    Flush,
}

impl<D: Disk> Inner<D> {
    async fn work_on_frames<F: FnMut(Ticket)>(&self, on_complete: &RefCell<F>) -> StorageResult<()> {
        let mut lent = Lent { own: None, own_used: 0, shared: None };
        loop {
            let next = self.frames.until(|| self.take_frame());
            let Some(Taken { frame, buffer, durable_by }) = next.await? else {
                return Ok(());
            };
            self.progress.notify();
            let mut cost = self.write_frame(&frame, buffer, durable_by, &mut lent).await?;
            // Another task's device error ends acknowledgements too.
            self.config.poison.check()?;
            let sequence = frame.sequence;
            self.report_written(&frame, cost.bytes, on_complete);
            let must = frame.durable || sequence <= self.state.borrow().durable_wanted;
            if must && durable_by == DurableBy::Flush {
                let written = self.disk.now();
                self.make_durable(sequence, on_complete).await?;
                let flush = self.disk.now().saturating_sub(written);
                self.state.borrow_mut().queue_time.note_wait(flush, || written + flush);
                cost.flush_ns = flush.as_nanos() as u64;
            }
            if let Some(hook) = &mut *self.on_frame.borrow_mut() {
                hook(cost);
            }
        }
    }

    /// Takes the next frame if there is one and the window allows it; `Some(Ok(None))` when the journal is closed and empty.
    fn take_frame(&self) -> Option<StorageResult<Option<Taken<D>>>> {
        if let Err(poisoned) = self.config.poison.check() {
            return Some(Err(poisoned));
        }
        let state = &mut *self.state.borrow_mut();
        match state.frames.next_sequence() {
            None => state.closed.then_some(Ok(None)),
            Some(sequence) if sequence > state.marks.written() + self.config.in_flight_max as u64 => None,
            Some(sequence) if !state.closed && sequence > state.durable_wanted && !state.frames.is_due(|| self.disk.now()) => None,
            Some(_) => {
                let frame = state.frames.take(self.identity, state.marks.completed(), |slot| state.files.prewritten(slot));
                // The frame may have been the last one of a slot whose frames are all released.
                state.retire_files();
                Some(Ok(frame.map(|(frame, buffer)| {
                    let must = frame.durable || frame.sequence <= state.durable_wanted;
                    let alone = frame.sequence == state.marks.written() + 1 && !state.flush_running;
                    let by_itself = state.marks.take(frame.sequence, must && (self.mode == SyncMode::Dsync || alone));
                    let durable_by = match self.mode {
                        _ if !by_itself => DurableBy::Flush,
                        SyncMode::Dsync => DurableBy::Write,
                        _ => DurableBy::WriteAndFlush,
                    };
                    Taken { frame, buffer, durable_by }
                })))
            }
        }
    }

    async fn write_frame(
        &self,
        frame: &Sealed,
        buffer: FrameBuffer<D>,
        durable_by: DurableBy,
        lent: &mut Lent<D>,
    ) -> StorageResult<FrameCost> {
        let file = self.until_provided(|| self.state.borrow_mut().files.bind(frame.place.slot)).await;
        let len = buffer.bytes().len() as u64;
        let end = frame.place.position + len;
        if end > file.prewritten.get() / 2 && !std::mem::replace(&mut self.state.borrow_mut().files.is_nearly_used, true) {
            self.wake_writer();
        }
        self.until_provided(|| (file.prewritten.get() >= end).then_some(())).await;
        let began = self.disk.now();
        let position = frame.place.position;
        let sync = durable_by == DurableBy::WriteAndFlush && !planted!(JournalFlushSkipped);
        let in_flight = self.disk.journals().begin();
        let target = if durable_by == DurableBy::Write { &file.frames } else { &file.plain };
        // The ring saves the way to another thread. But a kernel worker completes its writes, and waits for a CPU behind those who read.
        let by_ring = match durable_by {
            DurableBy::Write => !self.disk.reads_backlog(),
            // Nobody waits for it, and a write thread would take the CPU from the shard twice.
            DurableBy::Flush => !frame.durable && !frame.awaited && len <= SMALL_FRAME_BYTES as u64,
            DurableBy::WriteAndFlush => false,
        };
        let write = match buffer {
            FrameBuffer::Own(buffer) if by_ring => {
                target.write_at(self.lend_own(lent, frame, buffer), position).await.map(|()| Duration::ZERO)
            }
            FrameBuffer::Own(buffer) => target.write_now(self.lend_own(lent, frame, buffer), position, sync).await,
            FrameBuffer::Huge(piece) | FrameBuffer::Shared(piece) if by_ring => {
                target.write_piece_at(lend(&mut lent.shared, piece).0, position).await.map(|()| Duration::ZERO)
            }
            FrameBuffer::Huge(piece) | FrameBuffer::Shared(piece) => {
                target.write_piece_now(lend(&mut lent.shared, piece).0, position, sync).await
            }
        };
        drop(in_flight);
        lent.release();
        let flush_ns = self.config.poison.guard(write)?.as_nanos() as u64;
        let ended = self.disk.now();
        let took = ended.saturating_sub(began);
        let took_ns = took.as_nanos() as u64;
        let write_ns = took_ns.saturating_sub(flush_ns);
        let state = &mut *self.state.borrow_mut();
        match durable_by {
            DurableBy::Write => {}
            DurableBy::WriteAndFlush => state.stats.flushes += 1,
            DurableBy::Flush => file.unflushed.set(true),
        }
        if durable_by != DurableBy::Write {
            state.costs.plain.push(write_ns);
        }
        if durable_by != DurableBy::Flush {
            state.costs.durable.push(took_ns);
            state.queue_time.note_durable_write(took);
        }
        state.queue_time.note_wait(took, || ended);
        Ok(FrameCost {
            bytes: len,
            entries: frame.entries,
            queued_ns: began.saturating_sub(frame.began).as_nanos() as u64,
            write_ns,
            flush_ns,
        })
    }

    /// Leaves the buffer of the worker's last frame to the next one that is built, if it had a single block.
    fn lend_own(&self, lent: &mut Lent<D>, frame: &Sealed, buffer: D::Buffer) -> Rc<D::Buffer> {
        let used = std::mem::replace(&mut lent.own_used, frame.used);
        let (counted, last) = lend(&mut lent.own, buffer);
        self.state.borrow_mut().frames.spare = last.filter(|last| last.bytes().len() == self.disk.alignment()).map(|last| (last, used));
        counted
    }

    /// Waits for the part of the writer that prepares files, which may not have heard of this frame yet.
    async fn until_provided<T>(&self, mut look: impl FnMut() -> Option<T>) -> T {
        if let Some(found) = look() {
            return found;
        }
        self.work.notify();
        self.work.until(look).await
    }

    /// Has frames written that were kept open for long enough.
    async fn write_what_was_gathered(&self) -> StorageResult<()> {
        loop {
            let due = self.work.until(|| {
                let state = self.state.borrow();
                if state.drained || state.ended { Some(None) } else { state.frames.gathers_until().map(Some) }
            });
            let Some(due) = due.await else { return Ok(()) };
            let wait = due.saturating_sub(self.disk.now());
            if wait.is_zero() {
                // Due, and perhaps the window of frames in flight is full: something else wakes the writer then.
                self.wake_writer();
                self.work.until(|| (self.state.borrow().frames.gathers_until() != Some(due)).then_some(())).await;
            } else {
                let sooner = self.work.until(|| self.state.borrow().frames.gathers_until().filter(|next| *next < due));
                select(pin!(self.disk.sleep(wait)), pin!(sooner)).await;
            }
        }
    }

    /// Flushes written frames on demand, for tasks other than the workers that wrote them.
    async fn flush_on_demand<F: FnMut(Ticket)>(&self, on_complete: &RefCell<F>) -> StorageResult<()> {
        loop {
            let wanted = self.work.until(|| {
                let state = self.state.borrow();
                let wanted = state.durable_wanted.min(state.marks.written());
                if state.drained || state.ended {
                    Some(None)
                } else {
                    (wanted > state.marks.completed() && state.marks.needs_flush(wanted)).then_some(Some(wanted))
                }
            });
            let Some(wanted) = wanted.await else { return Ok(()) };
            self.make_durable(wanted, on_complete).await?;
        }
    }

    /// Waits until frame `sequence`, which needs a flush, is durable. Flushes unless another task's flush covers it.
    async fn make_durable<F: FnMut(Ticket)>(&self, sequence: u64, on_complete: &RefCell<F>) -> StorageResult<()> {
        loop {
            let turn = self.work.until(|| {
                let mut state = self.state.borrow_mut();
                if state.marks.completed() >= sequence {
                    return Some(None);
                }
                if state.flush_running || state.marks.written() < sequence {
                    return None;
                }
                state.flush_running = true;
                Some(Some((state.marks.written(), state.files.take_unflushed())))
            });
            let Some((target, files)) = turn.await else { return Ok(()) };
            self.flush(&files).await?;
            self.config.poison.check()?;
            let completed = {
                let state = &mut *self.state.borrow_mut();
                state.flush_running = false;
                let target = if planted!(AckBeforeFlush) { state.marks.written() } else { target };
                let before = state.marks.completed();
                state.marks.flushed(target);
                (state.marks.completed() > before).then_some(state.marks.completed())
            };
            self.report_marks(None, completed, on_complete);
        }
    }

    /// One flush per file with unflushed frames: nearly always one.
    async fn flush(&self, files: &[std::rc::Rc<JournalFile<D>>]) -> StorageResult<()> {
        let began = self.disk.now();
        let _in_flight = self.disk.journals().begin();
        for file in files {
            if !planted!(JournalFlushSkipped) {
                self.config.poison.guard(file.plain.sync().await)?;
            }
            self.state.borrow_mut().stats.flushes += 1;
        }
        let flush_ns = self.disk.now().saturating_sub(began).as_nanos() as u64;
        let costs = &mut self.state.borrow_mut().costs;
        costs.durable.push(costs.plain.last() + flush_ns);
        Ok(())
    }

    /// A frame is written: moves the marks as far as there is no gap.
    fn report_written<F: FnMut(Ticket)>(&self, frame: &Sealed, bytes: u64, on_complete: &RefCell<F>) {
        let (written, completed) = {
            let state = &mut *self.state.borrow_mut();
            let before = (state.marks.written(), state.marks.completed());
            state.marks.wrote(frame.sequence);
            state.stats.frames += 1;
            state.stats.frames_awaited += u64::from(frame.durable || frame.awaited);
            state.stats.bytes += bytes;
            state.stats.entries += u64::from(frame.entries);
            state.stats.data_bytes += frame.data_bytes;
            let (written, completed) = (state.marks.written(), state.marks.completed());
            ((written > before.0).then_some(written), (completed > before.1).then_some(completed))
        };
        self.report_marks(written, completed, on_complete);
    }

    fn report_marks<F: FnMut(Ticket)>(&self, written: Option<u64>, completed: Option<u64>, on_complete: &RefCell<F>) {
        if let Some(ticket) = completed {
            (on_complete.borrow_mut())(Ticket(ticket));
        }
        if let Some(ticket) = written
            && let Some(hook) = &mut *self.on_written.borrow_mut()
        {
            hook(Ticket(ticket));
        }
        if completed.is_some() || written.is_some() {
            self.progress.notify();
        }
        self.work.notify();
        let state = self.state.borrow();
        if state.closed || state.frames.next_sequence().is_some() {
            self.frames.notify();
        }
    }
}
