//! Searches for text and for regular expressions in bytes, with letters as Unicode has them. They take linear time. Pure.

use regex::bytes::{Regex, RegexBuilder};

use super::json;
use crate::records::bytes::is_binary;

/// For a compiled expression, and again for its cache.
const EXPRESSION_BYTES_MAX: usize = 256 << 10;

pub(super) struct Pattern {
    /// `.` and `\w` stand for a character.
    by_character: Option<Regex>,
    /// `.` and `\xff` stand for a byte.
    by_byte: Option<Regex>,
    /// The bytes are asked for, so they are also looked for in text.
    names_bytes: bool,
    /// `by_byte` is hex, escapes or an integer, and not just the same expression again.
    spells_bytes: bool,
}

impl Pattern {
    /// Text in any case. It may be typed as the console shows it: with JSON's escapes and spaces, or binary data as escapes or hex.
    pub(super) fn text(text: &str) -> Result<Pattern, String> {
        let mut spellings = vec![spaced(text), spaced(&String::from_utf8_lossy(&json::unescaped(text.as_bytes())))];
        spellings.dedup();
        let by_character = match build(&format!("(?i){}", spellings.join("|")), true) {
            Ok(expression) => expression,
            Err(_) => build(&format!("(?i){}", regex::escape(text)), !text.is_ascii())?,
        };
        let binary = binary_spellings(text);
        let by_byte = if binary.is_empty() { None } else { build(&binary.join("|"), false).ok() };
        Ok(Pattern { by_character: Some(by_character), by_byte, names_bytes: text.contains('\\'), spells_bytes: true })
    }

    pub(super) fn regex(text: &str) -> Result<Pattern, String> {
        let by_character = by_character(text, Boundaries::Ascii);
        let by_byte = build(text, false);
        if let (Err(why), Err(_)) = (&by_character, &by_byte) {
            return Err(format!("'{text}' is not a valid regular expression: {why}"));
        }
        let names_bytes = text.contains("\\x") || by_character.is_err();
        Ok(Pattern { by_character: by_character.ok(), by_byte: by_byte.ok(), names_bytes, spells_bytes: names_bytes })
    }

    /// What else could match in text beyond ASCII, if the expression of [`Pattern::regex`] cannot tell there.
    pub(super) fn beyond_ascii(text: &str) -> Option<Pattern> {
        let expression = match by_character(text, Boundaries::Ascii) {
            Ok(_) if !text.contains("\\b") && !text.contains("\\B") => return None,
            Ok(_) => by_character(text, Boundaries::Anywhere).or_else(|_| build("", true)),
            Err(_) => build("", true),
        };
        Some(Pattern { by_character: expression.ok(), by_byte: None, names_bytes: false, spells_bytes: false })
    }

    pub(super) fn is_in(&self, bytes: &[u8]) -> bool {
        let finds = |expression: &Option<Regex>| expression.as_ref().is_some_and(|expression| expression.is_match(bytes));
        finds(&self.by_character) || finds(&self.by_byte) && (self.names_bytes || is_binary(bytes))
    }

    /// Whether it names bytes that an encoded record has. Its letters are sought in the decoded text, not among lengths and tags.
    pub(super) fn is_spelled_in(&self, bytes: &[u8]) -> bool {
        self.spells_bytes && self.by_byte.as_ref().is_some_and(|expression| expression.is_match(bytes))
    }
}

fn build(expression: &str, is_unicode: bool) -> Result<Regex, String> {
    let built =
        RegexBuilder::new(expression).unicode(is_unicode).size_limit(EXPRESSION_BYTES_MAX).dfa_size_limit(EXPRESSION_BYTES_MAX).build();
    built.map_err(|error| error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned())
}

#[derive(Clone, Copy)]
enum Boundaries {
    Ascii,
    Anywhere,
}

/// The program has no tables for `\w`, `\d`, `\s` and `\b` in Unicode, so they are spelled out.
fn by_character(text: &str, boundaries: Boundaries) -> Result<Regex, String> {
    let with_letters = |letters: &str| {
        let mut spelled = String::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            let escaped = if c == '\\' { chars.next() } else { None };
            let negation = if escaped.is_some_and(char::is_uppercase) { "^" } else { "" };
            match (escaped, boundaries) {
                (Some('w' | 'W'), _) => spelled.push_str(&format!("[{negation}{letters}]")),
                (Some('d' | 'D'), _) => spelled.push_str(&format!(r"[{negation}\p{{Nd}}]")),
                (Some('s' | 'S'), _) => spelled.push_str(&format!(r"[{negation}\t-\r\x85\p{{Z}}]")),
                (Some(letter @ ('b' | 'B')), Boundaries::Ascii) => spelled.push_str(&format!(r"(?-u:\{letter})")),
                (Some('b' | 'B'), Boundaries::Anywhere) => spelled.push_str("(?:)"),
                _ => spelled.extend(std::iter::once(c).chain(escaped)),
            }
        }
        build(&spelled, true)
    };
    // A few copies of the exact class fill the limit. The second class is small, and leaves out only the blocks of common symbols.
    with_letters(r"\p{L}\p{M}\p{Nd}\p{Pc}")
        .or_else(|_| with_letters(r"0-9A-Z_a-z\xaa\xb5\xba\xc0-\u1fff\u2c00-\U0001efff\U00020000-\U0003ffff"))
}

