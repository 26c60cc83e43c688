//! `Filter`: which records a search wants. It runs no code of the user, and takes time linear in the record. Pure.
//!
//! People believe "No record matches". So a record that does not match is a plain miss only if all of it could be searched, and if no
//! other likely reading of the search finds it. Otherwise the verdict is a [`Doubt`], which the page reports.

use std::borrow::Cow;

use coreline_reports::decode::{Part, Readings};
use coreline_reports::embed::Fetched;
use coreline_schema::json::{is_valid, tokens};

use super::bytes::is_binary;
use super::fields::{self, Root, Strictness};
use super::json;
use super::query::Query;
use super::text::{Pattern, Words, folded};
use crate::params::Params;
use crate::reply::Trouble;

pub(crate) const KINDS: &[(&str, &str)] = &[("text", "Contains"), ("regex", "Regex"), ("json", "JSON field"), ("key", "Key is")];
pub(crate) const PLACES: &[(&str, &str)] = &[("all", "Anywhere"), ("key", "Key"), ("value", "Value"), ("headers", "Headers")];
/// A search holds so many copies of a record at most: without escapes, without the escapes of JSON inside JSON, and in lower case.
pub(crate) const COPIES_MAX: usize = 3;
const QUERY_BYTES_MAX: usize = 1_000;

pub(crate) struct Filter {
    place: &'static str,
    /// What was asked for. A record matches if it passes one of them.
    asked: Vec<Test>,
    /// What may have been meant.
    near: Vec<(Doubt, Test)>,
    /// Why the search is not valid, if it is only tried verbatim. That is the answer unless a record matches.
    pub(crate) refusal: Option<String>,
}

enum Test {
    Pattern(Pattern),
    Words(Words),
    Key(String),
    Fields(Query, Strictness),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchResult {
    Match,
    Miss,
    Doubt(Doubt),
}

/// Why a record that does not match could still be the wanted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Doubt {
    AsFields,
    AsRegex,
    AsText,
    AsWords,
    AsLooseRegex,
    AsLooseFields,
    OtherType,
    BeyondAscii,
    NotJson,
    Binary,
    TooDeep,
    TooLarge,
    Undecoded,
}

impl Doubt {
    /// In the order of their numbers.
    pub(super) const ALL: [Doubt; 13] = {
        use Doubt::*;
        [
            AsFields,
            AsRegex,
            AsText,
            AsWords,
            AsLooseRegex,
            AsLooseFields,
            OtherType,
            BeyondAscii,
            NotJson,
            Binary,
            TooDeep,
            TooLarge,
            Undecoded,
        ]
    };
}

pub(crate) struct Judged {
    pub(crate) verdict: MatchResult,
    /// A bit for each of [`Filter::fields`] that the record has.
    pub(crate) fields_seen: u64,
}

impl Filter {
    pub(crate) fn of(params: &Params) -> Result<Option<Filter>, Trouble> {
        let place = params.choice("in", PLACES)?;
        let kind = params.choice("match", KINDS)?;
        match params.get("q") {
            "" => Ok(None),
            query => Filter::new(kind, query, place).map(Some).map_err(Trouble::input),
        }
    }

    pub(super) fn new(kind: &str, text: &str, place: &'static str) -> Result<Filter, String> {
        if text.len() > QUERY_BYTES_MAX {
            return Err(format!("A search may have at most {QUERY_BYTES_MAX} bytes."));
        }
        let mut filter = Filter { place, asked: Vec::new(), near: Vec::new(), refusal: None };
        let as_fields = |strictness| Query::parse(text).map(|query| Test::Fields(query, strictness));
        match kind {
            "json" => {
                let parsed = Query::parse(text);
                let verbatim = Query::verbatim(text).filter(|verbatim| parsed.as_ref() != Ok(verbatim));
                match parsed {
                    Ok(query) => filter.asked.push(Test::Fields(query, Strictness::Exact)),
                    Err(why) if verbatim.is_some() => filter.refusal = Some(why),
                    Err(why) => return Err(why),
                }
                filter.asked.extend(verbatim.map(|query| Test::Fields(query, Strictness::Exact)));
                filter.may_mean(Doubt::AsLooseFields, as_fields(Strictness::Loose));
            }
            "key" => {
                filter.place = "key";
                filter.asked.push(Test::Key(text.to_owned()));
                filter.may_mean(Doubt::AsText, Pattern::text(text.trim()).map(Test::Pattern));
            }
            "regex" => {
                filter.asked.push(Test::Pattern(Pattern::regex(text)?));
                // JavaScript and sed write an expression between slashes.
                let bare = text.trim().strip_prefix('/').and_then(|rest| rest.trim_end_matches(['g', 'i', 'm', 's']).strip_suffix('/'));
                let bare = bare.filter(|bare| !bare.is_empty()).unwrap_or(text);
                filter.may_mean(Doubt::AsLooseRegex, Pattern::regex(&format!("(?imsR){bare}")).map(Test::Pattern));
                if bare.contains(": ") || bare.contains(", ") {
                    // The page shows JSON with spaces that the record may lack.
                    let unspaced = bare.replace(": ", r":\s*").replace(", ", r",\s*");
                    filter.may_mean(Doubt::AsLooseRegex, Pattern::regex(&unspaced).map(Test::Pattern));
                }
                filter.may_mean(Doubt::AsText, Pattern::text(text).map(Test::Pattern));
                filter.may_mean(Doubt::AsFields, as_fields(Strictness::Exact));
                filter.near.extend(Pattern::beyond_ascii(text).map(|pattern| (Doubt::BeyondAscii, Test::Pattern(pattern))));
            }
            _ => {
                filter.asked.push(Test::Pattern(Pattern::text(text)?));
                filter.may_mean(Doubt::AsFields, as_fields(Strictness::Exact));
                if text.starts_with('^')
                    || text.ends_with('$')
                    || [".*", ".+", "\\d", "\\w", "\\s", "]+", "]{"].iter().any(|sign| text.contains(sign))
                {
                    filter.may_mean(Doubt::AsRegex, Pattern::regex(text).map(Test::Pattern));
                }
                filter.near.push((Doubt::AsWords, Test::Words(Words::of(text))));
            }
        }
        Ok(filter)
    }

