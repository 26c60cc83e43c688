//! Parses a search for JSON fields, such as `status!=paid and items[*].price>=10`. Pure.
//!
//! ```text
//! any       = all { ("or" | "||") all }
//! all       = single { ("and" | "&&") single }
//! single    = ("not" | "!") single | ["select"] "(" any ")" | path operator value
//! operator  = "=" | "==" | "===" | "!=" | "!==" | "<>" | "<" | "<=" | ">" | ">="
//! ```
//!
//! Whatever could be the syntax of another tool is refused: taken for a name or a value, it would silently match nothing.

use std::cmp::Ordering;

use coreline_reports::embed::{Point, parse_point};
use coreline_schema::json::Exact;

use super::json;

#[derive(Debug, PartialEq)]
pub(super) struct Query {
    pub(super) logic: Logic,
    pub(super) conditions: Vec<Condition>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Logic {
    /// The position in [`Query::conditions`].
    Condition(usize),
    Not(Box<Logic>),
    All(Vec<Logic>),
    Any(Vec<Logic>),
}

#[derive(Debug, PartialEq)]
pub(super) struct Condition {
    /// The path as it was typed.
    pub(super) field: String,
    pub(super) path: Vec<Step>,
    pub(super) operator: Operator,
    pub(super) value: Value,
}

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// A key, or a position in an array.
    Name(String),
    /// `*` or `[]`: every member.
    Each,
    /// `..`: any number of levels.
    Descend,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Operator {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

#[derive(Debug, PartialEq)]
pub(super) struct Value {
    pub(super) text: String,
    pub(super) number: Option<Exact>,
    /// Milliseconds since 1970, if it is a date.
    pub(super) instant: Option<i64>,
    pub(super) is_quoted: bool,
    /// As it was typed, if that has escapes. `C:\temp` may be meant without a tab.
    pub(super) typed: Option<String>,
}

impl Operator {
    pub(super) fn accepts(self, order: Ordering) -> bool {
        match self {
            Operator::Equal => order.is_eq(),
            Operator::Unequal => order.is_ne(),
            Operator::Less => order.is_lt(),
            Operator::AtMost => order.is_le(),
            Operator::Greater => order.is_gt(),
            Operator::AtLeast => order.is_ge(),
        }
    }
}

impl Value {
    fn new(text: String, is_quoted: bool) -> Value {
        Value { number: number(text.as_bytes()), instant: instant(text.as_bytes()), text, is_quoted, typed: None }
    }

    fn with_escapes(typed: &str, is_quoted: bool) -> Value {
        Value { typed: typed.contains('\\').then(|| typed.to_owned()), ..Value::new(unescaped(typed), is_quoted) }
    }
}

/// The milliseconds of a date such as `2026-11-22` or `2026-11-22T10:00:00+01:00`. Without a zone it is UTC.
pub(super) fn instant(text: &[u8]) -> Option<i64> {
    let is_date = (10..=40).contains(&text.len()) && text[0].is_ascii_digit() && text[4] == b'-';
    let text = str::from_utf8(is_date.then_some(text)?).ok()?;
    match parse_point(&format!("@{text}"), 0) {
        Ok(Point::Time(ms)) => Some(ms),
        _ => None,
    }
}

/// Text of more than 2,000 bytes is not taken for a number, so that no field is copied whole.
pub(super) fn number(text: &[u8]) -> Option<Exact> {
    Exact::parse(str::from_utf8(text).ok().filter(|text| text.len() <= 2_000)?)
}

impl Query {
    /// The error is a sentence for the user.
    pub(super) fn parse(text: &str) -> Result<Query, String> {
        let mut parser = Parser { rest: text, depth: 0, conditions: Vec::new() };
        let logic = parser.any()?;
        match parser.rest.trim() {
            "" => Ok(Query { logic, conditions: parser.conditions }),
            rest => Err(format!("The search cannot go on with `{rest}`. Join conditions with `and` or `or`.")),
        }
    }

    /// Takes all before the first `=` for the field and all after it for the value, so `first name=Tom and Jerry` needs no quotes.
    pub(super) fn verbatim(text: &str) -> Option<Query> {
        let (field, value) = text.split_once('=')?;
        let names = field.trim().trim_start_matches("$.").split(['.', '[', ']']).filter(|name| !name.is_empty());
        let path: Vec<Step> = names.map(|name| Step::Name(name.to_owned())).collect();
        if !(1..=STEPS_MAX).contains(&path.len()) {
            return None;
        }
        let value = value.strip_prefix('=').unwrap_or(value).trim();
        let value = Value::new(String::from_utf8_lossy(&json::unquoted(value.as_bytes())).into_owned(), value.starts_with('"'));
        let condition = Condition { field: field.trim().to_owned(), path, operator: Operator::Equal, value };
        Some(Query { logic: Logic::Condition(0), conditions: vec![condition] })
    }
}

struct Parser<'a> {
    rest: &'a str,
    /// Open brackets and negations.
    depth: usize,
    conditions: Vec<Condition>,
}

impl Parser<'_> {
    fn any(&mut self) -> Result<Logic, String> {
        let mut parts = vec![self.all()?];
        while self.word("or") || self.sign("||") {
            parts.push(self.all()?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Logic::Any(parts) })
    }

