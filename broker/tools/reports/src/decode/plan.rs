//! `Plan`: what a key or a value seems to be, from its bytes, its record's headers and the user's choice. Pure.

use coreline_schema::frame::{self, Framed, SchemaId};

use super::{Part, Reading, Rule, Source, internal};
use crate::client::records::Fetched;

/// What keys or values are read as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Form {
    /// By the schema that they name, as records of an internal topic, or as integers if they look like it.
    #[default]
    Auto,
    /// As they are stored.
    #[cfg_attr(feature = "clap", value(aliases = ["string", "text"]))]
    Bytes,
    /// Big-endian integers of 1, 2, 4 or 8 bytes, as Kafka's serializers write them.
    #[cfg_attr(feature = "clap", value(aliases = ["integer", "long", "short"]))]
    Int,
    /// The same without a sign.
    Uint,
    /// Big-endian floating-point numbers of 4 or 8 bytes.
    #[cfg_attr(feature = "clap", value(alias = "double"))]
    Float,
}

#[derive(Debug, PartialEq)]
pub(super) enum Plan<'a> {
    Done(Reading),
    Registry(Framed<'a>),
    /// With its bytes, and the header that names its schema.
    File(&'a [u8], Option<&'a [u8]>),
}

pub(super) fn plan<'a>(record: &Fetched<'a>, part: Part, rule: &Rule) -> Plan<'a> {
    let Some(data) = part.of(record) else { return Plan::Done(Reading::Stored) };
    let header = header(record, part);
    Plan::Done(match (rule.form, &rule.file) {
        (Form::Bytes, _) => Reading::Stored,
        (Form::Int | Form::Uint | Form::Float, _) => number(data, rule.form),
        (Form::Auto, Some(Ok(_))) => return Plan::File(data, header),
        (Form::Auto, Some(Err(why))) => Reading::failed(why),
        (Form::Auto, None) => match (internal::read(record, part), frame::split(data, header)) {
            (Some(Ok(text)), _) => Reading::Decoded { text, source: Source::Internal },
            (Some(Err(why)), _) => Reading::failed(why),
            // Registries count from 1, and every small integer of 8 bytes begins like id 0.
            (None, Ok(framed)) if header.is_some() || !matches!(framed.id, SchemaId::Id(..=0)) => return Plan::Registry(framed),
            (None, Err(why)) if header.is_some() => Reading::failed(why),
            _ if !is_binary(data) => Reading::Stored,
            // Few binary keys of these lengths are anything else. A value may well be a short message without a schema id.
            _ if matches!(data.len(), 4 | 8) && (part == Part::Key || matches!(data[0], 0 | 0xff)) => number(data, Form::Int),
            _ => Reading::Unknown,
        },
    })
}

/// False if [`plan`] is sure to need no schema. It looks only at the first bytes.
pub(super) fn may_have_schema(record: &Fetched<'_>, part: Part, rule: &Rule) -> bool {
    rule.form == Form::Auto && part.of(record).is_some_and(|data| rule.file.is_some() || frame::split(data, header(record, part)).is_ok())
}

/// An integer of 8 bytes between 2^24 and 2^56 begins like a record with a schema. It shows only when that reading has failed.
pub(super) fn second_guess(record: &Fetched<'_>, part: Part, reading: Reading) -> Reading {
    let integer = part.of(record).and_then(|data| data.try_into().ok()).map(i64::from_be_bytes).filter(|_| header(record, part).is_none());
    match (reading, integer) {
        (Reading::Failed { why, schema: Some(_), .. }, Some(integer)) if part == Part::Key => {
            Reading::Decoded { text: integer.to_string(), source: Source::NumberOrRecord(why) }
        }
        (Reading::Failed { why, schema: schema @ Some(_), is_passing }, Some(_)) => {
            Reading::Failed { why: format!("{why} (it may also be a 64-bit integer)"), schema, is_passing }
        }
        (reading, _) => reading,
    }
}

/// As with Confluent's deserializers, the last one counts.
fn header<'a>(record: &Fetched<'a>, part: Part) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|(name, _)| name == part.header()).and_then(|(_, value)| *value)
}

