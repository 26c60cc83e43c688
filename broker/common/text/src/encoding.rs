//! Converts text to UTF-8 as its byte order mark says, whole or piece by piece. Without a mark the bytes stay as they are.
//!
//! `encoding_rs_io` does not serve here. It silently replaces broken UTF-16, and it holds back a first line of fewer than three bytes.

/// The byte order mark of UTF-8.
pub const MARK: &[u8] = b"\xEF\xBB\xBF";

/// Converts a whole text. The error is the rest of a sentence whose subject is the file.
pub fn to_utf8(bytes: &[u8]) -> Result<Vec<u8>, &'static str> {
    let mut text = Vec::new();
    Decoder::default().push(bytes, true, &mut text).map(|()| text)
}

/// Converts a text that arrives in pieces.
#[derive(Debug, Default)]
pub struct Decoder {
    /// Unknown until the first bytes have arrived.
    encoding: Option<Encoding>,
    /// The beginning of a mark or of a character.
    pending: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Encoding {
    Unchanged,
    Utf16(fn([u8; 2]) -> u16),
}

impl Decoder {
    /// Appends the characters that these bytes complete to `text`.
    pub fn push(&mut self, bytes: &[u8], is_last: bool, text: &mut Vec<u8>) -> Result<(), &'static str> {
        self.pending.extend_from_slice(bytes);
        if self.encoding.is_none() {
            let may_become = |mark: &[u8]| self.pending.len() < mark.len() && mark.starts_with(&self.pending);
            if !is_last && [MARK, b"\xFF\xFE\0\0", b"\xFE\xFF", b"\0\0\xFE\xFF"].into_iter().any(may_become) {
                return Ok(());
            }
            let (encoding, mark_bytes) = marked(&self.pending)?;
            self.encoding = Some(encoding);
            self.pending.drain(..mark_bytes);
        }
        let Some(Encoding::Utf16(unit)) = self.encoding else {
            text.append(&mut self.pending);
            return Ok(());
        };
        let mut units = Vec::from_iter(self.pending.as_chunks::<2>().0.iter().copied().map(unit));
        // The second half of a surrogate pair comes with the next piece.
        units.pop_if(|last| (0xD800..0xDC00).contains(&*last));
        self.pending.drain(..2 * units.len());
        let piece = String::from_utf16(&units).ok().filter(|_| !is_last || self.pending.is_empty());
        text.extend_from_slice(piece.ok_or("is neither UTF-8 nor valid UTF-16: save the file as UTF-8")?.as_bytes());
        Ok(())
    }
}

/// The encoding that the first bytes name, and the length of the mark.
fn marked(start: &[u8]) -> Result<(Encoding, usize), &'static str> {
    match start {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => Err("is UTF-32: save the file as UTF-8"),
        [0xFF, 0xFE, ..] => Ok((Encoding::Utf16(u16::from_le_bytes), 2)),
        [0xFE, 0xFF, ..] => Ok((Encoding::Utf16(u16::from_be_bytes), 2)),
        [1..=0xFF, 0, 1..=0xFF, 0, ..] | [0, 1..=0xFF, 0, 1..=0xFF, ..] => {
            Err("looks like UTF-16 without a byte order mark: save the file as UTF-8")
        }
        _ => Ok((Encoding::Unchanged, if start.starts_with(MARK) { MARK.len() } else { 0 })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_wherever_it_is_cut() {
        let marked = "\u{feff}añ😀\r\nb";
        let wide = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(bytes));
        for bytes in [marked.as_bytes().to_vec(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            for at in 0..=bytes.len() {
                let (mut decoder, mut text) = (Decoder::default(), Vec::new());
                assert_eq!(decoder.push(&bytes[..at], false, &mut text), Ok(()));
                assert_eq!(decoder.push(&bytes[at..], true, &mut text), Ok(()));
                assert_eq!(text, "añ😀\r\nb".as_bytes(), "{bytes:?} at {at}");
            }
        }
    }

    #[test]
    fn a_short_first_line_is_not_held_back() {
        let mut text = Vec::new();
        assert_eq!(Decoder::default().push(b"a\n", false, &mut text), Ok(()));
        assert_eq!(text, b"a\n");
    }
}
