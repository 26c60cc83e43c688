//! Escapes texts from clients for log lines, metric labels and tables.
//!
//! Characters that could end a line, move the cursor or disguise a text (control characters, line separators, text direction marks,
//! zero-width characters) are written as their code. A text is truncated after [`CHARS_MAX`] characters, followed by the number of the
//! others.

use std::fmt::{self, Write};

/// Most characters of a text from a client in a log line or label; the number of further ones is added.
pub const CHARS_MAX: usize = 4096;

/// True for characters that must be escaped.
pub fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
            | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e0fff}')
}

/// Escapes a text for display, such as `g\u{1b}[31m\n`. Printable characters are not changed.
pub fn visible(text: &str) -> String {
    written(text, Form::Human)
}

/// Escapes the value of a label in the Prometheus text format, without quotes.
pub fn label(text: &str) -> String {
    written(text, Form::Label)
}

/// Escapes characters that could control a terminal, end a line or change the text direction: any client of the cluster can choose names.
pub fn harmless(text: &str) -> String {
    if !text.chars().any(steers) {
        return text.to_string();
    }
    let shown = |c: char| if steers(c) || c == '\\' { c.escape_default().to_string() } else { c.to_string() };
    text.chars().map(shown).collect()
}

/// Whether a character is invisible, and hides text or changes how its neighbours are shown.
pub fn steers(c: char) -> bool {
    // Persian, Indic scripts and emoji need the joiners, and Japanese names the variation selectors.
    is_hidden(c) && !matches!(c, '\u{200c}' | '\u{200d}' | '\u{e0100}'..='\u{e01ef}')
}

fn written(text: &str, form: Form) -> String {
    let mut out = String::with_capacity(text.len().min(CHARS_MAX));
    let mut writer = Text::new(&mut out, form);
    // Writing to a string cannot fail.
    let _ = writer.write_str(text).and_then(|()| writer.end());
    out
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// For display.
    Human,
    /// Inside a JSON string; parsing it returns the exact text.
    Json,
    /// Inside a label in the Prometheus text format; parsing it returns the form for display, with line breaks.
    Label,
}

/// Writes one text.
pub struct Text<'a> {
    out: &'a mut dyn Write,
    form: Form,
    chars: usize,
}

impl<'a> Text<'a> {
    /// Starts a text.
    pub fn new(out: &'a mut dyn Write, form: Form) -> Text<'a> {
        Text { out, form, chars: 0 }
    }

    /// Ends the text with the number of truncated characters, if any.
    pub fn end(self) -> fmt::Result {
        match self.chars.saturating_sub(CHARS_MAX) {
            0 => Ok(()),
            more => write!(self.out, "... ({more} more characters)"),
        }
    }
}

impl Write for Text<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            self.chars += 1;
            match (self.form, c) {
                _ if self.chars > CHARS_MAX => {}
                (Form::Json | Form::Label, '"' | '\\') => write!(self.out, "\\{c}")?,
                (Form::Json, c) if is_hidden(c) => {
                    c.encode_utf16(&mut [0; 2]).iter().try_for_each(|unit| write!(self.out, "\\u{unit:04x}"))?;
                }
                (Form::Label, '\n') => self.out.write_str("\\n")?,
                // The parser of a label reads two backslashes as one.
                (Form::Label, c) if is_hidden(c) => write!(self.out, "\\{}", c.escape_default())?,
                (Form::Human, c) if is_hidden(c) => write!(self.out, "{}", c.escape_default())?,
                _ => self.out.write_char(c)?,
            }
        }
        Ok(())
    }
}

/// Quotes a name for a shell, for commands that can be copied. `shlex` would fail on a zero byte, which a client may put in a name.
pub fn quoted(name: &str) -> String {
    let plain = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "._-:@".contains(c));
    if plain { name.to_string() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

/// [`harmless`] for JSON text, whose meaning does not change: outside of strings, the only such character in JSON is the line end.
pub fn harmless_json(text: &str) -> String {
    if !text.chars().any(|c| steers(c) && c != '\n') {
        return text.to_string();
    }
    let escaped = |c: char| c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect();
    text.chars().map(|c| if steers(c) && c != '\n' { escaped(c) } else { c.to_string() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printable_stays_and_the_rest_is_shown_by_its_number() {
        for text in ["orders-1", "münchen", "группа", "消費者", "a\\b \"c\" 'd'", "हिन्दी"] {
            assert_eq!(visible(text), text);
        }
        for (text, shown) in [
            ("a\nb\r\tc", "a\\nb\\r\\tc"),
            ("\u{1b}[31mred\u{7}", "\\u{1b}[31mred\\u{7}"),
            ("\u{9b}2J\u{85}\u{7f}\0", "\\u{9b}2J\\u{85}\\u{7f}\\u{0}"),
            ("a\u{2028}b\u{2029}", "a\\u{2028}b\\u{2029}"),
            ("\u{202e}gpj.exe\u{2066}", "\\u{202e}gpj.exe\\u{2066}"),
            ("a\u{200b}\u{feff}\u{e0041}", "a\\u{200b}\\u{feff}\\u{e0041}"),
        ] {
            assert_eq!(visible(text), shown);
        }
        assert!(visible(&"x".repeat(50_000)).ends_with("x... (45904 more characters)"));
    }

    #[test]
    fn a_label_is_what_prometheus_reads_back() {
        assert_eq!(label("a\"b\\\n"), r#"a\"b\\\n"#);
        assert_eq!(label("g\u{1b}[31m\u{2028}"), r"g\\u{1b}[31m\\u{2028}");
    }

    #[test]
    fn tag_characters_are_escaped_in_tables_and_in_json() {
        assert_eq!((harmless("a\u{e0041}"), harmless_json("\"a\u{e0041}\"")), (r"a\u{e0041}".to_owned(), r#""a\udb40\udc41""#.to_owned()));
        assert_eq!(harmless("👩\u{200d}💻"), "👩\u{200d}💻");
    }
}
