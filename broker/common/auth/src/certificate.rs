//! The few fields of an X.509 certificate that rustls does not tell: names, dates, key and signature. Pure; it verifies nothing.
//!
//! `der` and `x509-cert` decode. The fields stay slices of the signed bytes: the owned form of `x509-cert` sorts the parts of names, which
//! would rename users, and refuses serial numbers and object ids that Java takes.

use der::asn1::{AnyRef, BitStringRef, ObjectIdentifier, OctetStringRef};
use der::oid::AssociatedOid;
use der::{Decode, Encode, Reader, Sequence, SliceReader, Tag, TagMode, TagNumber, Tagged};
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};
use x509_cert::time::Time;

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
/// The alternative names that are text: their tags, and OpenSSL's words for them.
const DNS_NAME: (u32, &str) = (2, "DNS");
const TEXT_NAMES: [(u32, &str); 3] = [(6, "URI"), DNS_NAME, (1, "email")];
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
    /// The value of its subjectAltName.
    pub(super) alternative_names: Option<&'a [u8]>,
    /// Most authorities between this one and the end of a chain.
    pub(super) depth_max: Option<u64>,
    extensions: Option<AnyRef<'a>>,
}

/// An extension of a certificate.
#[derive(Sequence)]
pub(super) struct Extension<'a> {
    id: AnyRef<'a>,
    pub(super) is_critical: Option<bool>,
    value: &'a OctetStringRef,
}

impl Extension<'_> {
    pub(super) fn is(&self, id: ObjectIdentifier) -> bool {
        self.id.value() == id.as_bytes()
    }

    pub(super) fn name(&self) -> String {
        dotted(self.id.value()).unwrap_or_default()
    }
}

/// basicConstraints, with room for the depth of 2^31 - 1 that Java programs write.
#[derive(Sequence)]
struct Constraints {
    is_authority: Option<bool>,
    depth_max: Option<u64>,
}

#[derive(Sequence)]
struct Attribute<'a> {
    id: AnyRef<'a>,
    value: AnyRef<'a>,
}

impl<'a> Certificate<'a> {
    /// `None` if the bytes are no certificate.
    pub fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let mut own = Certificate::decode(der).ok()?;
        own.alternative_names = own.extension(SubjectAltName::OID);
        if let Some(Ok(constraints)) = own.extension(BasicConstraints::OID).map(Constraints::from_der) {
            (own.is_authority, own.depth_max) = (constraints.is_authority == Some(true), constraints.depth_max);
        }
        Some(own)
    }

    /// RFC 5280, 4.1.
    fn decode(der: &'a [u8]) -> der::Result<Certificate<'a>> {
        let inside = |whole: &'a [u8]| SliceReader::new(content(&mut SliceReader::new(whole)?)?);
        let mut outer = inside(der)?;
        let (signed, signature_algorithm, signature) = (outer.tlv_bytes()?, content(&mut outer)?, bits(&mut outer)?);
        let mut fields = inside(signed)?;
        let is_first_version = fields.context_specific::<u8>(TagNumber(0), TagMode::Explicit)?.is_none();
        let (_serial, algorithm, issuer) = (fields.tlv_bytes()?, content(&mut fields)?, content(&mut fields)?);
        let (mut dates, subject, key_info) = (inside(fields.tlv_bytes()?)?, content(&mut fields)?, fields.tlv_bytes()?);
        if algorithm != signature_algorithm || (is_first_version && !fields.is_finished()) {
            return Err(der::ErrorKind::Failed.into());
        }
        let rest: Vec<AnyRef<'a>> = all(fields.read_slice(fields.remaining_len())?)?;
        let extensions = rest.into_iter().find(|field| field.tag() == TagNumber(3).context_specific(true));
        let extensions = extensions.map(|field| AnyRef::from_der(field.value())).transpose()?;
        // One that cannot be read must not pass for one that is absent.
        extensions.map(AnyRef::decode_as::<Vec<Extension<'a>>>).transpose()?;
        let (mut key, mut seconds) = (inside(key_info)?, || dates.decode::<Time>().map(|time| time.to_unix_duration().as_secs() as i64));
        Ok(Certificate {
            is_first_version,
            is_authority: is_first_version && issuer == subject,
            issuer,
            subject,
            not_before: seconds()?,
            not_after: seconds()?,
            key_info,
            key_algorithm: content(&mut key)?,
            key: bits(&mut key)?,
            signed,
            signature_algorithm,
            signature,
            alternative_names: None,
            depth_max: None,
            extensions,
        })
    }

    pub(super) fn extensions(&self) -> Vec<Extension<'a>> {
        self.extensions.and_then(|all| all.decode_as().ok()).unwrap_or_default()
    }

    /// The value of an extension.
    pub(super) fn extension(&self, id: ObjectIdentifier) -> Option<&'a [u8]> {
        self.extensions().into_iter().find(|extension| extension.is(id)).map(|extension| extension.value.as_bytes())
    }

    /// Whose it is: its subject or, if that is empty, an alternative name such as `URI:spiffe://shop/app`.
    pub fn holder(&self) -> Option<String> {
        let alternative = || TEXT_NAMES.into_iter().find_map(|(tag, word)| Some(format!("{word}:{}", self.names(tag).next()?)));
        if self.subject.is_empty() { alternative() } else { self.subject_name() }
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
        self.names(DNS_NAME.0)
    }

    fn names(&self, tag: u32) -> impl Iterator<Item = &'a str> {
        let names = self.alternative_names.and_then(|names| Vec::<AnyRef<'a>>::from_der(names).ok()).unwrap_or_default();
        let names = names.into_iter().filter(move |name| name.tag() == TagNumber(tag).context_specific(false));
        names.filter_map(|name| std::str::from_utf8(name.value()).ok())
    }
}

