//! The declaration of a configuration key (name, type, default, bounds, unit, scope, documentation), and the validation of values.
//!
//! `broker_keys/`, `topic_keys.rs` and `resource_keys.rs` declare each key once with the [`settings!`] macro, which also generates the
//! typed struct that the rest of the broker reads.

use super::kafka_absent;
use super::value::{Value, parse_list};
use crate::protocol_text;

/// Type of a key's value, with its code in DescribeConfigs (v3+).
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
#[repr(i8)]
pub enum Kind {
    /// `true` or `false`.
    Boolean = 1,
    /// Any text.
    String = 2,
    /// 32-bit integer.
    Int = 3,
    /// 16-bit integer.
    Short = 4,
    /// 64-bit integer.
    Long = 5,
    /// Floating point.
    Double = 6,
    /// Comma-separated names.
    List = 7,
}

impl Kind {
    /// Code of the type in DescribeConfigs (KIP-569).
    pub fn code(self) -> i8 {
        self as i8
    }
}

/// The unit of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Unit {
    /// A plain number, a name or a switch.
    #[strum(serialize = "")]
    None,
    /// Bytes.
    Bytes,
    /// Milliseconds.
    #[strum(serialize = "milliseconds")]
    Ms,
    /// Seconds.
    Seconds,
    /// Minutes.
    Minutes,
    /// Hours.
    Hours,
    /// A fraction from 0 to 1.
    Ratio,
}

impl Unit {
    /// Name for documentation; empty for [`Unit::None`].
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// When a changed value takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applies {
    /// At the next start; AlterConfigs rejects it.
    Restart,
    /// Immediately, by IncrementalAlterConfigs on the topic, the broker or all brokers.
    Dynamic,
}

/// Restrictions on the value beyond its type.
#[derive(Clone, Copy, Debug)]
pub enum Valid {
    /// Any value of the type.
    Any,
    /// An integer in `min..=max`.
    Range(i64, i64),
    /// An integer of at least this, or any negative one, which means never.
    OrNever(i64),
    /// A floating point number in `min..=max`.
    Ratio(f64, f64),
    /// One of these names.
    OneOf(&'static [&'static str]),
    /// One of these names in any letter case; it is converted to the spelling given here.
    OneOfAnyCase(&'static [&'static str]),
    /// A list of these names; the flag allows an empty list.
    ListOf(&'static [&'static str], bool),
    /// A text (for a list, its comma-separated items) that this function accepts; its error is the reason.
    Check(fn(&str) -> Result<(), String>),
}

/// The declaration of a key without its name, type and documentation; built by `const` calls in the tables.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    pub(super) default: Option<&'static str>,
    pub(super) valid: Valid,
    pub(super) unit: Unit,
    pub(super) applies: Applies,
    pub(super) sensitive: bool,
    pub(super) only_when_set: bool,
    pub(super) of_one_broker: bool,
    pub(super) per_listener: bool,
    pub(super) synonym: Option<&'static str>,
}

impl Spec {
    /// A key with a default in text form.
    pub const fn new(default: &'static str) -> Spec {
        Spec { default: Some(default), ..Spec::unset() }
    }

    /// A key without a value by default.
    pub const fn unset() -> Spec {
        Spec {
            default: None,
            valid: Valid::Any,
            unit: Unit::None,
            applies: Applies::Restart,
            sensitive: false,
            only_when_set: false,
            of_one_broker: false,
            per_listener: false,
            synonym: None,
        }
    }

    /// Lower bound, inclusive.
    pub const fn at_least(self, min: i64) -> Spec {
        Spec { valid: Valid::Range(min, i64::MAX), ..self }
    }

    /// Lower bound, inclusive; negative values mean never.
    pub(crate) const fn or_never(self, min: i64) -> Spec {
        Spec { valid: Valid::OrNever(min), ..self }
    }

    /// Both bounds, inclusive.
    pub const fn range(self, min: i64, max: i64) -> Spec {
        Spec { valid: Valid::Range(min, max), ..self }
    }

    /// Both bounds of a floating point number, inclusive.
    pub const fn ratio(self, min: f64, max: f64) -> Spec {
        Spec { valid: Valid::Ratio(min, max), unit: Unit::Ratio, ..self }
    }

