//! `Filter`: which records a search wants. It runs no code of the user, and takes time linear in the record. Pure.

use coreline_cli::embed::Fetched;
use regex::bytes::{Regex, RegexBuilder};

use super::json;
use crate::params::Params;
use crate::reply::Trouble;

pub(crate) const KINDS: &[(&str, &str)] = &[("text", "Contains"), ("regex", "Regex"), ("json", "JSON field")];
pub(crate) const PLACES: &[(&str, &str)] = &[("all", "Anywhere"), ("key", "Key"), ("value", "Value"), ("headers", "Headers")];
const QUERY_BYTES_MAX: usize = 1_000;
/// For the compiled expression, and again for its cache.
const EXPRESSION_BYTES_MAX: usize = 256 << 10;

pub(crate) struct Filter {
    test: Test,
    place: &'static str,
}

enum Test {
    Expression(Regex),
    Field(Vec<String>, Vec<u8>),
}

impl Filter {
    pub(crate) fn of(params: &Params) -> Result<Option<Filter>, Trouble> {
        let (query, place) = (params.get("q"), params.choice("in", PLACES)?);
        let test = match params.choice("match", KINDS)? {
            _ if query.is_empty() => return Ok(None),
            _ if query.len() > QUERY_BYTES_MAX => {
                return Err(Trouble::input(format!("A search may have at most {QUERY_BYTES_MAX} bytes.")));
            }
            "json" => {
                let parts = query.split_once('=').filter(|(path, _)| !path.trim().is_empty());
                let (path, value) = parts.ok_or_else(|| Trouble::input("Write a JSON search as FIELD=VALUE, such as `customer.id=42`."))?;
                let path = path.trim().trim_start_matches("$.").split(['.', '[', ']']).filter(|step| !step.is_empty());
                let value = value.strip_prefix('=').unwrap_or(value).trim();
                Test::Field(path.map(str::to_owned).collect(), json::unquoted(value.as_bytes()).into_owned())
            }
            "regex" => expression(query, false)?,
            _ => expression(&regex::escape(query), true)?,
        };
        Ok(Some(Filter { test, place }))
    }

    /// Text is looked for in a header as `NAME=VALUE`, and in its value alone.
    pub(crate) fn passes(&self, record: &Fetched<'_>) -> bool {
        let looks_at = |place| self.place == "all" || self.place == place;
        let fits = |bytes: &[u8]| match &self.test {
            Test::Expression(expression) => expression.is_match(bytes),
            Test::Field(path, value) => json::field(bytes, path).is_some_and(|token| *json::unquoted(token) == **value),
        };
        let mut headers = record.headers.iter().map(|(name, value)| (name.as_bytes(), value.unwrap_or_default()));
        looks_at("key") && record.key.is_some_and(fits)
            || looks_at("value") && record.value.is_some_and(fits)
            || looks_at("headers") && headers.any(|(name, value)| fits(value) || fits(&[name, b"=", value].concat()))
    }
}

fn expression(text: &str, ignores_case: bool) -> Result<Test, Trouble> {
    let mut builder = RegexBuilder::new(text);
    builder.case_insensitive(ignores_case).size_limit(EXPRESSION_BYTES_MAX).dfa_size_limit(EXPRESSION_BYTES_MAX);
    // The program has no tables for \w and the like in Unicode, and `\xff` is meant as a byte.
    let built = builder.unicode(!text.is_ascii()).build().or_else(|_| builder.unicode(text.is_ascii()).build());
    built.map(Test::Expression).map_err(|error| {
        let why = error.to_string();
        Trouble::input(format!(
            "'{text}' is not a valid regular expression: {}",
            why.lines().last().unwrap_or_default().trim_start_matches("error: ")
        ))
    })
}
