//! `Source`: the input of `produce`, which tells the sending thread whether more of it is waiting.

use std::io::{self, Read};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// A read of this size shows a writer that was ahead. Such a writer gets so many milliseconds to fill its pipe again.
const AHEAD: (usize, u8) = (32 << 10, 10);

pub(super) struct Source<R> {
    input: R,
    /// Set while a read waits for a person or another program to write.
    is_dry: Arc<AtomicBool>,
    last_bytes: usize,
}

impl<R> Source<R> {
    pub(super) fn new(input: R, is_dry: &Arc<AtomicBool>) -> Source<R> {
        Source { input, is_dry: Arc::clone(is_dry), last_bytes: 0 }
    }
}

impl<R: Read + AsFd> Read for Source<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let patience = PollTimeout::from(if self.last_bytes >= AHEAD.0 { AHEAD.1 } else { 0 });
        let is_ready = poll(&mut [PollFd::new(self.input.as_fd(), PollFlags::POLLIN)], patience) == Ok(1);
        self.is_dry.store(!is_ready, Ordering::Relaxed);
        let read = self.input.read(buffer);
        self.is_dry.store(false, Ordering::Relaxed);
        read.inspect(|bytes| self.last_bytes = *bytes)
    }
}
