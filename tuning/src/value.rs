//! Formats of the kernel's settings (numbers, choices in brackets, words, CPU masks) and how to compare them. Pure.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The format of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// A number or a word.
    Plain,
    /// One of several words; the kernel shows all, with the current one in brackets.
    Choice,
    /// Several numbers; the kernel separates them by tabs.
    Words,
    /// A CPU mask in groups of eight hexadecimal digits.
    Mask,
}

impl Format {
    /// The normal form, which is compared and written.
    pub fn normal(self, text: &str) -> String {
        let text = text.trim();
        match self {
            Format::Plain => text.to_owned(),
            Format::Choice => crate::sysfs::bracketed(text).to_owned(),
            Format::Words => text.split_whitespace().collect::<Vec<_>>().join(" "),
            Format::Mask => {
                let digits: String = text.chars().filter(|c| *c != ',').collect();
                let digits = digits.trim_start_matches('0').to_ascii_lowercase();
                if digits.is_empty() { "0".to_owned() } else { grouped(&digits) }
            }
        }
    }

    /// `text` as the kernel would show it with `value`: a choice keeps its other words.
    pub fn chosen(self, text: &str, value: &str) -> String {
        if self != Format::Choice {
            return value.to_owned();
        }
        let words = text.split_whitespace().map(|w| w.trim_matches(['[', ']']));
        words.map(|w| if w == value { format!("[{w}]") } else { w.to_owned() }).collect::<Vec<_>>().join(" ")
    }
}

/// Groups of eight digits from the right, as the kernel reads masks of more than 32 CPUs.
fn grouped(digits: &str) -> String {
    let groups: Vec<_> = digits.as_bytes().rchunks(8).rev().map(String::from_utf8_lossy).collect();
    groups.join(",")
}

/// The mask of some CPUs.
pub fn mask_of(cpus: impl IntoIterator<Item = usize>) -> String {
    let mut nibbles: Vec<u8> = Vec::new();
    for cpu in cpus {
        // A kernel knows at most 8192 CPUs.
        let at = cpu.min(8191) / 4;
        if nibbles.len() <= at {
            nibbles.resize(at + 1, 0);
        }
        nibbles[at] |= 1 << (cpu % 4);
    }
    let digits: String = nibbles.iter().rev().filter_map(|n| char::from_digit(u32::from(*n), 16)).collect();
    Format::Mask.normal(&digits)
}

/// CPUs by their numbers.
pub type CpuSet = BTreeSet<usize>;

/// The CPUs of a mask; `None` for anything else.
pub(crate) fn cpus_of_mask(text: &str) -> Option<CpuSet> {
    let mut cpus = CpuSet::new();
    for (at, digit) in text.trim().chars().rev().filter(|c| *c != ',').enumerate().take(8192 / 4) {
        let nibble = digit.to_digit(16)?;
        cpus.extend((0..4).filter(|bit| nibble >> bit & 1 == 1).map(|bit| at * 4 + bit));
    }
    Some(cpus)
}

/// CPUs as the kernel lists them, such as `0-3,8`.
pub fn list_of(cpus: &CpuSet) -> String {
    let cpus = Vec::from_iter(cpus);
    let runs = cpus.chunk_by(|a, b| **a + 1 == **b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

/// A time in UTC to the minute: `2026-11-22 19:51 UTC`.
pub fn date(unix_ms: u64) -> String {
    let date = i64::try_from(unix_ms).ok().and_then(|ms| coreline_text::dates::utc(ms, "%F %R UTC"));
    date.unwrap_or_else(|| format!("{unix_ms} ms after 1970"))
}

/// The CPUs of a list such as `0-3,8`; `None` for anything else.
pub fn cpu_list(text: &str) -> Option<Vec<usize>> {
    // Part by part, because an empty part is allowed here. A kernel knows at most 8192 CPUs.
    let parts: Result<Vec<_>, _> = text.split(',').map(|part| coreline_text::cpu_list::parse(part, 8192)).collect();
    Some(parts.ok()?.concat())
}

/// The name that is most similar to `text`, for error messages; `None` if more than a third differs. Ignores case.
pub fn nearest<'a>(names: impl IntoIterator<Item = &'a str>, text: &str) -> Option<&'a str> {
    let text: String = text.to_lowercase().chars().take(64).collect();
    let (name, differing) =
        names.into_iter().map(|name| (name, strsim::levenshtein(name, &text))).min_by_key(|(_, differing)| *differing)?;
    (differing * 3 <= name.len()).then_some(name)
}

/// The value of a knob, from a profile, the command line or its default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Value {
    /// The knob takes no value.
    On,
    /// A number.
    Number(u64),
    /// A word.
    Word(String),
}

impl Value {
    /// The number; 0 for other values, which `Param` excludes.
    pub fn number(&self) -> u64 {
        match self {
            Value::Number(n) => *n,
            _ => 0,
        }
    }