/// The content of the next value, which is a sequence.
fn content<'a>(reader: &mut SliceReader<'a>) -> der::Result<&'a [u8]> {
    let value: AnyRef<'a> = reader.decode()?;
    value.tag().assert_eq(Tag::Sequence).map(|_| value.value())
}

/// The next value, which is a string of whole bytes.
fn bits<'a>(reader: &mut SliceReader<'a>) -> der::Result<&'a [u8]> {
    reader.decode::<BitStringRef<'a>>()?.as_bytes().ok_or_else(|| der::ErrorKind::Failed.into())
}

/// Values that follow each other, in their order.
fn all<'a, T: Decode<'a, Error = der::Error>>(values: &'a [u8]) -> der::Result<Vec<T>> {
    AnyRef::new(Tag::Sequence, values)?.decode_as()
}

/// The parts of a name, each with the ids and values of its attributes. Nothing is left out: a shorter name could be another's.
fn attributes<'a>(name: &'a [u8]) -> Option<Vec<Vec<(&'a [u8], AnyRef<'a>)>>> {
    let pair = |Attribute { id, value }: Attribute<'a>| (id.tag() == Tag::ObjectIdentifier).then_some((id.value(), value));
    let part = |set: AnyRef<'a>| all(set.value()).ok().filter(|_| set.tag() == Tag::Set)?.into_iter().map(pair).collect();
    all(name).ok()?.into_iter().map(part).collect()
}

fn attribute_text(id: &[u8], value: AnyRef<'_>) -> Option<String> {
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    let mut out = keyword.map(str::to_owned).or_else(|| dotted(id))? + "=";
    let Some(text) = text(value).filter(|_| keyword.is_some()) else {
        return Some(format!("{out}#{}", hex::encode(value.to_der().ok()?)));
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
fn text(value: AnyRef<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::TeletexString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.value().to_vec()).ok()
        }
        Tag::BmpString => match value.value().as_chunks() {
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

    const SEQUENCE: u8 = 0x30;
    const SET: u8 = 0x31;
    const BIT_STRING: u8 = 3;
    const OBJECT_ID: u8 = 6;
    const UTC_TIME: u8 = 23;

    fn value(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag, content.len() as u8], content].concat()
    }

    /// A certificate with this subject, each part with one attribute; its signature is none.
    fn certificate(subject: &[(&[u8], u8, &[u8])]) -> Vec<u8> {
        let long = |content: Vec<u8>| AnyRef::new(Tag::Sequence, &content).and_then(|any| any.to_der()).expect("encoded");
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
