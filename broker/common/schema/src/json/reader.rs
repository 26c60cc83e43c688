//! Builds a [`Json`] from tokens. An error says what was expected at which line and column.

use super::{DEPTH_MAX, Json, Tokens, is_valid, tokens};

pub(super) fn read(text: &str) -> Result<Json, String> {
    let mut reader = Reader { token: &[], later: tokens(text.as_bytes()) };
    reader.advance();
    let value = reader.value(0).and_then(|value| if reader.token.is_empty() { Ok(value) } else { Err("the end of the text") });
    value.map_err(|expected| {
        let before = &text[..text.floor_char_boundary(text.len() - reader.later.rest.len() - reader.token.len())];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        format!("invalid JSON at line {line}, column {column}: expected {expected}")
    })
}

struct Reader<'a> {
    /// Empty at the end of the text.
    token: &'a [u8],
    later: Tokens<'a>,
}

/// What was expected in place of the reader's token.
type Expected = &'static str;

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Result<Json, Expected> {
        let value = match self.token {
            b"[" | b"{" if depth == DEPTH_MAX => return Err("at most 400 levels of nesting"),
            b"[" => Json::Array(self.list(b']', |reader| reader.value(depth + 1))?),
            b"{" => Json::Object(self.list(b'}', |reader| reader.member(depth + 1))?),
            b"null" => Json::Null,
            b"true" => Json::Bool(true),
            b"false" => Json::Bool(false),
            [b'"', ..] => Json::String(self.string()?),
            [b'-' | b'0'..=b'9', ..] if is_valid(self.token) => Json::Number(String::from_utf8_lossy(self.token).into_owned()),
            _ => return Err("a value"),
        };
        self.advance();
        Ok(value)
    }

    /// Stops at the closing bracket.
    fn list<T>(&mut self, end: u8, item: impl Fn(&mut Self) -> Result<T, Expected>) -> Result<Vec<T>, Expected> {
        self.advance();
        let mut items = Vec::new();
        while self.token != [end] {
            if !items.is_empty() {
                self.skip(b',', if end == b']' { "`,` or `]`" } else { "`,` or `}`" })?;
            }
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn member(&mut self, depth: usize) -> Result<(String, Json), Expected> {
        if !self.token.starts_with(b"\"") {
            return Err("a name in double quotes");
        }
        let name = self.string()?;
        self.advance();
        self.skip(b':', "`:`")?;
        Ok((name, self.value(depth)?))
    }

    fn string(&self) -> Result<String, Expected> {
        serde_json::from_slice(self.token).map_err(|_| "a string on one line, with valid escapes and a closing `\"`")
    }

    fn skip(&mut self, sign: u8, expected: Expected) -> Result<(), Expected> {
        if self.token != [sign] {
            return Err(expected);
        }
        self.advance();
        Ok(())
    }

    fn advance(&mut self) {
        self.token = self.later.next().unwrap_or_default();
    }
}
