//! Bodies of JSON that are read and written as text, so that numbers keep every digit and objects the order of their keys. Pure.

use std::borrow::Cow;

use coreline_schema::json::Raw;
use serde::Serialize;

use super::answer::Refusal;

/// The members of a request's body, without those that are null.
pub(super) fn body_members(bytes: &[u8]) -> Result<impl Iterator<Item = (Cow<'_, str>, Raw<'_>)>, Refusal> {
    if bytes.trim_ascii().is_empty() {
        return Err(Refusal::new(422, "The request needs a JSON object as its body."));
    }
    let body = Raw::of_bytes(bytes).map_err(|why| Refusal::new(400, format!("The body is not valid JSON: {why}.")))?;
    let members = body.members().ok_or_else(|| Refusal::new(if body.is_null() { 422 } else { 400 }, "The body must be a JSON object."))?;
    Ok(members.filter(|(_, value)| !value.is_null()))
}

/// An object that is written member by member.
pub(super) struct Object(Vec<u8>);

impl Object {
    pub(super) fn new() -> Object {
        Object(vec![b'{'])
    }

    pub(super) fn with(self, name: &'static str, value: &impl Serialize) -> Object {
        let mut object = self.with_raw(name, "");
        serde_json::to_writer(&mut object.0, value).expect("all keys are strings");
        object
    }

    /// `None` adds nothing.
    pub(super) fn with_some(self, name: &'static str, value: Option<impl Serialize>) -> Object {
        value.iter().fold(self, |object, value| object.with(name, value))
    }

    /// Adds a value that is JSON already.
    pub(super) fn with_raw(mut self, name: &'static str, json: impl AsRef<[u8]>) -> Object {
        let opening: &[u8] = if self.0.len() > 1 { b",\"" } else { b"\"" };
        [opening, name.as_bytes(), b"\":", json.as_ref()].into_iter().for_each(|part| self.0.extend_from_slice(part));
        self
    }

    pub(super) fn with_some_raw(self, name: &'static str, json: Option<&String>) -> Object {
        json.into_iter().fold(self, |object, json| object.with_raw(name, json))
    }

    pub(super) fn end(mut self) -> Vec<u8> {
        self.0.push(b'}');
        self.0
    }
}

/// An array of objects that is written one by one.
pub(super) struct Array(Vec<u8>);

impl Array {
    pub(super) fn new() -> Array {
        Array(vec![b'['])
    }

    pub(super) fn push(&mut self, object: Object) {
        if !self.is_empty() {
            self.0.push(b',');
        }
        self.0.extend_from_slice(&object.end());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == 1
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(super) fn end(mut self) -> Vec<u8> {
        self.0.push(b']');
        self.0
    }
}