    fn all(&mut self) -> Result<Logic, String> {
        let mut parts = vec![self.single()?];
        while self.word("and") || self.sign("&&") {
            parts.push(self.single()?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Logic::All(parts) })
    }

    fn single(&mut self) -> Result<Logic, String> {
        if self.depth > DEPTH_MAX {
            return Err(format!("A search may have at most {DEPTH_MAX} levels of brackets."));
        }
        self.depth += 1;
        let logic = if self.word("not") || self.sign("!") {
            Logic::Not(Box::new(self.single()?))
        } else if self.sign("(") || self.sign("select(") {
            let inner = self.any()?;
            if !self.sign(")") {
                return Err(format!("The search needs `)`, `and` or `or` {}.", self.place()));
            }
            inner
        } else {
            self.condition()?
        };
        self.depth -= 1;
        Ok(logic)
    }

    fn condition(&mut self) -> Result<Logic, String> {
        if self.conditions.len() == CONDITIONS_MAX {
            return Err(format!("A search may have at most {CONDITIONS_MAX} conditions."));
        }
        let start = self.rest.trim_start();
        self.rest = start;
        let path = self.path()?;
        let field = start[..start.len() - self.rest.len()].to_owned();
        if field.is_empty() {
            return Err(format!("The search needs a field {}. {FORM}", self.place()));
        }
        let Some((_, operator)) = OPERATORS.into_iter().find(|(sign, _)| self.sign(sign)) else {
            return Err(format!("The search needs a comparison after `{field}`. {FORM}"));
        };
        let value = self.value()?;
        self.conditions.push(Condition { field, path, operator, value });
        Ok(Logic::Condition(self.conditions.len() - 1))
    }

    fn path(&mut self) -> Result<Vec<Step>, String> {
        // `$` and `@` are the root in JSONPath, but they also begin keys such as `@timestamp`.
        if let Some(rest) = self.rest.strip_prefix(['$', '@']).filter(|rest| !rest.starts_with(is_in_name)) {
            self.rest = rest;
        }
        let mut path = Vec::new();
        let mut may_name = true;
        loop {
            if self.take("..") {
                path.push(Step::Descend);
                may_name = true;
            } else if self.take(".") {
                may_name = true;
            } else if self.take("[") {
                path.push(self.bracket()?);
                may_name = false;
            } else if may_name && let Some(step) = self.name()? {
                path.push(step);
                may_name = false;
            } else if path.len() > STEPS_MAX {
                return Err(format!("A field may have at most {STEPS_MAX} levels."));
            } else {
                return Ok(path);
            }
        }
    }