/// The text as an expression in which the spaces between the tokens of JSON do not count, because the JSON view adds its own.
fn spaced(text: &str) -> String {
    let is_json = text.contains("\":") || text.contains("\",");
    let mut expression = String::new();
    for (at, c) in text.char_indices() {
        let is_sign = |c: char| "{}[]:,".contains(c);
        let is_beside_sign = || text[..at].trim_end().ends_with(is_sign) || text[at..].trim_start().starts_with(is_sign);
        let escaped = regex::escape(c.encode_utf8(&mut [0; 4]));
        if is_json && is_sign(c) {
            expression.push_str(&format!(r"[ \t\r\n]*{escaped}[ \t\r\n]*"));
        } else if !(is_json && c == ' ' && is_beside_sign()) {
            expression.push_str(&escaped);
        }
    }
    expression
}

/// Expressions for the bytes that the text may stand for: hex, the escapes of the text view, or an integer as Kafka serializes it.
fn binary_spellings(text: &str) -> Vec<String> {
    let exactly = |bytes: &[u8]| bytes.iter().map(|byte| format!(r"\x{byte:02x}")).collect::<String>();
    let mut spellings = Vec::new();
    let digits: String = text.trim().trim_start_matches("0x").split_whitespace().collect();
    // One or two bytes occur by chance in most binary data.
    if let Some(bytes) = coreline_reports::coding::from_hex(digits.as_bytes()).filter(|bytes| !bytes.is_empty()) {
        spellings.push(if bytes.len() > 2 { exactly(&bytes) } else { format!("^{}$", exactly(&bytes)) });
    }
    if text.contains("\\x") {
        let mut pieces = text.split("\\x");
        let mut expression = exactly(&json::unescaped(pieces.next().unwrap_or_default().as_bytes()));
        for piece in pieces {
            let byte = piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
            let (head, rest) = byte.map_or_else(|| (b"\\x".to_vec(), piece), |byte| (vec![byte], &piece[2..]));
            expression.push_str(&exactly(&[&head[..], &json::unescaped(rest.as_bytes())].concat()));
        }
        spellings.push(expression);
    }
    spellings.extend(text.trim().parse::<i64>().map(|number| format!("^{}$", exactly(&number.to_be_bytes()))));
    spellings.extend(text.trim().parse::<i32>().map(|number| format!("^{}$", exactly(&number.to_be_bytes()))));
    spellings
}

/// The words of a search as a search engine would take them: in any order, without quotes and wildcards, joined by AND and OR.
pub(super) struct Words {
    /// All words of one choice must occur.
    choices: Vec<Vec<String>>,
}

impl Words {
    pub(super) fn of(text: &str) -> Words {
        let text = folded(text.as_bytes()).replace(" or ", "|");
        let words = |choice: &str| {
            let all = choice.split(|c: char| c.is_whitespace() || "\"'`“”„‘’*%?&=:,".contains(c));
            all.filter(|word| !word.is_empty() && *word != "and").map(str::to_owned).collect::<Vec<_>>()
        };
        Words { choices: text.split('|').map(words).filter(|words| !words.is_empty()).collect() }
    }

    /// `texts` are [`folded`].
    pub(super) fn are_in(&self, texts: &[String]) -> bool {
        self.choices.iter().any(|words| words.iter().all(|word| texts.iter().any(|text| text.contains(word))))
    }
}

/// Text in lower case and without the accents of Latin letters, which Unicode can write in two ways that look the same.
pub(super) fn folded(bytes: &[u8]) -> String {
    let mut folded = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        if chunk.valid().is_ascii() {
            folded.push_str(chunk.valid());
            continue;
        }
        for c in chunk.valid().chars().flat_map(char::to_lowercase) {
            match c {
                'ß' => folded.push_str("ss"),
                'ς' => folded.push('σ'),
                '\u{300}'..='\u{36f}' => {}
                'à'..='ž' => folded.push(ACCENTED.iter().find(|(_, forms)| forms.contains(c)).map_or(c, |(plain, _)| *plain)),
                _ => folded.push(c),
            }
        }
    }
    folded.make_ascii_lowercase();
    folded
}

const ACCENTED: [(char, &str); 15] = [
    ('a', "àáâãäåāăą"),
    ('c', "çćĉċč"),
    ('d', "ďđ"),
    ('e', "èéêëēĕėęě"),
    ('g', "ĝğġģ"),
    ('i', "ìíîïĩīĭįı"),
    ('l', "ĺļľł"),
    ('n', "ñńņň"),
    ('o', "òóôõöøōŏő"),
    ('r', "ŕŗř"),
    ('s', "śŝşš"),
    ('t', "ţť"),
    ('u', "ùúûüũūŭůűų"),
    ('y', "ýÿŷ"),
    ('z', "źżž"),
];
