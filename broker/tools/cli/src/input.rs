//! `Input`: the bytes of a file or pipe with their line numbers. As text, without a byte order mark and converted from UTF-16.

use std::io::{ErrorKind, Read};

use coreline_text::encoding::Decoder;

/// Longest field.
pub(crate) const FIELD_BYTES_MAX: usize = 256 << 20;
/// Bytes read from the input at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// Buffered input that is consumed piece by piece.
pub(crate) struct Input<R> {
    inner: R,
    /// `None` if the input is bytes and not text.
    decoder: Option<Decoder>,
    /// Buffer for reads.
    chunk: Box<[u8]>,
    /// Bytes that were read; those before `at` are consumed.
    buffer: Vec<u8>,
    at: usize,
    ended: bool,
    /// Line ends among the consumed bytes.
    lines: u64,
}

impl<R: Read> Input<R> {
    /// With `text`, a byte order mark is removed, and UTF-16 that begins with one is converted.
    pub(crate) fn new(inner: R, text: bool) -> Input<R> {
        Input {
            inner,
            decoder: text.then(Decoder::default),
            chunk: vec![0; CHUNK_BYTES].into(),
            buffer: Vec::new(),
            at: 0,
            ended: false,
            lines: 0,
        }
    }

    /// The line of the next byte, from 1.
    pub(crate) fn line(&self) -> u64 {
        self.lines + 1
    }

    /// Bytes that were read but not consumed.
    pub(crate) fn unread(&self) -> &[u8] {
        &self.buffer[self.at..]
    }

    /// Buffers at least this many unread bytes; false if the input ends before.
    pub(crate) fn fill(&mut self, len: usize) -> Result<bool, String> {
        while self.buffer.len() - self.at < len && !self.ended {
            self.buffer.drain(..self.at);
            self.at = 0;
            let read = loop {
                match self.inner.read(&mut self.chunk) {
                    Err(e) if e.kind() == ErrorKind::Interrupted => {}
                    other => break other.map_err(|e| format!("cannot read the input: {e}"))?,
                }
            };
            self.ended = read == 0;
            match &mut self.decoder {
                Some(decoder) => decoder
                    .push(&self.chunk[..read], self.ended, &mut self.buffer)
                    .map_err(|why| format!("the input {why}, or send its bytes unchanged with -f '%v\\n'"))?,
                None => self.buffer.extend_from_slice(&self.chunk[..read]),
            }
        }
        Ok(self.buffer.len() - self.at >= len)
    }

    /// Whether the next bytes equal these.
    pub(crate) fn next_is(&mut self, bytes: &[u8]) -> Result<bool, String> {
        // Byte by byte: a pipe may block after the first byte that differs.
        for (i, byte) in bytes.iter().enumerate() {
            if !self.fill(i + 1)? || self.unread()[i] != *byte {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the whole input is consumed.
    pub(crate) fn at_end(&mut self) -> Result<bool, String> {
        Ok(!self.fill(1)?)
    }

    /// Consumes this many buffered bytes.
    pub(crate) fn take(&mut self, len: usize) -> &[u8] {
        let taken = &self.buffer[self.at..self.at + len];
        self.lines += taken.iter().filter(|b| **b == b'\n').count() as u64;
        self.at += len;
        taken
    }

    /// Consumes exactly this many bytes.
    pub(crate) fn exactly(&mut self, len: usize) -> Result<Vec<u8>, String> {
        if len > FIELD_BYTES_MAX {
            return Err(too_long());
        }
        if !self.fill(len)? {
            return Err(format!("the input ends inside a field of {len} bytes"));
        }
        Ok(self.take(len).to_vec())
    }

    /// The number of bytes before the first occurrence of one of these texts, and its index; the rest of the input and `None` if there is
    /// none.
    pub(crate) fn find(&mut self, texts: &[&[u8]]) -> Result<(usize, Option<usize>), String> {
        let longest = texts.iter().map(|t| t.len()).max().unwrap_or(0);
        let mut looked = 0;
        loop {
            let unread = self.unread();
            let there = unread.len();
            // Of two texts at the same position, the first in the list wins. Only the bytes before a match are searched for the other
            // texts, otherwise the rest of the buffer would be searched again for each record.
            let mut found: Option<(usize, usize)> = None;
            for (i, text) in texts.iter().enumerate().rev() {
                let until = found.map_or(there, |(at, _)| there.min(at + text.len()));
                found = position(&unread[looked..until], text).map(|at| (at + looked, i)).or(found);
            }
            if let Some((at, which)) = found {
                // A longer text that begins earlier may not be buffered completely yet.
                if at == 0 || there >= at + longest - 1 || self.ended {
                    return Ok((at, Some(which)));
                }
                self.fill(at + longest - 1)?;
                continue;
            }
            looked = there.saturating_sub(longest.saturating_sub(1));
            if there > FIELD_BYTES_MAX {
                return Err(too_long());
            }
            if !self.fill(there + 1)? {
                return Ok((there, None));
            }
        }
    }

    /// Consumes the JSON value that begins here and returns its text.
    pub(crate) fn json(&mut self) -> Result<Vec<u8>, String> {
        // Two fields may follow each other directly.
        if self.next_is(b"null")? {
            return Ok(self.take(4).to_vec());
        }
        let (mut depth, mut quoted, mut escaped) = (0usize, false, false);
        let mut i = 0;
        while self.fill(i + 1)? {
            let byte = self.unread()[i];
            i += 1;
            if i > FIELD_BYTES_MAX {
                return Err(too_long());
            }
            match byte {
                _ if escaped => escaped = false,
                b'\\' if quoted => escaped = true,
                b'"' => {
                    quoted = !quoted;
                    if !quoted && depth == 0 {
                        return Ok(self.take(i).to_vec());
                    }
                }
                _ if quoted => {}
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth > 0 => {
                    depth -= 1;
                    if depth == 0 {
                        return Ok(self.take(i).to_vec());
                    }
                }
                // A number or a word ends at the first other character.
                _ if depth == 0 && !byte.is_ascii_alphanumeric() && !b"+-.".contains(&byte) => return Ok(self.take(i - 1).to_vec()),
                _ => {}
            }
        }
        if quoted || depth > 0 {
            return Err("the input ends inside a JSON value".into());
        }
        Ok(self.take(i).to_vec())
    }
}

fn too_long() -> String {
    format!("a field is longer than {FIELD_BYTES_MAX} bytes; check the format")
}

fn position(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    match needle {
        [byte] => haystack.iter().position(|b| b == byte),
        _ => haystack.windows(needle.len()).position(|w| w == needle),
    }
}

#[cfg(test)]
mod tests {
    use coreline_text::encoding::MARK;

    use super::*;

    /// One byte at a time, as a slow pipe gives it.
    struct Slow<'a>(&'a [u8]);
    impl Read for Slow<'_> {
        fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
            self.0.read(&mut out[..1])
        }
    }