    /// The word; empty for other values, which `Param` excludes.
    pub fn word(&self) -> &str {
        match self {
            Value::Word(w) => w,
            _ => "",
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::On => f.write_str("on"),
            Value::Number(n) => write!(f, "{n}"),
            Value::Word(w) => f.write_str(w),
        }
    }
}

/// Which values a knob accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Param {
    /// None: the value is fixed.
    Fixed,
    /// A number in a range, limits included.
    Number {
        /// The default.
        default: u64,
        /// Smallest.
        min: u64,
        /// Largest.
        max: u64,
        /// For people.
        unit: &'static str,
    },
    /// One of some words.
    Word {
        /// The default.
        default: &'static str,
        /// All that are allowed.
        choices: &'static [&'static str],
    },
}

impl Param {
    /// The default value.
    pub fn default_value(&self) -> Value {
        match self {
            Param::Fixed => Value::On,
            Param::Number { default, .. } => Value::Number(*default),
            Param::Word { default, .. } => Value::Word((*default).to_owned()),
        }
    }

    /// Parses a value that a user wrote, or returns the error.
    pub fn accept(&self, text: &str) -> Result<Value, String> {
        if matches!(text, "on" | "true") {
            return Ok(self.default_value());
        }
        match self {
            Param::Fixed => Err(format!("accepts only `true`, not {text:?}")),
            Param::Number { min, max, unit, .. } => match text.parse::<u64>() {
                Ok(n) if (*min..=*max).contains(&n) => Ok(Value::Number(n)),
                _ => Err(format!("accepts {}, not {text:?}", range(*min, *max, unit))),
            },
            Param::Word { choices, .. } if choices.contains(&text) => Ok(Value::Word(text.to_owned())),
            Param::Word { choices, .. } => Err(format!("accepts {}, not {text:?}", choices.join(", "))),
        }
    }

    /// The accepted values, for people.
    pub fn describe(&self) -> String {
        match self {
            Param::Fixed => "no value".to_owned(),
            Param::Number { default, min, max, unit } => format!("{}, default {default}", range(*min, *max, unit)),
            Param::Word { default, choices } => format!("{}, default {default}", choices.join(" | ")),
        }
    }
}

fn range(min: u64, max: u64, unit: &str) -> String {
    format!("{min} to {max} {unit}").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_value_are_the_same() {
        assert_eq!(Format::Choice.normal("none [mq-deadline] bfq\n"), "mq-deadline");
        assert_eq!(Format::Choice.normal("none"), "none");
        assert_eq!(Format::Choice.chosen("none [mq-deadline] bfq", "none"), "[none] mq-deadline bfq");
        assert_eq!(Format::Words.normal("4096\t131072\t6291456\n"), "4096 131072 6291456");
        assert_eq!(Format::Mask.normal("00000000,0000000F"), "f");
        assert_eq!(Format::Mask.normal("00000000"), "0");
        assert_eq!(Format::Mask.normal("1,00000000"), "1,00000000");
    }

    #[test]
    fn a_moment_is_written_as_people_read_it() {
        assert_eq!(date(0), "1970-01-01 00:00 UTC");
        assert_eq!(date(951_782_399_000), "2000-02-28 23:59 UTC");
        assert_eq!(date(951_782_400_000), "2000-02-29 00:00 UTC");
        assert_eq!(date(1_795_377_097_684), "2026-11-22 19:51 UTC");
        assert!(!date(u64::MAX).is_empty());
    }

    #[test]
    fn masks_and_lists_name_the_same_cpus() {
        assert_eq!(mask_of([0, 1]), "3");
        assert_eq!(mask_of([32]), "1,00000000");
        assert_eq!(mask_of([]), "0");
        assert_eq!(mask_of(cpu_list("0-3,8").expect("list")), "10f");
        assert_eq!(cpus_of_mask("1,0000010F").as_ref().map(list_of).as_deref(), Some("0-3,8,32"));
        assert_eq!(cpus_of_mask("x"), None);
        assert_eq!(cpu_list("3-1"), None);
        assert_eq!(cpu_list("0-999999999"), None, "no allocation from forged text");
        assert_eq!(cpu_list(""), Some(vec![]));
    }

    #[test]
    fn a_wish_out_of_bounds_is_refused_in_words() {
        let param = Param::Number { default: 50, min: 1, max: 200, unit: "us" };
        assert_eq!(param.accept("true"), Ok(Value::Number(50)));
        assert_eq!(param.accept("200"), Ok(Value::Number(200)));
        assert!(param.accept("201").is_err_and(|e| e.contains("1 to 200")));
        assert!(Param::Fixed.accept("3").is_err());
        assert!(Param::Word { default: "a", choices: &["a", "b"] }.accept("c").is_err_and(|e| e.contains("a, b")));
    }
}
