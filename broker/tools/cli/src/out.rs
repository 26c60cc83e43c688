//! `Out`: the output of a command as a table or JSON, coloured only on a terminal, and progress on standard error.

use std::io::{IsTerminal, Write};

pub(crate) use coreline_text::figures::list;
pub(crate) use coreline_text::visible::{harmless, harmless_json, quoted};
use serde::Serialize;
use serde_json::Value;

use crate::failure::Failure;

/// When to use colours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Colour {
    /// On a terminal, unless NO_COLOR is set.
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// A table row that is also a JSON object.
pub(crate) trait Row: Serialize {
    /// Column titles.
    const HEAD: &'static [&'static str];
    /// One cell per column.
    fn cells(&self) -> Vec<String>;
}

/// Standard output.
pub(crate) struct Out {
    out: Box<dyn Write>,
    /// Print JSON.
    pub(crate) json: bool,
    colour: bool,
    /// Standard output is a terminal.
    pub(crate) terminal: bool,
}

impl Out {
    /// Standard output.
    pub(crate) fn stdout(json: bool, colour: Colour) -> Out {
        let terminal = std::io::stdout().is_terminal();
        let quiet = std::env::var_os("NO_COLOR").is_some_and(|v| !v.is_empty());
        let colour = match colour {
            Colour::Auto => terminal && !quiet,
            Colour::Always => true,
            Colour::Never => false,
        };
        Out { out: Box::new(std::io::BufWriter::with_capacity(64 << 10, std::io::stdout())), json, colour, terminal }
    }

    /// JSON for a program.
    pub(crate) fn json_into(out: Box<dyn Write>) -> Out {
        Out { out, json: true, colour: false, terminal: false }
    }

    /// Writes bytes unchanged.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        Ok(self.out.write_all(bytes)?)
    }

    /// Writes a line. Control characters in names are escaped, so that they cannot add lines or colours.
    pub(crate) fn line(&mut self, text: &str) -> Result<(), Failure> {
        self.raw_line(&harmless(text))
    }

    fn raw_line(&mut self, text: &str) -> Result<(), Failure> {
        self.bytes(text.as_bytes())?;
        self.bytes(b"\n")
    }

    /// Writes a title line.
    pub(crate) fn title(&mut self, text: &str) -> Result<(), Failure> {
        if self.colour { self.raw_line(&format!("\x1b[1m{}\x1b[0m", harmless(text))) } else { self.line(text) }
    }

    /// Flushes the output.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        Ok(self.out.flush()?)
    }

    /// Writes a value as indented JSON, and flushes.
    pub(crate) fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(value).map_err(|e| Failure::Failed(format!("cannot write JSON: {e}")))?;
        self.raw_line(&harmless_json(&text))?;
        self.flush()
    }

    /// Writes a value as JSON, or else what `text` writes, and flushes.
    pub(crate) fn value_or<T: Serialize + ?Sized>(
        &mut self,
        value: &T,
        text: impl FnOnce(&mut Out) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if self.json { self.value(value) } else { text(self).and_then(|()| self.flush()) }
    }

    /// The same with one line as the text.
    pub(crate) fn value_or_line<T: Serialize + ?Sized>(&mut self, value: &T, line: &str) -> Result<(), Failure> {
        self.value_or(value, |out| out.line(line))
    }

    /// The same with a text for each item, and empty lines between them.
    pub(crate) fn sections<T: Serialize>(
        &mut self,
        items: &[T],
        text: impl Fn(&mut Out, &T) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.value_or(items, |out| {
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    out.line("")?;
                }
                text(out, item)?;
            }
            Ok(())
        })
    }

    /// Writes rows as a table or as an array of objects, and flushes.
    pub(crate) fn rows<T: Row>(&mut self, rows: &[T]) -> Result<(), Failure> {
        if rows.is_empty() && self.terminal && !self.json {
            eprintln!("coreline: nothing found");
        }
        self.value_or(rows, |out| out.table(rows))
    }

    /// Writes an empty line and a table, if it has rows.
    pub(crate) fn next_table<T: Row>(&mut self, rows: &[T]) -> Result<(), Failure> {
        if !rows.is_empty() {
            self.line("")?;
        }
        self.table(rows)
    }

    /// Writes rows as a table, also with `--json`; writes nothing if there are none.
    pub(crate) fn table<T: Row>(&mut self, rows: &[T]) -> Result<(), Failure> {
        if rows.is_empty() {
            return Ok(());
        }
        let cells: Vec<Vec<String>> = rows.iter().map(T::cells).collect();
        let lines = table(T::HEAD, &cells);
        for (i, line) in lines.iter().enumerate() {
            if i == 0 { self.title(line)? } else { self.line(line)? }
        }
        Ok(())
    }
}

