//! Reads text files in the formats that editors and spreadsheets write: with a byte order mark, in UTF-16, with any kind of line ends.
//!
//! Every text file of a user is read here, except the stream of `produce` and files that may also be binary. Those use `encoding`.

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use crate::encoding;

/// Why a file cannot be read as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextError {
    /// The line with the error, from 1.
    pub line: Option<usize>,
    /// Why, and what to do.
    pub reason: String,
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line} {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl TextError {
    fn whole(reason: impl Into<String>) -> TextError {
        TextError { line: None, reason: reason.into() }
    }
}

/// The text of a file of at most `bytes_max` bytes, see [`decode`]. The path may be a pipe. The error does not name the path.
pub fn read(path: &Path, bytes_max: usize) -> Result<String, TextError> {
    read_from(File::open(path).map_err(unreadable)?, bytes_max)
}

/// The same, with `-` for standard input.
pub fn read_argument(path: &Path, bytes_max: usize) -> Result<String, TextError> {
    if path.as_os_str() == "-" { read_from(io::stdin(), bytes_max) } else { read(path, bytes_max) }
}

fn read_from(source: impl Read, bytes_max: usize) -> Result<String, TextError> {
    let mut bytes = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() > bytes_max {
        return Err(TextError::whole(format!("has more than {bytes_max} bytes")));
    }
    decode(&bytes)
}

fn unreadable(error: io::Error) -> TextError {
    TextError::whole(match error.kind() {
        ErrorKind::NotFound => "there is no such file".to_owned(),
        ErrorKind::IsADirectory => "is a folder; name a file in it".to_owned(),
        ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ => format!("cannot be read: {error}"),
    })
}

/// The text that bytes hold: UTF-8, or UTF-16 with a byte order mark. Without the mark, and with `\n` as the only line end.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let text = String::from_utf8(encoding::to_utf8(bytes).map_err(TextError::whole)?).map_err(|error| {
        let (bytes, at) = (error.as_bytes(), error.utf8_error().valid_up_to());
        TextError { line: Some(line_at(bytes, at)), reason: format!("is not UTF-8 (byte 0x{:02X}): save the file as UTF-8", bytes[at]) }
    })?;
    let text = if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text };
    match text.find('\0') {
        Some(at) => Err(TextError { line: Some(line_at(text.as_bytes(), at)), reason: "has a zero byte: not a text file".to_owned() }),
        None => Ok(text),
    }
}

/// The line of a position, from 1, with any kind of line ends.
fn line_at(bytes: &[u8], at: usize) -> usize {
    let before = &bytes[..at];
    let ends = before.iter().enumerate().filter(|(i, byte)| **byte == b'\n' || (**byte == b'\r' && before.get(i + 1) != Some(&b'\n')));
    1 + ends.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "a = 1\n\nb = \"é𝄞\"\n";

    #[test]
    fn every_way_to_save_a_text_reads_as_the_clean_file() {
        let units = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let windows = CLEAN.replace('\n', "\r\n");
        for (form, bytes) in [
            ("clean", CLEAN.into()),
            ("windows", windows.clone().into_bytes()),
            ("macintosh", CLEAN.replace('\n', "\r").into_bytes()),
            ("mark", [b"\xEF\xBB\xBF", CLEAN.as_bytes()].concat()),
            ("utf-16 le", [&[0xFF, 0xFE], &units(&windows, u16::to_le_bytes)[..]].concat()),
            ("utf-16 be", [&[0xFE, 0xFF], &units(CLEAN, u16::to_be_bytes)[..]].concat()),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(CLEAN), "{form}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
        assert_eq!(decode(b"\xEF\xBB\xBF"), Ok(String::new()));
    }

    #[test]
    fn what_is_no_text_is_refused_with_its_line() {
        for (bytes, words) in [
            (&b"a\r\nb\r\nc = \xE9\r\n"[..], "line 3 is not UTF-8 (byte 0xE9): save the file as UTF-8"),
            (b"ab\n\0\0\0", "line 2 has a zero byte: not a text file"),
            (b"\xFF\xFEa\0b", "is neither UTF-8 nor valid UTF-16: save the file as UTF-8"),
            (b"\xFF\xFE\0\0a\0\0\0", "is UTF-32: save the file as UTF-8"),
            (b"a\0=\0", "looks like UTF-16 without a byte order mark: save the file as UTF-8"),
            (b"\0a\0=", "looks like UTF-16 without a byte order mark: save the file as UTF-8"),
        ] {
            assert_eq!(decode(bytes).map_err(|e| e.to_string()), Err(words.to_owned()), "{bytes:?}");
        }
    }

    #[test]
    fn what_is_no_file_is_named() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("f");
        assert_eq!(read(dir.path(), 9).map_err(|e| e.reason), Err("is a folder; name a file in it".into()));
        assert_eq!(read(&path, 9).map_err(|e| e.reason), Err("there is no such file".into()));
        std::fs::write(&path, "123456789").expect("written");
        assert_eq!(read(&path, 9).as_deref(), Ok("123456789"));
        assert_eq!(read(&path, 8).map_err(|e| e.reason), Err("has more than 8 bytes".into()));
    }
}