fn number(data: &[u8], form: Form) -> Reading {
    let bits = data.iter().fold(0u64, |bits, byte| bits << 8 | u64::from(*byte));
    let kind = match (form, data.len()) {
        (Form::Float, 4) => "32-bit float",
        (Form::Float, 8) => "64-bit float",
        (Form::Float, length) => return Reading::failed(format!("a float has 4 or 8 bytes, not {length}")),
        (_, 1) => "8-bit integer",
        (_, 2) => "16-bit integer",
        (_, 4) => "32-bit integer",
        (_, 8) => "64-bit integer",
        (_, length) => return Reading::failed(format!("an integer has 1, 2, 4 or 8 bytes, not {length}")),
    };
    let unused = 64 - 8 * data.len();
    let text = match form {
        Form::Float if data.len() == 4 => format!("{:?}", f32::from_bits(bits as u32)),
        Form::Float => format!("{:?}", f64::from_bits(bits)),
        Form::Uint => bits.to_string(),
        _ => ((bits << unused) as i64 >> unused).to_string(),
    };
    // JSON has no `NaN` and no `inf`.
    let text = if text.ends_with(|c: char| c.is_ascii_digit()) { text } else { format!("\"{text}\"") };
    Reading::Decoded { text, source: Source::Number(kind) }
}

/// Whether the bytes are no text: invalid UTF-8, or with control characters that text does not have, as a serialized integer does.
pub fn is_binary(bytes: &[u8]) -> bool {
    const ESCAPE: u8 = 0x1b;
    str::from_utf8(bytes).is_err() || bytes.iter().any(|byte| *byte < b' ' && !matches!(*byte, b'\t' | b'\n' | b'\r' | ESCAPE))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn record<'a>(topic: &'a str, key: &'a [u8], value: Option<&'a [u8]>) -> Fetched<'a> {
        let key = Some(key);
        let headers = Vec::new();
        Fetched {
            topic,
            partition: 0,
            offset: 0,
            timestamp: 0,
            append_time: false,
            leader_epoch: 0,
            producer_id: -1,
            producer_epoch: -1,
            key,
            value,
            headers,
        }
    }

    fn guess(data: &[u8], part: Part, form: Form) -> String {
        match plan(&record("t", data, Some(data)), part, &Rule { form, file: None }) {
            Plan::Done(Reading::Decoded { text, .. }) => text,
            Plan::Done(Reading::Failed { why, .. }) => why,
            Plan::Registry(framed) => format!("{:?}", framed.id),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn text_stays_text_and_only_likely_integers_are_guessed() {
        let cases: [(&[u8], &str, &str); 8] = [
            (b"abcd", "Done(Stored)", "Done(Stored)"),
            (b"", "Done(Stored)", "Done(Stored)"),
            (&42i64.to_be_bytes(), "42", "42"),
            (&(-2i32).to_be_bytes(), "-2", "-2"),
            (&i64::MIN.to_be_bytes(), "-9223372036854775808", "Done(Unknown)"),
            (b"\x08\x01\x10\x02", "134287362", "Done(Unknown)"),
            (b"\0\0\0\0\x07\x02", "Id(7)", "Id(7)"),
            (&[0; 6], "Done(Unknown)", "Done(Unknown)"),
        ];
        for (data, key, value) in cases {
            assert_eq!(Part::ALL.map(|part| guess(data, part, Form::Auto)), [key, value], "{data:?}");
        }
    }

    #[test]
    fn a_chosen_form_overrides_the_guess() {
        assert_eq!([Form::Int, Form::Uint].map(|form| guess(b"\xff\xfe", Part::Key, form)), ["-2", "65534"]);
        assert_eq!([0.1, f32::NAN].map(|float| guess(&float.to_be_bytes(), Part::Key, Form::Float)), ["0.1", "\"NaN\""]);
        assert_eq!(guess(b"\0\0\0\0\x07\x02", Part::Key, Form::Int), "an integer has 1, 2, 4 or 8 bytes, not 6");
    }

    #[test]
    fn a_large_integer_key_is_shown_with_the_doubt_that_it_names_a_schema() {
        let data = 1_700_000_000_000i64.to_be_bytes();
        let failed = || Reading::Failed { why: "not found".into(), schema: Some(SchemaId::Id(101_327)), is_passing: false };
        let [key, value] = Part::ALL.map(|part| second_guess(&record("t", &data, Some(&data)), part, failed()));
        assert_eq!((key.text(), key.doubt(), value.text()), (Some("1700000000000"), Some("not found"), None));
    }
}
