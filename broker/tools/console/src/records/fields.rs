//! Evaluates a query on the JSON of a record, by tokens and without building a tree. Pure.
//!
//! A path leads to any number of values: it enters every element of an array, every repeated key, and JSON inside strings. A condition
//! holds if one of these values fulfils it. As in jq and JSONPath, a missing field is unequal to everything.

use std::cmp::Ordering;
use std::iter::Peekable;

use coreline_schema::json::{Tokens, is_valid, tokens};

use super::json;
use super::query::{CONDITIONS_MAX, Condition, Logic, Operator, Query, STEPS_MAX, Step, Value, instant, number};
use super::text::folded;

/// A part of a record in which paths begin.
#[derive(Clone, Copy)]
pub(super) struct Root<'a> {
    /// `key`, `value`, `headers`, `offset` and so on. A path may begin with it.
    pub(super) part: &'static str,
    /// The name of a header, which a path may have next.
    pub(super) header: Option<&'a str>,
    /// `None` is null.
    pub(super) bytes: Option<&'a [u8]>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Strictness {
    Exact,
    /// Ignores case, accents and outer spaces, begins paths at any depth, and takes a missing field for null.
    Loose,
}

#[derive(Default)]
pub(super) struct Outcome {
    /// `None` if it depends on a field that may be in a part that cannot be read.
    pub(super) holds: Option<bool>,
    /// A bit for each condition whose field the record has.
    pub(super) fields_seen: u64,
    /// A field had a value that cannot be compared with the wanted one.
    pub(super) has_other_type: bool,
    pub(super) is_too_deep: bool,
}

