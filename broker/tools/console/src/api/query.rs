//! `Query`: the parameters of an address. Unknown ones are ignored, because clients send those of newer servers. Pure.

use std::str::FromStr;

use super::answer::{Refusal, shown};

/// The bound on headers is its bound.
#[derive(Clone, Debug, Default)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn parse(query: &str) -> Query {
        Query(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    /// An empty value counts as none.
    pub(super) fn get<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    /// Python's client writes `True`.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Refusal> {
        let wrong = |text| Refusal::new(400, format!("The parameter {name} must be a whole number in its range, not '{}'.", shown(text)));
        self.get(name).map(|text| text.parse().map_err(|_| wrong(text))).transpose()
    }
}
