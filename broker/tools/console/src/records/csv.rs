//! Writes records as CSV that a spreadsheet opens without running or reformatting what clients have sent. It copies no record.
//!
//! The crate `csv` takes only whole fields, so each value would be copied for its apostrophe or its base64.

use std::io::{self, Write};

use coreline_reports::coding::base64;
use coreline_reports::decode::{Reading, Readings};
use coreline_reports::embed::{Fetched, show_time};

use super::bytes::is_binary;

/// Without the byte order mark, Excel does not read UTF-8.
pub(crate) const TITLES: &str = "\u{feff}partition,offset,time,key,value,headers,key_encoding,value_encoding\r\n";
/// Whole groups of three bytes, so that the pieces need no padding.
const BASE64_PIECE_BYTES: usize = 3 << 10;
/// A spreadsheet keeps so many digits of a number.
const EXACT_DIGITS_MAX: usize = 15;

pub(crate) fn write(record: &Fetched<'_>, [key, value]: &Readings, out: &mut dyn Write) -> io::Result<()> {
    write!(out, "{},{},{},", record.partition, record.offset, show_time(record.timestamp))?;
    let key_encoding = shown(record.key, key, out)?;
    out.write_all(b",")?;
    let value_encoding = shown(record.value, value, out)?;
    out.write_all(b",")?;
    if !record.headers.is_empty() {
        out.write_all(b"\"")?;
        coreline_reports::embed::write_headers(record, &mut Quoted(out))?;
        out.write_all(b"\"")?;
    }
    write!(out, ",{key_encoding},{value_encoding}\r\n")
}

/// A key or a value as a list shows it. Returns the name of the encoding.
fn shown(stored: Option<&[u8]>, reading: &Reading, out: &mut dyn Write) -> io::Result<&'static str> {
    match reading.text() {
        Some(text) => cell(Some(text.as_bytes()), out).map(|encoding| if encoding == "text" { "decoded" } else { encoding }),
        None => cell(stored, out),
    }
}

fn cell(bytes: Option<&[u8]>, out: &mut dyn Write) -> io::Result<&'static str> {
    let Some(bytes) = bytes else { return Ok("null") };
    let text = str::from_utf8(bytes).ok().filter(|_| !is_binary(bytes));
    out.write_all(b"\"")?;
    if let Some(text) = text {
        out.write_all(if would_change(text) { b"'" } else { b"" })?;
        Quoted(out).write_all(bytes)?;
    } else {
        for (index, piece) in bytes.chunks(BASE64_PIECE_BYTES).map(base64).enumerate() {
            out.write_all(if index == 0 && would_change(&piece) { b"'" } else { b"" })?;
            out.write_all(piece.as_bytes())?;
        }
    }
    out.write_all(b"\"")?;
    Ok(if text.is_some() { "text" } else { "base64" })
}

/// Whether a spreadsheet would take the text for a formula, or for a number or date that it shows differently. An apostrophe before it
/// prevents that. Text that begins with an apostrophe gets one too, so that a program can always remove the first.
fn would_change(text: &str) -> bool {
    let visible = text.trim();
    let is_formula = text.starts_with(['\'', '\t', '\r', '\n']) || visible.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let is_exact = is_digits && text.len() <= EXACT_DIGITS_MAX && (text == "0" || !text.starts_with('0'));
    let is_figure =
        visible.contains(|c: char| c.is_ascii_digit()) && visible.chars().all(|c| c.is_ascii_digit() || " .,:/+-%$€()eE".contains(c));
    is_formula || is_figure && !is_exact
}

/// The inside of a quoted field, where a quote is doubled.
struct Quoted<'a>(&'a mut dyn Write);

impl Write for Quoted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for piece in bytes.split_inclusive(|byte| *byte == b'"') {
            self.0.write_all(piece)?;
            if piece.ends_with(b"\"") {
                self.0.write_all(b"\"")?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(bytes: &[u8]) -> String {
        let mut out = Vec::new();
        cell(Some(bytes), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn text_stays_text_in_a_spreadsheet() {
        for text in ["=1+1", " =A1", "+49 30", "-x", "@a", "\tb", "'c", "007", "9007199254740993", "1e5", "10.50", "1-2", "2026-01-02"] {
            assert_eq!(written(text.as_bytes()), format!("\"'{text}\""));
        }
        for text in ["", "0", "42", "a=1", "order-7", "東京", "a,b\nc", "{}"] {
            assert_eq!(written(text.as_bytes()), format!("\"{text}\""));
        }
        assert_eq!(written(br#"a",=1,""#), r#""a"",=1,""""#);
        assert_eq!(written(b"\xf8\x00"), "\"'+AA=\"");
        assert_eq!(written(&[0xff; 10_000]), format!("\"{}\"", base64(&[0xff; 10_000])));
    }
}
