//! The last lines of the log, for `coreline debug bundle`: nobody knows where standard error leads.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};

const BYTES_MAX: usize = 256 * 1024;

/// Never locked during a write.
static RECENT: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

/// A writer that remembers what it has written last.
pub(super) struct Remembering<W>(pub(super) W);

impl<W: Write> Write for Remembering<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (mut recent, end) = (RECENT.lock().unwrap_or_else(PoisonError::into_inner), &line[line.len().saturating_sub(BYTES_MAX)..]);
        while recent.len() + end.len() > BYTES_MAX {
            let oldest = recent.iter().position(|byte| *byte == b'\n').map_or(recent.len(), |at| at + 1);
            recent.drain(..oldest);
        }
        recent.extend(end);
        drop(recent);
        self.0.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The remembered lines.
pub fn recent() -> String {
    String::from_utf8_lossy(RECENT.lock().unwrap_or_else(PoisonError::into_inner).make_contiguous()).into_owned()
}