    fn text_of(bytes: &[u8]) -> Result<String, String> {
        let all = |mut input: Input<Box<dyn Read + '_>>| {
            let (len, _) = input.find(&[b"\0never"])?;
            Ok(String::from_utf8(input.exactly(len)?).expect("UTF-8"))
        };
        let slow = all(Input::new(Box::new(Slow(bytes)), true));
        let fast: Result<String, String> = all(Input::new(Box::new(bytes), true));
        assert_eq!(slow.is_ok(), fast.is_ok());
        fast
    }

    #[test]
    fn text_is_the_same_in_every_encoding_with_a_mark() {
        let text = "añ😀\r\nb\n";
        let utf16 = |little: bool| -> Vec<u8> {
            let units = std::iter::once(0xfeff).chain(text.encode_utf16());
            units.flat_map(|u: u16| if little { u.to_le_bytes() } else { u.to_be_bytes() }).collect()
        };
        for bytes in [text.as_bytes().to_vec(), [MARK, text.as_bytes()].concat(), utf16(true), utf16(false)] {
            assert_eq!(text_of(&bytes).as_deref(), Ok(text));
        }
        assert!(text_of(&utf16(true)[..7]).is_err_and(|e| e.contains("UTF-16")), "half a character");
        assert!(text_of(b"\xff\xfe\0\0a\0\0\0").is_err_and(|e| e.contains("UTF-32")));
        let mut plain = Input::new(MARK, false);
        assert_eq!(plain.exactly(3).as_deref(), Ok(MARK), "bytes stay as they are");
    }

    #[test]
    fn utf16_without_a_mark_is_named() {
        let mut input = Input::new(&b"a\0b\0\n\0"[..], true);
        assert!(input.fill(1).is_err_and(|e| e.contains("without a byte order mark")));
    }

    #[test]
    fn the_first_text_is_found_although_its_end_comes_late() {
        let mut input = Input::new(Slow(b"xa,b;"), false);
        assert_eq!(input.find(&[b",", b"a,b"]), Ok((1, Some(1))));
        assert_eq!(input.find(&[b"?"]), Ok((5, None)));
        let mut input = Input::new(Slow(b"{\"a\":[\"}\\\"\"]}null,\"x\"7"), false);
        let mut next = || String::from_utf8(input.json().expect("sound")).expect("UTF-8");
        assert_eq!([next(), next()], ["{\"a\":[\"}\\\"\"]}", "null"]);
        assert_eq!(input.next_is(b","), Ok(true));
        input.take(1);
        assert_eq!((input.json(), input.json()), (Ok(b"\"x\"".to_vec()), Ok(b"7".to_vec())));
    }
}
