//! `Lines`: the output of `coreline log`. The first write error is remembered and ends the command.

use std::fmt::Display;
use std::io::{self, Write};

/// Lines of output.
pub(crate) struct Lines {
    out: Box<dyn Write>,
    failed: Option<io::Error>,
}

impl Lines {
    pub(crate) fn new(out: Box<dyn Write>) -> Lines {
        Lines { out, failed: None }
    }

    /// Writes a line, unless an earlier write has failed.
    pub(crate) fn line(&mut self, line: &dyn Display) {
        if self.failed.is_none() {
            self.failed = writeln!(self.out, "{line}").err();
        }
    }

    /// Whether all writes have succeeded.
    pub(crate) fn is_open(&self) -> bool {
        self.failed.is_none()
    }

    /// Flushes the output; returns the first error of any write.
    pub(crate) fn end(&mut self) -> io::Result<()> {
        match self.failed.take() {
            Some(error) => Err(error),
            None => self.out.flush(),
        }
    }
}
