//! `Line`: one event of the audit log, and its two forms: JSON for the file, text for the ordinary log.

use std::fmt::{Display, Write};

use coreline_text::visible::{Form, Text};

use crate::time;

/// Most bytes that are kept of one value. Clients choose names of up to 32 KiB.
const VALUE_BYTES_MAX: usize = 1024;

/// An event with its fields.
#[derive(Clone, Debug)]
pub(super) struct Line {
    at_ms: i64,
    event: &'static str,
    fields: Vec<(&'static str, String)>,
    /// The number of events that it stands for.
    count: u64,
}

impl Line {
    pub(super) fn new(event: &'static str) -> Line {
        Line { at_ms: time::now_ms(), event, fields: Vec::new(), count: 1 }
    }

    pub(super) fn with(mut self, name: &'static str, value: impl Display) -> Line {
        let mut value = value.to_string();
        if value.len() > VALUE_BYTES_MAX {
            value = format!("{}...", &value[..value.floor_char_boundary(VALUE_BYTES_MAX)]);
        }
        if !value.is_empty() {
            self.fields.push((name, value));
        }
        self
    }

    /// The line for further events like this one, as of now.
    pub(super) fn times(self, count: u64) -> Line {
        Line { at_ms: time::now_ms(), count, ..self }
    }

    /// Appends the line as JSON, with its line break.
    pub(super) fn put_json(&self, out: &mut String) {
        let time = coreline_text::dates::show_time(self.at_ms);
        // Writing to a string cannot fail.
        let _ = write!(out, r#"{{"time":"{time}","event":"{}""#, self.event);
        for (name, value) in &self.fields {
            let _ = write!(out, r#","{name}":""#);
            let _ = Text::new(out, Form::Json).write_str(value);
            out.push('"');
        }
        let _ = writeln!(out, r#","count":{}}}"#, self.count);
    }

    /// The line for the ordinary log, which escapes it.
    pub(super) fn text(&self) -> String {
        let fields: String = self.fields.iter().map(|(name, value)| format!(" {name}={value:?}")).collect();
        format!("{}:{fields} count={}", self.event, self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_can_neither_end_its_line_nor_make_it_long() {
        let name = "a\"}\n{\"event\":\"login\u{2028}";
        let mut json = String::new();
        Line::new("refused").with("name", name).with("long", "é".repeat(9000)).put_json(&mut json);
        assert!(json.lines().count() == 1 && json.len() < 1300, "{json}");
        let read: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!((read["event"].as_str(), read["name"].as_str()), (Some("refused"), Some(name)));
    }
}
