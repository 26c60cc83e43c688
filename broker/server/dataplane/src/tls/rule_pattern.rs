//! `RulePattern`: the Java pattern of a mapping rule, for the subjects of certificates and for Kerberos principals. Pure.
//!
//! It runs in linear time, unless it has look-around, back references or atomic groups. Then its steps are bounded.

use std::ops::Range;

/// A few milliseconds.
const STEPS_MAX: usize = 50_000;
/// The Kelvin sign and the long s. Unlike Java, the backtracking engine takes them for `k` and `s` where it ignores the case.
const FOLDED_TO_ASCII: [char; 2] = ['\u{212a}', '\u{17f}'];
/// Java's `\b`.
const BOUNDARY: &str = "(?<=[[:word:]])(?![[:word:]])|(?<![[:word:]])(?=[[:word:]])";

/// See the module documentation.
#[derive(Debug)]
pub(crate) enum RulePattern {
    Linear(regex::bytes::Regex),
    Backtracking(Box<fancy_regex::Regex>),
}

impl RulePattern {
    /// A pattern that has to match a whole subject.
    pub(crate) fn new(pattern: &str) -> Result<RulePattern, String> {
        RulePattern::build(pattern, true)
    }

    /// A pattern that may match any part of a subject.
    pub(crate) fn anywhere(pattern: &str) -> Result<RulePattern, String> {
        RulePattern::build(pattern, false)
    }

    fn build(pattern: &str, is_anchored: bool) -> Result<RulePattern, String> {
        let text = super::java_pattern::translate(pattern);
        let linear = built(&text, is_anchored, |text| regex::bytes::RegexBuilder::new(text).unicode(false).build());
        linear.map(RulePattern::Linear).or_else(|first| {
            let text = text.replace(r"\b", &format!("(?:{BOUNDARY})")).replace(r"\B", &format!("(?!{BOUNDARY})"));
            let build = |text: &str| fancy_regex::RegexBuilder::new(text).backtrack_limit(STEPS_MAX).build().map_err(|e| e.to_string());
            built(&text, is_anchored, build).map(|regex| RulePattern::Backtracking(Box::new(regex))).map_err(|second| {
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
        self.find_at(subject, 0, replacement).map_or(Some(String::new()), |found| found.map(|(_, name)| name))
    }

    /// The first match from this position on, and the replacement with its groups filled in. Fails if that cannot be decided.
    pub(crate) fn find_at(&self, subject: &str, from: usize, replacement: &str) -> Result<Option<(Range<usize>, String)>, &'static str> {
        const UNDECIDED: &str = "a pattern cannot be matched against this name";
        match self {
            RulePattern::Linear(regex) => {
                let Some(groups) = regex.captures_at(subject.as_bytes(), from) else { return Ok(None) };
                // An empty match may lie inside a character.
                let found = groups.get(0).map(|all| all.range()).filter(|found| subject.get(found.clone()).is_some()).ok_or(UNDECIDED)?;
                let mut name = Vec::new();
                groups.expand(replacement.as_bytes(), &mut name);
                Ok(Some((found, String::from_utf8(name).map_err(|_| UNDECIDED)?)))
            }
            RulePattern::Backtracking(_) if subject.contains(FOLDED_TO_ASCII) => Err(UNDECIDED),
            RulePattern::Backtracking(regex) => {
                let Some(groups) = regex.captures_from_pos(subject, from).map_err(|_| UNDECIDED)? else { return Ok(None) };
                let mut name = String::new();
                groups.expand(replacement, &mut name);
                Ok(Some((groups.get(0).ok_or(UNDECIDED)?.range(), name)))
            }
        }
    }

    /// Java's replacement in the form of the regex crate. Fails where Java would: unlike [`translate_replacement`], also for a name
    /// that no group has, and for a backslash at the end.
    pub(crate) fn strict_replacement(&self, replacement: &str) -> Result<String, String> {
        let has_group = |name: &str| match self {
            RulePattern::Linear(regex) => regex.capture_names().any(|known| known == Some(name)),
            RulePattern::Backtracking(regex) => regex.capture_names().any(|known| known == Some(name)),
        };
        let mut chars = replacement.chars();
        while let Some(c) = chars.next() {
            let is_valid = match (c, chars.as_str().strip_prefix('{')) {
                ('\\', _) => chars.next().is_some(),
                ('$', Some(rest)) => rest.split_once('}').is_some_and(|(name, _)| has_group(name)),
                _ => true,
            };
            if !is_valid {
                return Err(format!("{replacement} ends with a backslash, or names a group that its pattern does not have"));
            }
        }
        translate_replacement(replacement, self.groups())
    }
}

/// Builds it alone first, because `a)|(b` would be valid between the brackets.
fn built<T, E>(text: &str, is_anchored: bool, build: impl Fn(&str) -> Result<T, E>) -> Result<T, E> {
    build(text).and_then(|alone| if is_anchored { build(&format!("^(?:{text})$")) } else { Ok(alone) })
}

/// Java's replacement in the form of the regex crate: there `$1a` would be a group's name.
pub(super) fn translate_replacement(replacement: &str, groups: usize) -> Result<String, String> {
    let (mut out, mut chars) = (String::new(), replacement.chars().peekable());
    while let Some(c) = chars.next() {
        match c {
            '\\' => out += &chars.next().map_or(String::new(), |c| c.to_string().replace('$', "$$")),
            '$' if chars.peek() == Some(&'{') => out.push('$'),
            '$' => {
                let longer = |group: usize, c: &char| Some(group * 10 + c.to_digit(10)? as usize).filter(|group| *group <= groups);
                let first = chars.next().and_then(|c| longer(0, &c));
                let mut group = first.ok_or_else(|| format!("{replacement} names a group that its pattern does not have"))?;
                while let Some(next) = chars.peek().and_then(|c| longer(group, c)) {
                    group = next;
                    chars.next();
                }
                out += &format!("${{{group}}}");
            }
            c => out.push(c),
        }
    }
    Ok(out)
}
