//! `Params`: the fields of an address or a form, and addresses made of them. Names are fields, because a group may be called `..`.

use crate::limits::{FIELD_BYTES_MAX, FIELDS_MAX};
use crate::reply::Trouble;

#[derive(Clone, Default)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    /// Of two fields with one name, that of the form counts.
    pub(crate) fn parse(form: &[u8], query: &str) -> Params {
        Params([form, query.as_bytes()].into_iter().flat_map(|text| form_urlencoded::parse(text).into_owned().take(FIELDS_MAX)).collect())
    }

    /// A broker would answer a longer name only by closing the connection.
    pub(crate) fn check_lengths(&self, except: &[&str]) -> Result<(), Trouble> {
        let long = self.0.iter().find(|(name, value)| value.len() > FIELD_BYTES_MAX && !except.contains(&name.as_str()));
        long.map_or(Ok(()), |(name, _)| Err(Trouble::input(format!("The {name} may have at most {FIELD_BYTES_MAX} bytes."))))
    }

    /// Empty if the field is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.iter().find(|field| field.0 == name).map_or("", |field| &field.1)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    pub(crate) fn need(&self, name: &str) -> Result<&str, Trouble> {
        if self.has(name) { Ok(self.get(name)) } else { Err(Trouble::input(format!("The {name} is missing."))) }
    }

    pub(crate) fn number(&self, name: &str) -> Result<i64, Trouble> {
        let text = self.need(name)?;
        let number = text.trim().parse().ok().filter(|number| *number >= 0);
        number.ok_or_else(|| Trouble::input(format!("The {name} must be a whole number from 0 up, not '{text}'.")))
    }

    /// One of the values of a menu; the first if the field is missing.
    pub(crate) fn choice(&self, name: &str, menu: &[(&'static str, &str)]) -> Result<&'static str, Trouble> {
        let (text, values) = (self.get(name), || menu.iter().map(|entry| entry.0));
        let wrong = || Trouble::input(format!("'{text}' is no choice for '{name}'; use {}.", values().collect::<Vec<_>>().join(", ")));
        values().find(|value| text.is_empty() || *value == text).ok_or_else(wrong)
    }

    /// The same with one field set.
    pub(crate) fn with(&self, name: &str, value: String) -> Params {
        Params(self.0.iter().filter(|field| field.0 != name).cloned().chain([(name.to_owned(), value)]).collect())
    }

    /// The address with these fields changed, and without the mark of a finished change.
    pub(crate) fn link(&self, path: &str, changed: &[(&str, &str)]) -> String {
        let kept = self.0.iter().filter(|(name, _)| name != "done" && changed.iter().all(|other| other.0 != name));
        link(path, &kept.map(|(name, value)| (&**name, &**value)).chain(changed.iter().copied()).collect::<Vec<_>>())
    }
}

/// An address with those fields that are not empty.
pub(crate) fn link(path: &str, fields: &[(&str, &str)]) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields.iter().filter(|field| !field.1.is_empty())).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' }) }
}
