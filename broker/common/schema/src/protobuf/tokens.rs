//! Protobuf text as tokens, and its string literals. Any text has tokens, and they add up to it. Nothing here recurses.

use std::fmt::Write;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// White space or a comment.
    Layout,
    /// A string literal with its quotes.
    Quoted,
    /// A name with its dots, or a number with its sign. As for Java's parser, a hyphen is part of a word.
    Word,
    /// Any other character.
    Mark,
}

pub(super) fn tokens(mut rest: &str) -> impl Iterator<Item = (Kind, &str)> {
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let until = |end: &str| rest[2..].find(end).map_or(rest.len(), |at| 2 + at + end.len());
        let (kind, length) = match first {
            '/' if rest.starts_with("//") => (Kind::Layout, until("\n")),
            '/' if rest.starts_with("/*") => (Kind::Layout, until("*/")),
            '"' | '\'' => (Kind::Quoted, literal_length(rest.as_bytes())),
            _ if first.is_whitespace() => (Kind::Layout, rest.len() - rest.trim_start().len()),
            _ if is_in_word(first) => (Kind::Word, word_length(rest)),
            _ => (Kind::Mark, first.len_utf8()),
        };
        let (token, after) = rest.split_at(length);
        rest = after;
        Some((kind, token))
    })
}

/// The tokens that are not layout.
pub(super) fn significant(text: &str) -> impl Iterator<Item = &str> {
    tokens(text).filter(|(kind, _)| *kind != Kind::Layout).map(|(_, token)| token)
}

fn is_in_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-')
}

fn word_length(text: &str) -> usize {
    // An exponent may have a plus.
    let ends = |&(at, c): &(usize, char)| !is_in_word(c) && (c != '+' || !text[..at].ends_with(['e', 'E']));
    text.char_indices().find(ends).map_or(text.len(), |(at, _)| at)
}

fn literal_length(text: &[u8]) -> usize {
    let mut at = 1;
    while at < text.len() && text[at] != text[0] {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    text.len().min(at + 1)
}

/// The bytes of a string literal. As for Java's parser, an unknown escape is the character after the backslash.
pub(super) fn unquoted(literal: &str) -> Vec<u8> {
    let (quote, body) = literal.split_at(1);
    let mut rest = body.strip_suffix(quote).unwrap_or(body);
    let mut bytes = Vec::new();
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend(plain.as_bytes());
        let number = |skipped: usize, digits_max: usize, radix: u32| {
            let digits = escape[skipped..].chars().take(digits_max).take_while(|c| c.is_digit(radix)).count();
            Some((u32::from_str_radix(&escape[skipped..skipped + digits], radix).ok()?, skipped + digits))
        };
        let letter = escape.chars().next().unwrap_or('\\');
        let numeric = match letter {
            '0'..='7' => number(0, 3, 8),
            'x' | 'X' => number(1, 2, 16),
            'u' => number(1, 4, 16),
            'U' => number(1, 8, 16),
            _ => "abtnvfr".find(letter).map(|place| (7 + place as u32, 1)),
        };
        let (code, length) = numeric.unwrap_or((letter.into(), letter.len_utf8()));
        match char::from_u32(code).filter(|_| numeric.is_none() || matches!(letter, 'u' | 'U')) {
            Some(c) => bytes.extend(c.to_string().as_bytes()),
            None => bytes.push(code as u8),
        }
        rest = escape.get(length..).unwrap_or_default();
    }
    bytes.extend(rest.as_bytes());
    bytes
}

/// A string literal with these bytes.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    let escape = |text: &mut String, bytes: &[u8]| bytes.iter().try_for_each(|byte| write!(text, "\\{byte:03o}"));
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            let _ = match c {
                '"' | '\\' => write!(text, "\\{c}"),
                '\n' => text.write_str("\\n"),
                _ if c.is_control() => escape(&mut text, c.to_string().as_bytes()),
                _ => text.write_char(c),
            };
        }
        let _ = escape(&mut text, chunk.invalid());
    }
    text + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_add_up_to_any_text() {
        for text in ["a-b.c = -1e+5; // ä", "'\\", "\"\\ä", "/*", "/", "\"\\xä\\u\\8"] {
            assert_eq!(String::from_iter(tokens(text).map(|(_, token)| token)), text);
            for (_, literal) in tokens(text).filter(|(kind, _)| *kind == Kind::Quoted) {
                assert_eq!(unquoted(&quoted(&unquoted(literal))), unquoted(literal));
            }
        }
        assert_eq!(unquoted(r#"'\303\xa4\u00e4\t\d\''"#), "ää\td'".as_bytes());
    }
}