/// `is_opaque` says that the record has a part which is not JSON, and could hide a field.
pub(super) fn evaluate(query: &Query, roots: &[Root<'_>], is_opaque: bool, strictness: Strictness) -> Outcome {
    let mut outcome = Outcome::default();
    let mut results = [None; CONDITIONS_MAX];
    for (index, condition) in query.conditions.iter().enumerate() {
        let mut walk = Walk { condition, strictness, has_value: false, holds: false, has_other_type: false, is_too_deep: false };
        roots.iter().for_each(|root| walk.root(root));
        let is_null_wanted = condition.operator == Operator::Equal && is_null(&condition.value);
        results[index] = if walk.holds {
            Some(true)
        } else if walk.is_too_deep || is_opaque && !walk.has_value {
            None
        } else {
            Some(!walk.has_value && (condition.operator == Operator::Unequal || strictness == Strictness::Loose && is_null_wanted))
        };
        outcome.fields_seen |= u64::from(walk.has_value) << index;
        outcome.has_other_type |= walk.has_other_type;
        outcome.is_too_deep |= walk.is_too_deep;
    }
    Outcome { holds: combine(&query.logic, &results), ..outcome }
}

/// The logic of three values: an unknown part matters only if the known parts do not decide.
fn combine(logic: &Logic, results: &[Option<bool>]) -> Option<bool> {
    let decided_by = |parts: &[Logic], decisive: bool| {
        let mut result = Some(!decisive);
        for part in parts {
            match combine(part, results) {
                Some(holds) if holds == decisive => return Some(decisive),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    };
    match logic {
        Logic::Condition(index) => results[*index],
        Logic::Not(inner) => combine(inner, results).map(|holds| !holds),
        Logic::All(parts) => decided_by(parts, false),
        Logic::Any(parts) => decided_by(parts, true),
    }
}

/// Bit N is set if the first N steps of the path can lead to a value. All ways are followed at once, so each token is read once.
type Positions = u64;
const _: () = assert!(STEPS_MAX < Positions::BITS as usize && CONDITIONS_MAX <= u64::BITS as usize);

/// One condition on its way through a record.
struct Walk<'a> {
    condition: &'a Condition,
    strictness: Strictness,
    has_value: bool,
    holds: bool,
    has_other_type: bool,
    is_too_deep: bool,
}

impl Walk<'_> {
    fn root(&mut self, root: &Root<'_>) {
        let start = self.with_descents(1);
        let is_content = matches!(root.part, "key" | "value" | "headers");
        let mut named = self.by_name(1, root.part.as_bytes());
        if let Some(header) = root.header {
            named = self.by_name(named | 1, header.as_bytes());
        }
        let Some(bytes) = root.bytes else { return self.document(b"null", named, 0) };
        let document = json::unframed(bytes);
        if json::is_nested(document) {
            // `value=5` asks for a field of that name here, because the whole object equals nothing.
            let whole = if document.starts_with(b"{") { self.end() } else { 0 };
            return self.document(document, start | named & !whole, 0);
        }
        let positions = if is_content && root.header.is_none() { named | start } else { named };
        if document.starts_with(b"\"") && is_valid(document) {
            self.document(document, positions, 0);
        } else if positions & self.end() != 0 {
            self.leaf(Leaf::Text(bytes));
        }
    }

    /// A record may hold several values, one on each line.
    fn document(&mut self, json: &[u8], positions: Positions, depth: usize) {
        let mut tokens = tokens(json).peekable();
        while positions != 0 && tokens.peek().is_some() {
            self.value(&mut tokens, positions, depth);
        }
    }

    /// Consumes one value. Broken JSON ends it early, but what came before counts.
    fn value(&mut self, tokens: &mut Peekable<Tokens<'_>>, positions: Positions, depth: usize) {
        if positions == 0 || depth > DEPTH_MAX {
            self.is_too_deep |= positions != 0;
            return skip_value(tokens);
        }
        let is_at_end = positions & self.end() != 0;
        let goes_on = positions & !self.end();
        match tokens.next() {
            None | Some(b"}" | b"]" | b"," | b":") => {}
            Some(b"{") => {
                if is_at_end {
                    self.leaf(Leaf::Object);
                }
                while let Some(key) = tokens.next().filter(|token| *token != b"}") {
                    if key[0] == b'"' && tokens.next_if(|token| *token == b":").is_some() {
                        let inner = self.by_name(goes_on, &json::unquoted(key)) | self.by_any(goes_on);
                        self.value(tokens, inner, depth + 1);
                    }
                }
            }
            Some(b"[") => {
                let mut index = 0;
                while tokens.next_if(|token| *token == b"]").is_none() && tokens.peek().is_some() {
                    if tokens.next_if(|token| *token == b",").is_none() {
                        self.value(tokens, self.by_index(positions, index), depth + 1);
                        index += 1;
                    }
                }
            }
            Some(token @ [b'"', ..]) => {
                let text = json::unquoted(token);
                if is_at_end {
                    self.leaf(Leaf::Text(&text));
                }
                if json::is_nested(&text) {
                    self.document(&text, goes_on, depth + STRING_DEPTH);
                }
            }
            Some(word) if is_at_end => self.leaf(Leaf::Word(word)),
            Some(_) => {}
        }
    }

    fn end(&self) -> Positions {
        1 << self.condition.path.len()
    }

    fn steps(&self, positions: Positions) -> impl Iterator<Item = (usize, &Step)> {
        self.condition.path.iter().enumerate().filter(move |(at, _)| positions & (1 << at) != 0)
    }

    /// `..` also stands for no level at all.
    fn with_descents(&self, mut positions: Positions) -> Positions {
        for (at, step) in self.condition.path.iter().enumerate() {
            if *step == Step::Descend && positions & (1 << at) != 0 {
                positions |= 2 << at;
            }
        }
        positions
    }

    /// The positions below a key. The key `user.id` takes the two steps `user` and `id`.
    fn by_name(&self, positions: Positions, key: &[u8]) -> Positions {
        let mut inner = 0;
        for (first, _) in self.steps(positions) {
            let mut rest = key;
            for (at, step) in self.condition.path.iter().enumerate().skip(first) {
                let Step::Name(name) = step else { break };
                let Some((head, tail)) = rest.split_at_checked(name.len()) else { break };
                if head != name.as_bytes() && !(self.strictness == Strictness::Loose && head.eq_ignore_ascii_case(name.as_bytes())) {
                    break;
                }
                if tail.is_empty() {
                    inner |= 2 << at;
                }
                let Some(tail) = tail.strip_prefix(b".") else { break };
                rest = tail;
            }
        }
        self.with_descents(inner)
    }

    /// The positions below any member.
    fn by_any(&self, positions: Positions) -> Positions {
        let mut inner = Positions::from(self.strictness == Strictness::Loose && !self.condition.path.is_empty());
        for (at, step) in self.steps(positions) {
            match step {
                Step::Each => inner |= 2 << at,
                Step::Descend => inner |= 1 << at,
                Step::Name(_) => {}
            }
        }
        self.with_descents(inner)
    }

    /// The positions in an element of an array. `tags=red` and `items.sku=B` enter each element without a step for it.
    fn by_index(&self, positions: Positions, index: usize) -> Positions {
        let mut inner = positions & self.end();
        for (at, step) in self.steps(positions) {
            let Step::Name(name) = step else { continue };
            match name.parse::<usize>() {
                Ok(wanted) if wanted == index => inner |= 2 << at,
                Ok(_) => {}
                Err(_) => inner |= 1 << at,
            }
        }
        self.with_descents(inner) | self.by_any(positions)
    }

    fn leaf(&mut self, leaf: Leaf<'_>) {
        let Condition { operator, value, .. } = self.condition;
        let is_ordering = !matches!(operator, Operator::Equal | Operator::Unequal);
        self.has_value = true;
        self.holds |= self.strictness == Strictness::Loose && *operator != Operator::Unequal && leaf.may_be_meant(value, is_ordering);
        match leaf.compare(value, is_ordering, self.strictness) {
            Some(order) => self.holds |= operator.accepts(order),
            None if *operator == Operator::Unequal => self.holds = true,
            // Any field may be null, and a path with wildcards meets values of all types.
            None => {
                let is_open = self.condition.path.last().is_some_and(|step| !matches!(step, Step::Name(_)));
                self.has_other_type |= !matches!(leaf, Leaf::Word(b"null")) && !is_null(value) && !is_open;
            }
        }
    }
}

/// A value at the end of a path.
#[derive(Clone, Copy)]
enum Leaf<'a> {
    Text(&'a [u8]),
    /// A number, `true`, `false` or `null`.
    Word(&'a [u8]),
    Object,
}

impl Leaf<'_> {
    /// `None` if the two have types that cannot be compared.
    fn compare(self, wanted: &Value, is_ordering: bool, strictness: Strictness) -> Option<Ordering> {
        let as_numbers = |text| Some(number(text)?.compare(wanted.number.as_ref()?));
        if let Some(wanted_ms) = wanted.instant
            && let Some(ms) = self.instant()
        {
            // `created=2026-04-01` may mean the whole day, and a time without fractions its whole minute or second.
            let span_ms = match wanted.text.trim_end_matches('Z').len() {
                ..=10 => 86_400_000,
                11..=16 => 60_000,
                _ => 1_000,
            };
            let is_within = strictness == Strictness::Loose && (0..span_ms).contains(&ms.saturating_sub(wanted_ms));
            return Some(if is_within { Ordering::Equal } else { ms.cmp(&wanted_ms) });
        }
        match self {
            Leaf::Object => None,
            Leaf::Word(word) => as_numbers(word).or_else(|| {
                let is_flag = |text: &[u8]| text.eq_ignore_ascii_case(b"true") || text.eq_ignore_ascii_case(b"false");
                let is_equal = word.eq_ignore_ascii_case(wanted.text.as_bytes());
                let is_comparable = !is_ordering && (is_equal || is_flag(word) && is_flag(wanted.text.as_bytes()));
                is_comparable.then_some(if is_equal { Ordering::Equal } else { Ordering::Less })
            }),
            // Amounts and ids are often written as strings. Quotes ask for equal text, but "9" is still less than "10".
            Leaf::Text(text) => match as_numbers(text).filter(|_| is_ordering || !wanted.is_quoted || strictness == Strictness::Loose) {
                Some(order) => Some(order),
                None if is_ordering && wanted.number.is_some() && !wanted.is_quoted => None,
                None if is_ordering && (wanted.instant.is_some() || number(text).is_some()) => None,
                // `2026-04` sorts like the text of a date, but `2026/04/01` and `2026-4-1` do not.
                None if is_ordering && instant(text).is_some() && !is_written_alike(text, wanted.text.as_bytes()) => None,
                None if strictness == Strictness::Loose => Some(folded(text).trim().cmp(folded(wanted.text.as_bytes()).trim())),
                None => Some(text.cmp(wanted.text.as_bytes())),
            },
        }
    }

    /// Whether the two may fulfil the comparison for a reader, whatever their bytes say.
    fn may_be_meant(self, wanted: &Value, is_ordering: bool) -> bool {
        let Leaf::Text(text) = self else { return false };
        let typed = wanted.text.as_bytes();
        if !is_ordering && wanted.typed.as_ref().is_some_and(|typed| typed.as_bytes() == text) {
            return true;
        }
        let begins_with_digit = |text: &[u8]| text.first().is_some_and(u8::is_ascii_digit);
        if wanted.instant.is_some() || wanted.number.is_some() || !begins_with_digit(text) || !begins_with_digit(typed) {
            return false;
        }
        // Versions, addresses, times of day and dates in other forms do not sort like text. A month or an hour is a part of a date.
        is_ordering || instant(text).is_some() && text.iter().zip(typed).take("2026-04-01".len()).all(|(one, other)| one == other)
    }

    /// A date, or a number of seconds, milliseconds, microseconds or nanoseconds since 1970. The size tells the unit from 1973 on.
    fn instant(self) -> Option<i64> {
        let (Leaf::Text(text) | Leaf::Word(text)) = self else { return None };
        let Some(number) = str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok()) else { return instant(text) };
        let ms = match number {
            1e8..1e11 => number * 1e3,
            1e11..1e14 => number,
            1e14..1e17 => number / 1e3,
            1e17..1e20 => number / 1e6,
            _ => return None,
        };
        Some(ms.round() as i64)
    }
}

/// Whether the two have digits in the same places and the same signs between them, as far as the shorter one goes.
fn is_written_alike(one: &[u8], other: &[u8]) -> bool {
    one.iter().zip(other).all(|(one, other)| one == other || one.is_ascii_digit() && other.is_ascii_digit())
}

fn is_null(value: &Value) -> bool {
    !value.is_quoted && value.text.eq_ignore_ascii_case("null")
}

fn skip_value(tokens: &mut Peekable<Tokens<'_>>) {
    let mut depth = 0usize;
    for token in tokens {
        match token {
            b"{" | b"[" => depth += 1,
            b"}" | b"]" => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            return;
        }
    }
}

/// Each level is a frame on the stack. A record with more levels on the path is reported as not searched.
const DEPTH_MAX: usize = 200;
/// JSON inside a string is copied, so it counts as this many levels: at most three copies exist at once.
const STRING_DEPTH: usize = DEPTH_MAX / 3 + 1;