    fn may_mean(&mut self, doubt: Doubt, test: Result<Test, String>) {
        self.near.extend(test.map(|test| (doubt, test)));
    }

    /// The fields of a JSON search, as they were typed.
    pub(crate) fn fields(&self) -> Vec<&str> {
        match self.asked.first() {
            Some(Test::Fields(query, _)) => query.conditions.iter().map(|condition| condition.field.as_str()).collect(),
            _ => Vec::new(),
        }
    }

    /// The verdict on a record of which nothing is decoded.
    #[cfg(test)]
    pub(crate) fn judge(&self, record: &Fetched<'_>, has_room: bool) -> Judged {
        self.judge_decoded(record, &Readings::default(), has_room)
    }

    /// Without `has_room` for [`COPIES_MAX`] copies of the record, its escapes are not resolved.
    pub(crate) fn judge_decoded(&self, record: &Fetched<'_>, readings: &Readings, has_room: bool) -> Judged {
        let parts = || Part::ALL.into_iter().zip(readings).filter(|(part, _)| self.place == "all" || self.place == part.name());
        let encoded = parts().filter(|(_, reading)| reading.text().is_some()).filter_map(|(part, _)| part.of(record)).collect();
        let numbers = [("partition", record.partition.into()), ("offset", record.offset), ("timestamp", record.timestamp)];
        let mut subject = Subject { roots: self.roots(record, readings), encoded, numbers, place: self.place, has_room, is_opaque: None };
        let mut fields_seen = None;
        let mut doubt = None;
        for test in &self.asked {
            let outcome = subject.undergo(test);
            let fields_seen = *fields_seen.get_or_insert(outcome.fields_seen);
            if outcome.holds == Some(true) {
                return Judged { verdict: MatchResult::Match, fields_seen };
            }
            doubt = doubt.or(outcome.is_too_deep.then_some(Doubt::TooDeep)).or(outcome.has_other_type.then_some(Doubt::OtherType));
        }
        let is_for_fields = matches!(self.asked[0], Test::Fields(..));
        // Before all other doubts, because a page does not mention near misses once it has a match.
        let undecoded = parts().any(|(_, reading)| reading.doubt().is_some()).then_some(Doubt::Undecoded);
        let doubt = undecoded.or_else(|| if has_room { self.near_miss(&mut subject).or(doubt) } else { Some(Doubt::TooLarge) });
        let doubt = doubt.or_else(|| (is_for_fields && subject.is_opaque()).then_some(Doubt::NotJson));
        let doubt = doubt.or_else(|| subject.has_binary_data().then_some(Doubt::Binary));
        Judged { verdict: doubt.map_or(MatchResult::Miss, MatchResult::Doubt), fields_seen: fields_seen.unwrap_or(0) }
    }

    fn near_miss(&self, subject: &mut Subject<'_>) -> Option<Doubt> {
        for (doubt, test) in &self.near {
            let applies = *doubt != Doubt::BeyondAscii || subject.any_text(|text| !text.is_ascii());
            if applies && subject.undergo(test).holds == Some(true) {
                return Some(*doubt);
            }
        }
        None
    }

    fn roots<'a>(&self, record: &'a Fetched<'_>, readings: &'a Readings) -> Vec<Root<'a>> {
        let shown = |part: Part| readings[part as usize].text().map(str::as_bytes).or(part.of(record));
        let [key, value] = Part::ALL.map(|part| Root { part: part.name(), header: None, bytes: shown(part) });
        let headers = record.headers.iter().map(|(name, value)| Root { part: "headers", header: Some(name), bytes: *value });
        [key, value].into_iter().chain(headers).filter(|root| self.place == "all" || self.place == root.part).collect()
    }
}

