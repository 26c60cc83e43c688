//! `RulePattern`: the Java pattern of a mapping rule, matched against a whole subject. Pure.
//!
//! It runs in linear time, unless it has look-around, back references or atomic groups. Then its steps are bounded.

/// A few milliseconds.
const STEPS_MAX: usize = 50_000;
/// The Kelvin sign and the long s. Unlike Java, the backtracking engine takes them for `k` and `s` where it ignores the case.
const FOLDED_TO_ASCII: [char; 2] = ['\u{212a}', '\u{17f}'];
/// Java's `\b`.
const BOUNDARY: &str = "(?<=[[:word:]])(?![[:word:]])|(?<![[:word:]])(?=[[:word:]])";

/// See the module documentation.
#[derive(Debug)]
pub(super) enum RulePattern {
    Linear(regex::bytes::Regex),
    Backtracking(Box<fancy_regex::Regex>),
}

impl RulePattern {
    pub(super) fn new(pattern: &str) -> Result<RulePattern, String> {
        let text = super::java_pattern::translate(pattern);
        let linear = anchored(&text, |text| regex::bytes::RegexBuilder::new(text).unicode(false).build());
        linear.map(RulePattern::Linear).or_else(|first| {
            let text = text.replace(r"\b", &format!("(?:{BOUNDARY})")).replace(r"\B", &format!("(?!{BOUNDARY})"));
            let build = |text: &str| fancy_regex::RegexBuilder::new(text).backtrack_limit(STEPS_MAX).build().map_err(|e| e.to_string());
            anchored(&text, build).map(|regex| RulePattern::Backtracking(Box::new(regex))).map_err(|second| {
                let why = Some(first.to_string()).filter(|why| !why.contains("not supported")).unwrap_or(second);
                format!("the pattern {pattern} cannot be used: {}", why.lines().last().unwrap_or_default().trim_start_matches("error: "))
            })
        })
    }

    pub(super) fn groups(&self) -> usize {
        match self {
            RulePattern::Linear(regex) => regex.captures_len() - 1,
            RulePattern::Backtracking(regex) => regex.captures_len() - 1,
        }
    }

    /// The replacement with its groups filled in, if the subject matches. It is empty if that cannot be decided.
    pub(super) fn replace(&self, subject: &str, replacement: &str) -> Option<String> {
        match self {
            RulePattern::Linear(regex) => {
                let mut name = Vec::new();
                regex.captures(subject.as_bytes())?.expand(replacement.as_bytes(), &mut name);
                Some(String::from_utf8(name).unwrap_or_default())
            }
            RulePattern::Backtracking(regex) => {
                let mut name = String::new();
                if !subject.contains(FOLDED_TO_ASCII)
                    && let Ok(found) = regex.captures(subject)
                {
                    found?.expand(replacement, &mut name);
                }
                Some(name)
            }
        }
    }
}

/// Builds it alone first, because `a)|(b` would be valid between the brackets.
fn anchored<T, E>(text: &str, build: impl Fn(&str) -> Result<T, E>) -> Result<T, E> {
    build(text).and_then(|_| build(&format!("^(?:{text})$")))
}