/// Formats a table: titles, then one line per row; numbers are right-aligned and control characters escaped.
pub(crate) fn table(head: &[&str], rows: &[Vec<String>]) -> Vec<String> {
    let shown: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| harmless(cell)).collect()).collect();
    let wide = |text: &str| text.chars().count();
    let mut columns: Vec<(usize, bool)> = head.iter().map(|title| (wide(title), true)).collect();
    for row in &shown {
        for (cell, (width, number)) in row.iter().zip(&mut columns) {
            *width = (*width).max(wide(cell));
            *number &= cell == "-" || cell.parse::<f64>().is_ok();
        }
    }
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut out = String::new();
        for (i, (cell, (width, number))) in cells.zip(&columns).enumerate() {
            let pad = " ".repeat(width.saturating_sub(wide(cell)));
            let gap = if i == 0 { "" } else { "  " };
            if *number { out.extend([gap, &pad, cell]) } else { out.extend([gap, cell, &pad]) }
        }
        out.trim_end().to_string()
    };
    let mut lines = vec![line(&mut head.iter().copied())];
    lines.extend(shown.iter().map(|row| line(&mut row.iter().map(String::as_str))));
    lines
}

/// A text or a number as it is, a list with commas, `yes` or `no`, and `-` for none.
pub(crate) fn cell(value: &impl Serialize) -> String {
    match serde_json::json!(value) {
        Value::Null => "-".to_owned(),
        Value::Bool(is_set) => if is_set { "yes" } else { "no" }.to_owned(),
        Value::String(text) => text,
        Value::Array(items) => list(&Vec::from_iter(items.iter().map(cell))),
        other => other.to_string(),
    }
}

/// The value, or `-` for none.
pub(crate) fn or_dash<T: std::fmt::Display>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_string(), |v| v.to_string())
}

#[cfg(test)]
mod tests {
    use coreline_text::visible::steers;

    use super::*;

    #[test]
    fn tables_align_and_end_without_blanks() {
        let rows = [vec!["a".to_string(), "1".into(), "x".into()], vec!["long".into(), "-".into(), "\x1b[2J".into()]];
        assert_eq!(table(&["NAME", "N", "TEXT"], &rows), ["NAME  N  TEXT", "a     1  x", "long  -  \\u{1b}[2J"]);
        assert_eq!(table(&["WIDE", "B"], &[vec!["7".to_string(), "b".into()]]), ["WIDE  B", "   7  b"]);
        assert_eq!(harmless("a\u{202e}b\\n\n"), "a\\u{202e}b\\\\n\\n");
        assert_eq!((quoted("a.b-c"), quoted("it's"), quoted("")), ("a.b-c".into(), r"'it'\''s'".into(), "''".into()));
        assert_eq!((list::<i32>(&[]), list(&[1, 2]), or_dash::<i32>(None)), ("-".into(), "1,2".into(), "-".into()));
    }

    #[test]
    fn json_says_the_same_without_characters_that_steer() {
        let text = "x\u{1b}[31m\n\u{9b}2J \u{7f}\u{202e}\u{feff}ä\"\\";
        let written = harmless_json(&serde_json::to_string_pretty(&[text]).expect("JSON"));
        assert!(!written.replace('\n', "").chars().any(steers), "{written:?}");
        assert_eq!(serde_json::from_str::<Vec<String>>(&written).expect("JSON"), [text]);
    }
}
