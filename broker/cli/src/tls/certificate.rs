//! The few fields of an X.509 certificate that rustls does not tell: names, dates, key and signature. Pure; it verifies nothing.

use std::fmt::Write;

use chrono::NaiveDateTime;

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const BIT_STRING: u8 = 3;
const OBJECT_ID: u8 = 6;
const UTC_TIME: u8 = 23;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
const TRUE: [u8; 3] = [1, 1, 0xff];
/// The attributes that RFC 2253 writes by name.
const KEYWORDS: [(&[u8], &str); 9] = [
    (COMMON_NAME, "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 100, 1, 25], "DC"),
    (&[9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 100, 1, 1], "UID"),
];

/// Parts of a certificate's DER.
#[derive(Clone, Copy, Debug)]
pub struct Certificate<'a> {
    /// It has the first version of the format, without extensions.
    pub is_first_version: bool,
    /// It says that it may issue others, or is a root of the first version, which cannot say so.
    pub(super) is_authority: bool,
    /// The content of the issuer's name.
    pub issuer: &'a [u8],
    /// The content of its own name.
    pub subject: &'a [u8],
    /// The first second in which it is valid, since 1970.
    pub not_before: i64,
    /// The last one.
    pub not_after: i64,
    /// The whole SubjectPublicKeyInfo.
    pub(super) key_info: &'a [u8],
    pub(super) key_algorithm: &'a [u8],
    pub(super) key: &'a [u8],
    /// What the issuer has signed.
    pub(super) signed: &'a [u8],
    pub(super) signature_algorithm: &'a [u8],
    pub(super) signature: &'a [u8],
    /// The content of its subjectAltName.
    pub(super) alternative_names: Option<&'a [u8]>,
}

impl<'a> Certificate<'a> {
    /// `None` if the bytes are no certificate.
    pub fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let mut outer = Der(Der(der).tagged(SEQUENCE)?.content);
        let (signed, signature_algorithm, signature) = (outer.tagged(SEQUENCE)?, outer.tagged(SEQUENCE)?.content, outer.bits()?);
        let mut fields = Der(signed.content);
        let is_first_version = fields.tagged(VERSION).is_none();
        let _serial_and_algorithm = (fields.next()?, fields.tagged(SEQUENCE).filter(|inner| inner.content == signature_algorithm)?);
        let (issuer, mut dates) = (fields.tagged(SEQUENCE)?.content, Der(fields.tagged(SEQUENCE)?.content));
        let (subject, key_info) = (fields.tagged(SEQUENCE)?.content, fields.tagged(SEQUENCE)?);
        let mut key = Der(key_info.content);
        if is_first_version && !fields.0.is_empty() {
            return None;
        }
        let extensions = fields.find(|field| field.tag == EXTENSIONS).and_then(|field| Der(field.content).tagged(SEQUENCE));
        let extension = |wanted: &[u8]| {
            Der(extensions.map_or(&[], |all| all.content)).find_map(|extension| {
                let mut parts = Der(extension.content);
                parts.tagged(OBJECT_ID).filter(|id| id.content == wanted)?;
                Some(Der(parts.last()?.content).tagged(SEQUENCE)?.content)
            })
        };
        Some(Certificate {
            is_first_version,
            is_authority: extension(BASIC_CONSTRAINTS).map_or(is_first_version && issuer == subject, |content| content.starts_with(&TRUE)),
            issuer,
            subject,
            not_before: seconds(dates.next()?)?,
            not_after: seconds(dates.next()?)?,
            key_info: key_info.whole,
            key_algorithm: key.tagged(SEQUENCE)?.content,
            key: key.bits()?,
            signed: signed.whole,
            signature_algorithm,
            signature,
            alternative_names: extension(ALTERNATIVE_NAMES),
        })
    }

    /// The subject as Java writes it, and so as Kafka's principals have it: RFC 2253, the last part first.
    pub fn subject_name(&self) -> Option<String> {
        let parts = attributes(self.subject)?.into_iter().rev();
        let part = |attributes: Vec<_>| attributes.into_iter().map(|(id, value)| attribute_text(id, value)).collect::<Option<Vec<_>>>();
        Some(parts.map(|attributes| Some(part(attributes)?.join("+"))).collect::<Option<Vec<_>>>()?.join(","))
    }

    /// The subject's CN, if it has exactly one.
    pub fn common_name(&self) -> Option<String> {
        let mut names = attributes(self.subject)?.into_iter().flatten().filter(|(id, _)| *id == COMMON_NAME);
        text(names.next().filter(|_| names.next().is_none())?.1)
    }

    /// The host names among its alternative names.
    pub fn host_names(&self) -> impl Iterator<Item = &'a str> {
        let names = Der(self.alternative_names.unwrap_or_default()).filter(|name| name.tag == DNS_NAME);
        names.filter_map(|name| std::str::from_utf8(name.content).ok())
    }
}

/// Values in DER that follow each other. They end at the first one that is malformed.
struct Der<'a>(&'a [u8]);

#[derive(Clone, Copy)]
struct Value<'a> {
    tag: u8,
    content: &'a [u8],
    /// With tag and length.
    whole: &'a [u8],
}

impl<'a> Iterator for Der<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Value<'a>> {
        let (head, len) = match *self.0 {
            [_, len @ 0..=0x7f, ..] => (2, usize::from(len)),
            [_, 0x81, len, ..] => (3, usize::from(len)),
            [_, 0x82, high, low, ..] => (4, usize::from(u16::from_be_bytes([high, low]))),
            _ => return None,
        };
        let (whole, rest) = self.0.split_at_checked(head + len)?;
        self.0 = rest;
        Some(Value { tag: whole[0], content: &whole[head..], whole })
    }
}

