//! `Pattern`: selects topics or groups by name, by a pattern with `*` and `?`, or by a regular expression for the whole name.

use regex::bytes::{Regex, RegexBuilder};

use crate::failure::Failure;

/// Largest compiled expression, in bytes.
const EXPRESSION_BYTES_MAX: usize = 1 << 20;

/// A set of names.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    /// `None` for a plain name.
    fits: Option<Regex>,
}

impl Pattern {
    /// Matches only this name, also if it has `*` or `?`.
    pub fn name(text: &str) -> Result<Pattern, Failure> {
        if text.is_empty() {
            return Err(Failure::Usage("a name is empty; is a shell variable unset?".into()));
        }
        Ok(Pattern { text: text.to_string(), fits: None })
    }

    /// Parses a name or a pattern, or a regular expression if `regex` is set.
    pub fn parse(text: &str, regex: bool) -> Result<Pattern, Failure> {
        let name = Pattern::name(text)?;
        let expression = match regex {
            true => text.to_string(),
            false if text.contains(['*', '?']) => {
                let each = |c: char| match c {
                    '*' => ".*".to_string(),
                    '?' => ".".to_string(),
                    c => regex::escape(c.encode_utf8(&mut [0; 4])),
                };
                text.chars().map(each).collect()
            }
            false => return Ok(name),
        };
        let whole = format!("^(?:{expression})$");
        let built =
            RegexBuilder::new(&whole).unicode(!expression.is_ascii()).dot_matches_new_line(true).size_limit(EXPRESSION_BYTES_MAX).build();
        match built {
            Ok(fits) => Ok(Pattern { text: text.to_string(), fits: Some(fits) }),
            Err(error) => {
                let why = error.to_string();
                let why = why.lines().last().unwrap_or_default().trim_start_matches("error: ").to_string();
                Err(Failure::Usage(format!("'{text}' is not a valid regular expression: {why}")))
            }
        }
    }

    /// Matches all names.
    pub fn parse_all(texts: &[String], regex: bool) -> Result<Vec<Pattern>, Failure> {
        texts.iter().map(|text| Pattern::parse(text, regex)).collect()
    }

    /// The original text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether it can match several names.
    pub fn is_open(&self) -> bool {
        self.fits.is_some()
    }

    /// Whether this name matches.
    pub fn fits(&self, name: &str) -> bool {
        self.text == name || self.fits.as_ref().is_some_and(|fits| fits.is_match(name.as_bytes()))
    }

    /// Like [`Pattern::fits`], but names that begin with `_`, which belong to the cluster or its tools, match only patterns that also begin
    /// with `_`.
    pub fn fits_own(&self, name: &str) -> bool {
        let hidden = name.starts_with('_') && self.is_open() && !self.text.trim_start_matches('^').starts_with('_');
        !hidden && self.fits(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &str, regex: bool, name: &str) -> bool {
        Pattern::parse(pattern, regex).expect("a pattern").fits(name)
    }

    #[test]
    fn stars_and_question_marks_stand_for_characters() {
        for (pattern, name, wanted) in [
            ("a", "a", true),
            ("a", "ab", false),
            ("a.c", "abc", false),
            ("a*", "ab", true),
            ("*b", "ab", true),
            ("*", "x", true),
            ("a*c*e", "abcde", true),
            ("a*c*e", "abde", false),
            ("ab*ba", "aba", false),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("a*", "a\nb", true),
            ("ä?", "äö", true),
        ] {
            assert_eq!(fits(pattern, false, name), wanted, "{pattern} {name}");
        }
    }

    #[test]
    fn expressions_are_for_the_whole_name() {
        assert!(fits(r"shop-\d+", true, "shop-12") && !fits(r"shop-\d+", true, "my-shop-12") && !fits("a|b", true, "ab"));
        assert!(fits("^a.*$", true, "abc"));
        for bad in ["(", "[a", "a{999999999}"] {
            assert!(matches!(Pattern::parse(bad, true), Err(Failure::Usage(_))), "{bad}");
        }
        assert!(matches!(Pattern::parse("", false), Err(Failure::Usage(_))));
    }

    #[test]
    fn what_belongs_to_the_cluster_is_hit_by_its_name_only() {
        let own = |pattern: &str, regex| Pattern::parse(pattern, regex).expect("a pattern").fits_own("_schemas");
        assert!(!own("*", false) && !own(".*", true) && !own("*schemas", false));
        assert!(own("_schemas", false) && own("_s*", false) && own("^_.*", true));
    }
}