    /// The accepted names.
    pub const fn one_of(self, names: &'static [&'static str]) -> Spec {
        Spec { valid: Valid::OneOf(names), ..self }
    }

    /// The accepted names, in any letter case.
    pub(crate) const fn one_of_any_case(self, names: &'static [&'static str]) -> Spec {
        Spec { valid: Valid::OneOfAnyCase(names), ..self }
    }

    /// The names accepted in a list.
    pub const fn list_of(self, names: &'static [&'static str], may_be_empty: bool) -> Spec {
        Spec { valid: Valid::ListOf(names, may_be_empty), ..self }
    }

    /// A check of the text beyond its type.
    pub const fn check(self, check: fn(&str) -> Result<(), String>) -> Spec {
        Spec { valid: Valid::Check(check), ..self }
    }

    /// Unit of the number.
    pub const fn unit(self, unit: Unit) -> Spec {
        Spec { unit, ..self }
    }

    /// Can change while the broker runs.
    pub const fn dynamic(self) -> Spec {
        Spec { applies: Applies::Dynamic, ..self }
    }

    /// The value is never shown (passwords).
    pub const fn sensitive(self) -> Spec {
        Spec { sensitive: true, ..self }
    }

    /// DescribeConfigs lists it only if it is set.
    pub(crate) const fn only_when_set(self) -> Spec {
        Spec { only_when_set: true, ..self }
    }

    /// Can be set on a single broker only, not on all of them at once.
    pub(crate) const fn of_one_broker(self) -> Spec {
        Spec { of_one_broker: true, ..self }
    }

    /// Can also be set for one listener, as `listener.name.<name>.<key>`. See `Config::of_listener`.
    pub(crate) const fn per_listener(self) -> Spec {
        Spec { per_listener: true, ..self }
    }

    /// For a topic key: the broker key that gives its default.
    pub const fn synonym(self, broker_key: &'static str) -> Spec {
        Spec { synonym: Some(broker_key), ..self }
    }
}

/// One declared key.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// Kafka's name where Kafka has the key.
    pub name: &'static str,
    /// Type of the value.
    pub kind: Kind,
    /// True if the key can be unset.
    pub optional: bool,
    /// Documentation, one paragraph.
    pub doc: &'static str,
    /// The rest of the declaration.
    pub spec: Spec,
}

/// Keys are compared by name: a name is declared once per table.
impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.name == other.name
    }
}

