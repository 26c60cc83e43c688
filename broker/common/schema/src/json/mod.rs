//! JSON that keeps the order of members and every digit of numbers.
//!
//! `serde_json` can do both only through features that would change it for the whole program. It still checks the grammar.
//!
//! | file | owns |
//! |---|---|
//! | `token` | the tokens of any text, also of broken JSON |
//! | `raw` | [`Raw`]: valid JSON that stays text, for large bodies and records |
//! | `reader`, and this file | [`Json`]: a tree, for schemas |
//! | `number` | [`Exact`]: the value of a number |

pub(crate) mod number;
mod raw;
mod reader;
mod token;

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

pub use self::number::Exact;
pub use self::raw::{Parts, Raw, is_valid};
pub use self::token::{Tokens, tokens};

/// A JSON value. It prints compactly, on one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number as it was written.
    Number(String),
    /// A string, without its escapes.
    String(String),
    /// An array.
    Array(Vec<Json>),
    /// The members of an object as they were written, also repeated ones.
    Object(Vec<(String, Json)>),
}

/// Most arrays and objects inside one another. Everything that walks a value recurses.
pub(crate) const DEPTH_MAX: usize = 400;

/// The only member of an object that stands for a value without a JSON form.
const RAW: &str = "@bytes";

impl Json {
    /// Parses one value. The error has the line and column.
    pub fn parse(text: &str) -> Result<Json, String> {
        reader::read(text)
    }

    /// Also skips `/* */` and `//` comments, as Java's parser of Avro schemas does.
    pub(crate) fn parse_with_comments(text: &str) -> Result<Json, String> {
        reader::read(&token::without_comments(text))
    }

    /// The last member of an object with this name.
    pub fn get(&self, name: &str) -> Option<&Json> {
        self.members().iter().rev().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// The members, if this is an object, and else none.
    pub fn members(&self) -> &[(String, Json)] {
        if let Json::Object(members) = self { members } else { &[] }
    }

    /// The text, if this is a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Json::String(text) = self { Some(text) } else { None }
    }

    /// The items, if this is an array.
    pub fn as_array(&self) -> Option<&[Json]> {
        if let Json::Array(items) = self { Some(items) } else { None }
    }

    /// The number, if this is an integer in range, written without fraction or exponent.
    pub fn as_i64(&self) -> Option<i64> {
        if let Json::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// Sorts the members of all objects by name.
    pub(crate) fn sort(&mut self) {
        match self {
            Json::Array(items) => items.iter_mut().for_each(Json::sort),
            Json::Object(members) => {
                members.sort_by(|a, b| a.0.cmp(&b.0));
                members.iter_mut().for_each(|(_, value)| value.sort());
            }
            _ => {}
        }
    }

    /// Gives equal values one spelling, which is no longer JSON. Of two members with one name the last counts, in the place of the first.
    /// With `is_rounded`, fractions are equal if they are as doubles.
    pub(crate) fn unify(&mut self, is_rounded: bool) {
        match self {
            Json::Number(digits) => {
                let double = digits.parse::<f64>().ok().filter(|_| is_rounded && digits.contains(['.', 'e', 'E']));
                let rounded = double.map_or_else(|| digits.clone(), |number| format!("{number:e}"));
                *digits = Exact::parse(&rounded).map_or(rounded, |number| number.to_string());
            }
            Json::Array(items) => items.iter_mut().for_each(|item| item.unify(is_rounded)),
            Json::Object(members) => {
                let mut places = BTreeMap::new();
                for (name, mut value) in std::mem::take(members) {
                    value.unify(is_rounded);
                    let place = *places.entry(name.clone()).or_insert(members.len());
                    match members.get_mut(place) {
                        Some(earlier) => earlier.1 = value,
                        None => members.push((name, value)),
                    }
                }
            }
            _ => {}
        }
    }

    /// A name that an object has twice, at any depth, with its two different values.
    pub(crate) fn contradiction(&self) -> Option<(&str, [&Json; 2])> {
        let mut members = Vec::from_iter(self.members());
        members.sort_by_key(|(name, _)| name);
        let pair = members.windows(2).find(|pair| pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1);
        let own = pair.map(|pair| (pair[0].0.as_str(), [&pair[0].1, &pair[1].1]));
        let mut inner = self.as_array().unwrap_or_default().iter().chain(self.members().iter().map(|(_, value)| value));
        own.or_else(|| inner.find_map(Json::contradiction))
    }

    pub(crate) fn without(mut self, name: &str) -> Json {
        if let Json::Object(members) = &mut self {
            members.retain(|(key, _)| key != name);
        }
        self
    }

    /// Stands for a value that has no JSON form, so that the rest of its record can be shown.
    pub(crate) fn raw(bytes: &[u8]) -> Json {
        Json::Object(vec![(RAW.to_string(), Json::String(STANDARD.encode(bytes)))])
    }

    /// The bytes, if this is what [`Json::raw`] makes.
    pub(crate) fn as_raw(&self) -> Option<Vec<u8>> {
        STANDARD.decode(self.get(RAW).filter(|_| self.members().len() == 1)?.as_str()?).ok()
    }

    /// The value for the libraries that take `serde_json`'s values. Long numbers lose digits.
    pub(crate) fn to_value(&self) -> serde_json::Value {
        use serde_json::Value;
        match self {
            Json::Null => Value::Null,
            Json::Bool(value) => Value::Bool(*value),
            Json::Number(digits) => match digits.parse() {
                Ok(number) => Value::Number(number),
                Err(_) if digits.starts_with('-') => Value::from(f64::MIN),
                Err(_) => Value::from(f64::MAX),
            },
            Json::String(text) => Value::String(text.clone()),
            Json::Array(items) => items.iter().map(Json::to_value).collect(),
            Json::Object(members) => Value::Object(members.iter().map(|(name, value)| (name.clone(), value.to_value())).collect()),
        }
    }

    /// For an error that is often thrown away. Printing a large value for each branch of a union would take quadratic time.
    pub(crate) fn outline(&self) -> String {
        match self {
            Json::Array(_) => "an array".to_string(),
            Json::Object(_) => "an object".to_string(),
            _ => self.excerpt(),
        }
    }

    /// The beginning of the text, for an error message.
    pub(crate) fn excerpt(&self) -> String {
        shorten(self.to_string(), 60)
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::String(text.to_string())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(value) => write!(f, "{value}"),
            Json::Number(digits) => f.write_str(digits),
            Json::String(text) => write_string(f, text),
            Json::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { "," })?;
                    item.fmt(f)?;
                }
                f.write_char(']')
            }
            Json::Object(members) => {
                f.write_char('{')?;
                for (index, (name, value)) in members.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { "," })?;
                    write_string(f, name)?;
                    f.write_char(':')?;
                    value.fmt(f)?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Cuts a text that an error message quotes.
