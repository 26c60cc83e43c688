//! `Selection`: the topics that `--topic` and `--exclude` choose.

use coreline_reports::failure::Failure;
use coreline_reports::pattern::Pattern;

/// The topics that the user has chosen.
#[derive(Clone, Debug)]
pub struct Selection {
    only: Vec<Pattern>,
    except: Vec<Pattern>,
}

impl Selection {
    /// From names and patterns. Without any in `only`, it has all topics but those of `except`.
    pub fn new(only: &[String], except: &[String]) -> Result<Selection, Failure> {
        Ok(Selection { only: Pattern::parse_all(only, false)?, except: Pattern::parse_all(except, false)? })
    }

    pub(crate) fn has(&self, topic: &str) -> bool {
        (self.only.is_empty() || self.only.iter().any(|one| one.fits(topic))) && !self.except.iter().any(|one| one.fits(topic))
    }

    pub(crate) fn is_all(&self) -> bool {
        self.only.is_empty() && self.except.is_empty()
    }

    /// The values of `--topic`.
    pub(crate) fn asked(&self) -> Vec<String> {
        self.only.iter().map(|one| one.text().to_owned()).collect()
    }

    /// A value of `--topic` that fits none of these names, and is most likely mistyped.
    pub(crate) fn unmatched(&self, names: &[String]) -> Option<&str> {
        self.only.iter().find(|pattern| !names.iter().any(|name| pattern.fits(name))).map(Pattern::text)
    }

    /// Fails for such a value. `owner` has the topics of these names.
    pub(crate) fn check(&self, names: &[String], owner: &str) -> Result<(), Failure> {
        self.unmatched(names).map_or(Ok(()), |pattern| Err(Failure::Failed(format!("{owner} has no topic '{pattern}'"))))
    }
}