impl Key {
    /// The default in text form; `None` when the key is unset by default.
    pub(crate) fn default_text(&self) -> Option<&'static str> {
        self.spec.default
    }

    /// Unit of the value.
    pub fn unit(&self) -> Unit {
        self.spec.unit
    }

    /// When a changed value takes effect.
    pub fn applies(&self) -> Applies {
        self.spec.applies
    }

    /// True if the value must never be shown.
    pub fn is_sensitive(&self) -> bool {
        self.spec.sensitive
    }

    /// True if DescribeConfigs lists it only if it is set.
    pub fn is_listed_only_when_set(&self) -> bool {
        self.spec.only_when_set
    }

    /// True if it cannot be set on all brokers at once.
    pub(crate) fn is_of_one_broker(&self) -> bool {
        self.spec.of_one_broker
    }

    /// For a topic key: the broker key that gives its default, of the same unit.
    pub fn synonym(&self) -> Option<&'static str> {
        self.spec.synonym
    }

    /// False for a key that is only checked, stored and shown.
    pub(super) fn has_effect(&self) -> bool {
        !self.doc.contains("has no effect")
    }

    /// The documentation as one paragraph without the line breaks of the source.
    pub fn doc_text(&self) -> String {
        if let (true, Some(absent)) = (self.doc.is_empty(), kafka_absent::find(self.name)) {
            return format!("Accepted, has no effect: {}.", absent.why);
        }
        let more = self.spec.per_listener.then_some("Also per listener.");
        self.doc.split_whitespace().chain(more).collect::<Vec<_>>().join(" ")
    }

    /// Description of the valid values, for documentation; empty if any value of the type is valid.
    pub fn valid_text(&self) -> String {
        match self.spec.valid {
            Valid::Any | Valid::Check(_) => String::new(),
            Valid::Range(min, i64::MAX) => format!("at least {min}"),
            Valid::Range(min, max) => format!("{min} to {max}"),
            Valid::OrNever(min) => format!("at least {min}, or -1"),
            Valid::Ratio(min, max) => format!("{min} to {max}"),
            Valid::OneOf(names) | Valid::OneOfAnyCase(names) => format!("one of {}", names.join(", ")),
            Valid::ListOf(names, _) => format!("any of {}", names.join(", ")),
        }
    }

    /// The default as a value. A test checks that every default is valid.
    pub fn default_value(&self) -> Value {
        self.spec.default.and_then(|text| self.parse(text).ok()).unwrap_or(Value::Unset)
    }

    /// Parses and validates a text as this key's value; the error has the reason without the key's name and the value.
    pub fn parse(&self, text: &str) -> Result<Value, String> {
        let trimmed = text.trim();
        let number = |label: &str| format!("It takes {label}");
        let value = match self.kind {
            Kind::Boolean => match trimmed {
                t if t.eq_ignore_ascii_case("true") => Value::Bool(true),
                t if t.eq_ignore_ascii_case("false") => Value::Bool(false),
                _ => return Err("It takes true or false".into()),
            },
            Kind::String => Value::Text(match self.spec.valid {
                Valid::OneOfAnyCase(names) => {
                    names.iter().find(|name| name.eq_ignore_ascii_case(trimmed)).map_or(trimmed, |name| name).to_string()
                }
                _ => trimmed.to_string(),
            }),
            Kind::Short => Value::Int(trimmed.parse::<i16>().map_err(|_| number("a 16-bit integer"))?.into()),
            Kind::Int => Value::Int(trimmed.parse::<i32>().map_err(|_| number("a 32-bit integer"))?.into()),
            Kind::Long => Value::Int(trimmed.parse::<i64>().map_err(|_| number("a 64-bit integer"))?),
            Kind::Double => match trimmed.parse::<f64>() {
                Ok(x) if x.is_finite() => Value::Double(x),
                _ => return Err(number("a finite number")),
            },
            Kind::List => {
                let has_gaps = !trimmed.is_empty() && trimmed.split(',').any(|item| item.trim().is_empty());
                if has_gaps && !matches!(self.spec.valid, Valid::Check(_)) {
                    return Err("The list has an empty item".into());
                }
                Value::List(parse_list(trimmed))
            }
        };
        self.check(&value)?;
        Ok(value)
    }

    /// True for a list whose duplicate items are removed.
    pub(crate) fn has_items_once(&self) -> bool {
        self.kind == Kind::List && !matches!(self.spec.valid, Valid::Check(_))
    }

    /// The part of an invalid text to name in a message: the first invalid item of a list, otherwise the whole text.
    pub(crate) fn refused_part(&self, text: &str) -> String {
        match self.spec.valid {
            Valid::ListOf(names, _) => {
                parse_list(text).into_iter().find(|i| !names.contains(&i.as_str())).unwrap_or_else(|| text.to_string())
            }
            _ => text.to_string(),
        }
    }

    /// Checks a value of the right type against the key's bounds.
    pub fn check(&self, value: &Value) -> Result<(), String> {
        match (self.spec.valid, value) {
            (Valid::Range(min, _), Value::Int(n)) if *n < min => Err(format!("It takes at least {min}")),
            (Valid::Range(_, max), Value::Int(n)) if *n > max => Err(format!("It takes at most {max}")),
            (Valid::OrNever(min), Value::Int(n)) if (0..min).contains(n) => Err(format!("It takes at least {min}, or -1 for never")),
            (Valid::Ratio(min, _), Value::Double(x)) if *x < min => Err(format!("It takes at least {min}")),
            (Valid::Ratio(_, max), Value::Double(x)) if *x > max => Err(protocol_text::ratio_above(max)),
            (Valid::OneOf(names) | Valid::OneOfAnyCase(names), Value::Text(t)) if !names.contains(&t.as_str()) => {
                Err(format!("The choices are {}", names.join(", ")))
            }
            (Valid::ListOf(_, false), Value::List(items)) if items.is_empty() => Err("The list must not be empty".into()),
            (Valid::ListOf(names, _), Value::List(items)) if items.iter().any(|item| !names.contains(&item.as_str())) => {
                Err(format!("The choices are {}", names.join(", ")))
            }
            (Valid::Check(check), value) if *value != Value::Unset => check(&value.to_string()),
            _ => Ok(()),
        }
    }
}

/// A Rust type for values of keys.
pub trait Setting: Sized {
    /// The key's type in the protocol and in files.
    const KIND: Kind;
    /// True for `Option`.
    const OPTIONAL: bool = false;
    /// Converts the value. The caller has validated it, so a value of another type is a programming error.
    fn from_value(key: &Key, value: &Value) -> Self;
}

macro_rules! setting {
    ($ty:ty, $kind:ident, $variant:pat => $converted:expr) => {
        impl Setting for $ty {
            const KIND: Kind = Kind::$kind;

            fn from_value(key: &Key, value: &Value) -> Self {
                match value {
                    $variant => $converted,
                    other => panic!("{} must be of the type {}, found {other:?}", key.name, Self::KIND),
                }
            }
        }
    };
}
setting!(i16, Short, Value::Int(n) => i16::try_from(*n).expect("the value was parsed with the range of this type"));
setting!(i32, Int, Value::Int(n) => i32::try_from(*n).expect("the value was parsed with the range of this type"));
setting!(i64, Long, Value::Int(n) => *n);
setting!(bool, Boolean, Value::Bool(b) => *b);
setting!(f64, Double, Value::Double(x) => *x);
setting!(String, String, Value::Text(text) => text.clone());
setting!(Vec<String>, List, Value::List(items) => items.clone());

