//! `Misfit`: why a record does not fit its schema, and where.

use crate::json::Json;

#[derive(Clone)]
pub(crate) struct Misfit {
    why: String,
    /// The innermost field or index comes first.
    path: Vec<String>,
    /// The value fits, but in more than one way.
    pub(crate) is_doubt: bool,
}

impl Misfit {
    pub(crate) fn expected(what: &str, json: &Json) -> Misfit {
        format!("expected {what}, found {}", json.outline()).into()
    }

    pub(crate) fn doubt(why: String) -> Misfit {
        Misfit { is_doubt: true, ..why.into() }
    }

    pub(crate) fn inside(mut self, step: impl ToString) -> Misfit {
        // The path of a recursive record would push the reason out of the message.
        if self.path.len() < 16 {
            self.path.push(step.to_string());
        }
        self
    }

    pub(crate) fn sentence(mut self) -> String {
        self.path.reverse();
        if self.path.is_empty() { self.why } else { format!("at {}: {}", self.path.join("."), self.why) }
    }
}

impl<T: Into<String>> From<T> for Misfit {
    fn from(why: T) -> Misfit {
        Misfit { why: why.into(), path: Vec::new(), is_doubt: false }
    }
}