impl<'a> Der<'a> {
    /// The next value if it has this tag.
    fn tagged(&mut self, tag: u8) -> Option<Value<'a>> {
        if self.0.first() == Some(&tag) { self.next() } else { None }
    }

    /// The next value if it is a string of whole bytes.
    fn bits(&mut self) -> Option<&'a [u8]> {
        self.tagged(BIT_STRING)?.content.strip_prefix(&[0])
    }
}

fn seconds(time: Value<'_>) -> Option<i64> {
    let digits = std::str::from_utf8(time.content).ok()?;
    let century = match time.tag {
        UTC_TIME if digits < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    Some(NaiveDateTime::parse_from_str(&format!("{century}{digits}"), "%Y%m%d%H%M%SZ").ok()?.and_utc().timestamp())
}

/// The parts of a name, each with the ids and values of its attributes. Nothing is left out: a shorter name could be another's.
fn attributes(name: &[u8]) -> Option<Vec<Vec<(&[u8], Value<'_>)>>> {
    let (mut name, mut parts) = (Der(name), Vec::new());
    while !name.0.is_empty() {
        let (mut set, mut part) = (Der(name.tagged(SET)?.content), Vec::new());
        while !set.0.is_empty() {
            let mut pair = Der(set.tagged(SEQUENCE)?.content);
            part.push((pair.tagged(OBJECT_ID)?.content, pair.next()?));
        }
        parts.push(part);
    }
    Some(parts)
}

fn attribute_text(id: &[u8], value: Value<'_>) -> Option<String> {
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    let mut out = keyword.map(str::to_owned).or_else(|| dotted(id))? + "=";
    let Some(text) = text(value).filter(|_| keyword.is_some()) else {
        return Some(value.whole.iter().fold(out + "#", |mut out, byte| {
            let _ = write!(out, "{byte:02x}");
            out
        }));
    };
    let inner = text.len() - text.trim_start_matches([' ', '\r']).len()..text.trim_end_matches([' ', '\r']).len();
    for (at, c) in text.char_indices() {
        match c {
            '\0' => out.push_str("\\00"),
            c if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => out.extend(['\\', c]),
            c => out.push(c),
        }
    }
    Some(out)
}

/// The value if it is one of the string types.
fn text(value: Value<'_>) -> Option<String> {
    match value.tag {
        12 | 19 | 20 | 22 | 27 => String::from_utf8(value.content.to_vec()).ok(),
        30 => match value.content.as_chunks() {
            (units, []) => char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok(),
            _ => None,
        },
        _ => None,
    }
}

/// An object id as numbers with dots.
fn dotted(id: &[u8]) -> Option<String> {
    let number = |bytes: &[u8]| bytes.iter().try_fold(0u128, |n, byte| Some(n.checked_mul(128)? + u128::from(byte & 0x7f)));
    let mut numbers = id.split_inclusive(|byte| byte & 0x80 == 0).map(number);
    let both = numbers.next()??;
    let first = (both / 40).min(2);
    numbers.try_fold(format!("{first}.{}", both - 40 * first), |text, number| Some(format!("{text}.{}", number?)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag, content.len() as u8], content].concat()
    }

    /// A certificate with this subject, each part with one attribute; its signature is none.
    fn certificate(subject: &[(&[u8], u8, &[u8])]) -> Vec<u8> {
        let long = |content: Vec<u8>| [vec![SEQUENCE, 0x82], (content.len() as u16).to_be_bytes().to_vec(), content].concat();
        let part = |(id, tag, text): &(&[u8], u8, &[u8])| value(SET, &value(SEQUENCE, &[value(OBJECT_ID, id), value(*tag, text)].concat()));
        let (empty, bits) = (value(SEQUENCE, &[]), value(BIT_STRING, &[0]));
        let dates = value(SEQUENCE, &[value(UTC_TIME, b"700101000010Z"), value(24, b"20500101000000Z")].concat());
        let (name, key) = (long(subject.iter().flat_map(part).collect()), value(SEQUENCE, &[empty.clone(), bits.clone()].concat()));
        long([long([value(2, &[1]), empty.clone(), empty.clone(), dates, name, key].concat()), empty, bits].concat())
    }

    #[test]
    fn the_subject_is_written_as_java_writes_it() {
        let mail = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];
        let der = certificate(&[(&[0x55, 4, 10], 30, &[0, 0xe4]), (&mail, 22, b"a@b"), (COMMON_NAME, 12, b" a,CN=b\0 c ")]);
        let parsed = Certificate::parse(&der).expect("a certificate");
        assert_eq!(parsed.subject_name().as_deref(), Some("CN=\\ a\\,CN\\=b\\00 c\\ ,1.2.840.113549.1.9.1=#1603614062,O=ä"));
        assert_eq!((parsed.not_before, parsed.not_after, parsed.is_first_version), (10, 2_524_608_000, true));
        let twice = certificate(&[(COMMON_NAME, 12, b"node-1"), (COMMON_NAME, 12, b"node-2")]);
        assert_eq!(Certificate::parse(&twice).expect("a certificate").common_name(), None);
    }

    proptest! {
        #[test]
        fn damage_never_panics(changes in prop::collection::vec((0usize..120, any::<u8>()), 1..4), len in 60usize..200) {
            let mut der = certificate(&[(&[0x55, 4, 10], 30, &[0, 0xe4]), (&[0x2a, 0x86, 0x48], 22, b"a@b"), (COMMON_NAME, 12, b" a ")]);
            der.truncate(len);
            for (at, byte) in changes {
                let at = at % der.len();
                der[at] = byte;
            }
            if let Some(parsed) = Certificate::parse(&der) {
                let _ = (parsed.subject_name(), parsed.common_name(), parsed.host_names().count());
            }
        }
    }
}
