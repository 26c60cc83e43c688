//! `Lines`: the output of `coreline log`. The first write error is remembered and ends the command.

use std::fmt::Display;
use std::io::{self, BufWriter, StdoutLock, Write};

use coreline_text::visible::{harmless, harmless_json};

/// Lines of output.
pub(crate) struct Lines {
    out: BufWriter<StdoutLock<'static>>,
    failed: Option<io::Error>,
}

impl Lines {
    pub(crate) fn stdout() -> Lines {
        Lines { out: BufWriter::new(io::stdout().lock()), failed: None }
    }

    /// Writes a line of text, without the characters that could steer a terminal.
    pub(crate) fn text(&mut self, line: &str) {
        self.line(&harmless(line));
    }

    /// The same for JSON.
    pub(crate) fn json(&mut self, json: impl Display) {
        self.line(&harmless_json(&json.to_string()));
    }

    /// Writes a line, unless an earlier write has failed.
    fn line(&mut self, line: &dyn Display) {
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
        self.failed.take().map_or_else(|| self.out.flush(), Err)
    }
}
