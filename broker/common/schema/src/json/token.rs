//! Splits JSON into tokens without copying it. The text need not be valid, and may end anywhere.

/// Strings, words and punctuation; none is empty.
#[derive(Clone, Debug)]
pub struct Tokens<'a> {
    pub(super) rest: &'a [u8],
}

/// The tokens of a text.
pub fn tokens(json: &[u8]) -> Tokens<'_> {
    Tokens { rest: json }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let is_space = |byte: u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
        self.rest = &self.rest[self.rest.iter().take_while(|byte| is_space(**byte)).count()..];
        let length = if *self.rest.first()? == b'"' {
            string_length(self.rest)
        } else {
            let ends = |byte: &u8| matches!(byte, b'{' | b'}' | b'[' | b']' | b':' | b',' | b'"') || is_space(*byte);
            self.rest.iter().position(ends).unwrap_or(self.rest.len()).max(1)
        };
        self.rest.split_off(..length)
    }
}

/// The length of the string with which `bytes` begin, with both quotes. One that is not closed takes all.
pub(super) fn string_length(bytes: &[u8]) -> usize {
    let mut at = 1;
    while let Some(found) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        if bytes[at + found] == b'"' {
            return at + found + 1;
        }
        at += found + 2;
    }
    bytes.len()
}

/// The text with spaces in place of `/* */` and `//` comments, so that lines and columns stay.
pub(super) fn without_comments(text: &str) -> String {
    let (mut plain, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.find(['"', '/']) {
        plain.push_str(&rest[..at]);
        rest = &rest[at..];
        let (length, is_comment) = match rest.as_bytes() {
            [b'"', ..] => (string_length(rest.as_bytes()), false),
            [b'/', b'/', ..] => (rest.find('\n').unwrap_or(rest.len()), true),
            [b'/', b'*', ..] => rest[2..].find("*/").map_or((rest.len(), false), |end| (end + 4, true)),
            // The reader stops at this slash.
            _ => break,
        };
        plain.extend(rest[..length].chars().map(|c| if is_comment && c != '\n' { ' ' } else { c }));
        rest = &rest[length..];
    }
    plain + rest
}