/// The parts of one record that the search looks in.
struct Subject<'a> {
    roots: Vec<Root<'a>>,
    /// The stored bytes of those that are decoded, which can still be found by their text and their hex.
    encoded: Vec<&'a [u8]>,
    /// Fields that every record has beside its content.
    numbers: [(&'static str, i64); 3],
    place: &'static str,
    has_room: bool,
    /// Remembers [`Subject::is_opaque`].
    is_opaque: Option<bool>,
}

impl Subject<'_> {
    fn undergo(&mut self, test: &Test) -> fields::Outcome {
        let holds = match test {
            Test::Pattern(pattern) => {
                self.any_text(|text| pattern.is_in(text))
                    || self.encoded.iter().any(|bytes| pattern.is_in(bytes) || pattern.is_spelled_in(bytes))
            }
            Test::Key(wanted) => self.roots.iter().filter_map(|root| root.bytes).any(|key| is_key(key, wanted.as_bytes())),
            Test::Words(words) => words.are_in(&self.folded()),
            Test::Fields(query, strictness) => return self.evaluate(query, *strictness),
        };
        fields::Outcome { holds: Some(holds), ..fields::Outcome::default() }
    }

    /// Passes on each part as it is stored, and without JSON's escapes. A header is `NAME=VALUE`, and also its value alone.
    fn any_text(&self, mut fits: impl FnMut(&[u8]) -> bool) -> bool {
        let mut fits_somehow = |stored: &[u8]| {
            if fits(stored) {
                return true;
            }
            if !self.has_room {
                return false;
            }
            let Cow::Owned(once) = json::unescaped(stored) else { return false };
            fits(&once) || matches!(json::unescaped(&once), Cow::Owned(twice) if fits(&twice))
        };
        self.roots.iter().any(|root| match root.header {
            None => root.bytes.is_some_and(&mut fits_somehow),
            Some(name) => {
                let value = root.bytes.unwrap_or_default();
                fits_somehow(value) || fits_somehow(&[name.as_bytes(), b"=", value].concat())
            }
        })
    }

    fn folded(&self) -> Vec<String> {
        let names = self.roots.iter().filter_map(|root| root.header).map(str::as_bytes);
        self.roots.iter().filter_map(|root| root.bytes).chain(names).map(|bytes| folded(&json::unescaped(bytes))).collect()
    }

    fn evaluate(&mut self, query: &Query, strictness: Strictness) -> fields::Outcome {
        let is_opaque = self.is_opaque();
        let outcome = fields::evaluate(query, &self.roots, is_opaque, strictness);
        // `offset` and the like mean the record's own numbers only if its content has no field of that name.
        let is_missing = |name: &str| {
            let mut conditions = query.conditions.iter().enumerate();
            conditions.any(|(index, condition)| condition.field == name && outcome.fields_seen & (1 << index) == 0)
        };
        let numbers = self.numbers.iter().filter(|(name, _)| self.place == "all" && is_missing(name));
        let numbers: Vec<(&'static str, String)> = numbers.map(|(name, number)| (*name, number.to_string())).collect();
        if numbers.is_empty() {
            return outcome;
        }
        let own = numbers.iter().map(|(part, number)| Root { part, header: None, bytes: Some(number.as_bytes()) });
        fields::evaluate(query, &self.roots.iter().copied().chain(own).collect::<Vec<_>>(), is_opaque, strictness)
    }

    /// Whether a part in which fields are expected is not JSON. Keys and headers are usually plain text, which hides no field.
    fn is_opaque(&mut self) -> bool {
        let is_opaque = |root: &Root<'_>| {
            let document = json::unframed(root.bytes.unwrap_or_default());
            let is_expected = root.part == "value" || self.place == "key" || document.starts_with(b"{");
            is_expected && !document.is_empty() && !is_valid(document)
        };
        let result = self.is_opaque.unwrap_or_else(|| self.roots.iter().any(is_opaque));
        *self.is_opaque.insert(result)
    }

    /// Whether a part is binary, and not just JSON in a frame. The header that names a schema hides nothing.
    fn has_binary_data(&self) -> bool {
        let contents = self.roots.iter().filter(|root| !root.header.is_some_and(|name| Part::ALL.iter().any(|part| part.header() == name)));
        contents.filter_map(|root| root.bytes).any(|bytes| is_binary(json::unframed(bytes)))
    }
}

/// A key that is JSON may be typed with other spaces, and a string without its quotes.
fn is_key(key: &[u8], wanted: &[u8]) -> bool {
    let is_json = || matches!(key.first(), Some(b'{' | b'[' | b'"')) && is_valid(key);
    key == wanted || is_json() && (json::unquoted(key) == wanted || tokens(key).eq(tokens(wanted)))
}
