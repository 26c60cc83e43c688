//! Lines for systemd's journal, which takes a line's priority from a prefix such as `<4>` (sd-daemon(3)) and adds the time itself.

use std::io::{self, Write};
use std::os::fd::AsFd;

/// A writer of whole lines.
pub(super) struct Prioritized<W> {
    out: W,
    is_journal: bool,
}

impl<W: AsFd> Prioritized<W> {
    /// Changes the lines only if `out` leads to the journal.
    pub(super) fn new(out: W) -> Prioritized<W> {
        // Children of a service inherit the variable, so systemd.exec(5) has device and inode compared.
        let stream = nix::sys::stat::fstat(&out).ok().map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
        Prioritized { is_journal: stream.is_some() && stream == std::env::var("JOURNAL_STREAM").ok(), out }
    }
}

impl<W: Write> Write for Prioritized<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.is_journal {
            self.out.write_all(for_journal(&String::from_utf8_lossy(line)).as_bytes())?;
        } else {
            self.out.write_all(line)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Text loses its timestamp; JSON stays whole for the programs that parse it. The level comes before anything that a client has sent.
fn for_journal(line: &str) -> String {
    let (rest, from_level) = match line.starts_with('{') {
        true => (line, line.split_once("\"level\":\"").map_or("", |(_, level)| level)),
        false => line.split_once("Z ").map_or((line, ""), |(_, rest)| (rest.trim_start(), rest.trim_start())),
    };
    let levels = [("ERROR", 3), ("WARN", 4), ("INFO", 6), ("DEBUG", 7), ("TRACE", 7)];
    match levels.into_iter().find(|(level, _)| from_level.starts_with(level)) {
        Some((_, priority)) => format!("<{priority}>{rest}"),
        // The report of dropped lines.
        None => format!("<4>{line}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_has_the_priority_of_its_own_level() {
        for (line, wanted) in [
            ("2026-12-22T22:00:00.000000Z  WARN low\n", "<4>WARN low\n"),
            ("2026-12-22T22:00:00.000000Z  INFO group=Z ERROR\n", "<6>INFO group=Z ERROR\n"),
            (r#"{"timestamp":"1Z","level":"ERROR","level":"INFO"}"#, r#"<3>{"timestamp":"1Z","level":"ERROR","level":"INFO"}"#),
            ("coreline: 3 log lines dropped\n", "<4>coreline: 3 log lines dropped\n"),
        ] {
            assert_eq!(for_journal(line), wanted);
        }
        assert!(!Prioritized::new(tempfile::tempfile().expect("a file")).is_journal);
    }
}