pub(crate) fn shorten(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push_str("...");
    }
    text
}

/// Writes a string in quotes. All control characters are escaped, so that a record cannot command a terminal.
pub(crate) fn write_string(out: &mut impl Write, text: &str) -> fmt::Result {
    out.write_char('"')?;
    let mut written = 0;
    for (at, special) in text.match_indices(|c: char| c == '"' || c == '\\' || c.is_control()) {
        out.write_str(&text[written..at])?;
        written = at + special.len();
        match special {
            "\"" | "\\" => write!(out, "\\{special}")?,
            "\n" => out.write_str("\\n")?,
            "\r" => out.write_str("\\r")?,
            "\t" => out.write_str("\\t")?,
            _ => special.chars().try_for_each(|c| write!(out, "\\u{:04X}", u32::from(c)))?,
        }
    }
    out.write_str(&text[written..])?;
    out.write_char('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_digits_survive() {
        let text = r#"{"z":123456789012345678901234567890.10,"a":[-0,1E+400,"ä\n\"\u001B"],"m":{}}"#;
        assert_eq!(Json::parse(&text.replace(',', " ,\n")).unwrap().to_string(), text);
    }

    #[test]
    fn invalid_texts_are_refused_with_their_place() {
        for bad in ["", "[1,]", "[,1]", "{\"a\":1,}", "01", "1.", "-", "\"a", "\"a\\", "\"\\x\"", "\"\n\"", "nul", "1 2", "/**/1", "{a:1}"]
        {
            assert!(Json::parse(bad).is_err(), "{bad}");
        }
        assert_eq!(Json::parse("[1,\n ä]").unwrap_err(), "invalid JSON at line 2, column 2: expected a value");
        assert!(Json::parse(&"[".repeat(100_000)).unwrap_err().contains("400 levels"));
        assert_eq!(Json::parse_with_comments("/* a */ 1 // b"), Ok(Json::Number("1".into())));
        assert_eq!(Json::parse_with_comments(r#"/* " */ "\"//" // ""#), Ok(Json::from("\"//")));
        for bad in ["1/**/2", "1 /*/", "1 /"] {
            assert!(Json::parse_with_comments(bad).is_err(), "{bad}");
        }
    }
}