impl<T: Setting> Setting for Option<T> {
    const KIND: Kind = T::KIND;
    const OPTIONAL: bool = true;
    fn from_value(key: &Key, value: &Value) -> Self {
        match value {
            Value::Unset => None,
            value => Some(T::from_value(key, value)),
        }
    }
}

/// Declares keys: generates the table of [`Key`]s and a struct with one typed field per key, in the same order.
macro_rules! settings {
    ($(#[$meta:meta])* pub struct $name:ident from $table:ident { $($rows:tt)+ }) => {
        /// The declarations, in the order of the documentation.
        pub static $table: &[$crate::config::key::Key] = $crate::config::key::keys! { $($rows)+ };

        $crate::config::key::settings_struct! { $(#[$meta])* pub struct $name from $table { $($rows)+ } }
    };
}
pub(crate) use settings;

/// The table of [`settings!`].
macro_rules! keys {
    ($( $(#[doc = $doc:literal])+ $field:ident : $ty:ty = $key:literal => $spec:expr; )+) => {
        &[$( $crate::config::key::Key {
            name: $key,
            kind: <$ty as $crate::config::key::Setting>::KIND,
            optional: <$ty as $crate::config::key::Setting>::OPTIONAL,
            doc: concat!($($doc, "\n"),+),
            spec: $spec,
        }, )+]
    };
}
pub(crate) use keys;

/// The struct of [`settings!`].
macro_rules! settings_struct {
    (
        $(#[$meta:meta])*
        pub struct $name:ident from $table:ident {
            $( $(#[doc = $doc:literal])+ $field:ident : $ty:ty = $key:literal => $spec:expr; )+
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $( $(#[doc = $doc])+ pub $field: $ty, )+
        }

        impl $name {
            /// Converts validated values, one per key in the order of the table.
            pub(crate) fn from_values(values: &[$crate::config::value::Value]) -> $name {
                assert_eq!(values.len(), $table.len(), "one value per key");
                let mut pairs = $table.iter().zip(values);
                $name {
                    $( $field: {
                        let (key, value) = pairs.next().expect("the table has one row per field");
                        $crate::config::key::Setting::from_value(key, value)
                    }, )+
                }
            }
        }
    };
}
pub(crate) use settings_struct;

#[cfg(test)]
mod tests {
    use super::*;

    fn key(kind: Kind, spec: Spec) -> Key {
        Key { name: "k", kind, optional: false, doc: " A key.\n", spec }
    }

    #[test]
    fn integers_are_checked_against_type_and_bounds() {
        let k = key(Kind::Int, Spec::new("1").range(1, 10));
        assert_eq!(k.parse(" 7 "), Ok(Value::Int(7)));
        assert_eq!(k.parse("0"), Err("It takes at least 1".into()));
        assert_eq!(k.parse("11"), Err("It takes at most 10".into()));
        assert_eq!(k.parse("3000000000"), Err("It takes a 32-bit integer".into()));
        assert_eq!(k.parse("x"), Err("It takes a 32-bit integer".into()));
        assert_eq!(key(Kind::Short, Spec::new("1")).parse("40000"), Err("It takes a 16-bit integer".into()));
    }

    #[test]
    fn names_and_lists_are_checked() {
        let one = key(Kind::String, Spec::new("a").one_of(&["a", "b"]));
        assert!(one.parse("b").is_ok());
        assert_eq!(one.parse("c"), Err("The choices are a, b".into()));
        let list = key(Kind::List, Spec::new("a").list_of(&["a", "b"], false));
        assert_eq!(list.parse("a, b"), Ok(Value::List(vec!["a".into(), "b".into()])));
        assert!(list.parse("").is_err());
        assert!(list.parse("a,z").is_err());
    }

    #[test]
    fn floats_must_be_finite_and_in_range() {
        let k = key(Kind::Double, Spec::new("0.5").ratio(0.0, 1.0));
        assert_eq!(k.parse("0.25"), Ok(Value::Double(0.25)));
        assert!(k.parse("NaN").is_err());
        assert!(k.parse("1.5").is_err());
    }

    #[test]
    fn booleans_accept_any_case_and_nothing_else() {
        let k = key(Kind::Boolean, Spec::new("true"));
        assert_eq!(k.parse("TRUE"), Ok(Value::Bool(true)));
        assert!(k.parse("yes").is_err());
    }
}