    fn name(&mut self) -> Result<Option<Step>, String> {
        if self.take("*") {
            return Ok(Some(Step::Each));
        }
        if let Some(name) = self.quoted()? {
            return Ok(Some(Step::Name(name)));
        }
        let (name, rest) = self.rest.split_at(self.rest.find(|c| !is_in_name(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        Ok((!name.is_empty()).then(|| Step::Name(unescaped(name))))
    }

    fn bracket(&mut self) -> Result<Step, String> {
        self.rest = self.rest.trim_start();
        let is_quoted = self.rest.starts_with(|c| closing_quote(c).is_some());
        let step = self.name()?.unwrap_or(Step::Each);
        let is_plain = match &step {
            Step::Name(name) => is_quoted || name.bytes().all(|byte| byte.is_ascii_digit()),
            _ => true,
        };
        if is_plain && self.sign("]") {
            return Ok(step);
        }
        Err("Brackets take a position from 0 up, `*` or a key in quotes, but no filter or range. Write `items[*].sku=B`.".to_owned())
    }

    fn value(&mut self) -> Result<Value, String> {
        self.rest = self.rest.trim_start();
        if let Some(typed) = self.in_quotes()? {
            return Ok(Value::with_escapes(&typed, true));
        }
        let ends_value = |at: &usize| {
            let rest = &self.rest[*at..];
            let is_joint = |word| rest.starts_with(char::is_whitespace) && after_word(rest.trim_start(), word).is_some();
            rest.starts_with(')') || rest.starts_with("&&") || rest.starts_with("||") || is_joint("and") || is_joint("or")
        };
        let end = self.rest.char_indices().map(|(at, _)| at).find(ends_value).unwrap_or(self.rest.len());
        let text = self.rest[..end].trim_end();
        self.rest = &self.rest[end..];
        if text.is_empty() {
            return Err("A value is missing after a comparison. Write empty text as `\"\"`.".to_owned());
        }
        let is_field = text.trim_start_matches(['$', '@']).strip_prefix('.').is_some_and(|name| name.starts_with(char::is_alphabetic));
        let is_expression =
            text.starts_with('^') || text.ends_with('$') || text.starts_with('/') && text.trim_end_matches('i').ends_with('/');
        let is_sql = [" limit ", " order by ", " group by "].iter().any(|clause| text.to_lowercase().contains(clause));
        if is_field || is_expression || is_sql || text.contains(|c| SIGNS.contains(c) || closing_quote(c).is_some()) {
            return Err(format!(
                "`{text}` is not a plain value. If it is meant as text, put it in quotes. Join conditions with `and` or `or`; \
                 for patterns, choose Regex."
            ));
        }
        Ok(Value::with_escapes(text, false))
    }

    /// Text in quotes, with the escapes of JSON.
    fn quoted(&mut self) -> Result<Option<String>, String> {
        Ok(self.in_quotes()?.map(|typed| unescaped(&typed)))
    }

    /// The same as it was typed.
    fn in_quotes(&mut self) -> Result<Option<String>, String> {
        let mut chars = self.rest.chars();
        let Some(closing) = chars.next().and_then(closing_quote) else { return Ok(None) };
        let mut text = String::new();
        while let Some(c) = chars.next() {
            if closing.contains(c) {
                self.rest = chars.as_str();
                return Ok(Some(text));
            }
            match if c == '\\' { chars.next() } else { None } {
                Some(quote) if closing.contains(quote) => text.push(quote),
                Some(escaped) => text.extend([c, escaped]),
                None => text.push(c),
            }
        }
        Err(format!("The quote {} is not closed.", self.place()))
    }

    fn take(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).inspect(|rest| self.rest = rest).is_some()
    }

    fn sign(&mut self, sign: &str) -> bool {
        self.rest.trim_start().strip_prefix(sign).inspect(|rest| self.rest = rest).is_some()
    }

    fn word(&mut self, word: &str) -> bool {
        after_word(self.rest.trim_start(), word).inspect(|rest| self.rest = rest).is_some()
    }

    fn place(&self) -> String {
        match self.rest.trim() {
            "" => "at its end".to_owned(),
            rest => format!("at `{rest}`"),
        }
    }
}

fn after_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let (head, rest) = text.split_at_checked(word.len())?;
    let is_whole = rest.chars().next().is_none_or(|next| next.is_whitespace() || next == '(');
    (is_whole && head.eq_ignore_ascii_case(word)).then_some(rest)
}

fn is_in_name(c: char) -> bool {
    !c.is_whitespace() && c != '.' && !SIGNS.contains(c) && closing_quote(c).is_none()
}

/// Chat programs and word processors turn straight quotes into curly ones.
fn closing_quote(opening: char) -> Option<&'static str> {
    match opening {
        '"' => Some("\""),
        '\'' => Some("'"),
        '`' => Some("`"),
        '“' | '”' | '„' => Some("”“"),
        '‘' | '’' => Some("’‘"),
        _ => None,
    }
}

fn unescaped(text: &str) -> String {
    String::from_utf8_lossy(&json::unescaped(text.as_bytes())).into_owned()
}

const FORM: &str = "Write FIELD=VALUE, such as `customer.id=42`, or compare with `!=`, `<`, `<=`, `>` or `>=`.";
/// They have a meaning in SQL, jq, JSONPath or a shell, so they need quotes in a name or a value.
const SIGNS: &str = "=!<>~*?%|&,;()[]{}≠≤≥";
/// A sign comes before the signs that it begins with.
const OPERATORS: [(&str, Operator); 10] = [
    ("===", Operator::Equal),
    ("==", Operator::Equal),
    ("=", Operator::Equal),
    ("!==", Operator::Unequal),
    ("!=", Operator::Unequal),
    ("<>", Operator::Unequal),
    ("<=", Operator::AtMost),
    ("<", Operator::Less),
    (">=", Operator::AtLeast),
    (">", Operator::Greater),
];
/// The steps of a path and its end are bits of a `u64`.
pub(super) const STEPS_MAX: usize = 60;
/// Conditions are bits of a `u64`, and each of them reads the record once.
pub(super) const CONDITIONS_MAX: usize = 32;
const DEPTH_MAX: usize = 16;
