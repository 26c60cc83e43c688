//! Structures that only have the flexible encoding (KIP-482), declared once for both directions with [`flexible!`](crate::flexible).
//!
//! For messages and coordinator records off the hot path: values own their strings and lists. Unknown tagged fields are skipped.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::decode::{DecodeError, DecodeErrorKind, Decoder};
use crate::encode::Sink;
use crate::primitive::{put_array, put_null_array, put_nullable_bytes, put_nullable_string, put_string, readable};
use crate::{ApiKey, ErrorCode, TopicId, tagged_field};

/// A value with a flexible encoding.
pub trait Flexible: Sized {
    /// Reads it from untrusted bytes.
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError>;

    /// Appends it.
    fn write(&self, out: &mut Vec<u8>, version: i16);

    /// Reads a whole message. As in Kafka, bytes behind it are ignored.
    fn decode(body: &Bytes, version: i16) -> Result<Self, DecodeError> {
        Self::read(&mut Decoder::new(body), version)
    }

    /// Its bytes.
    fn encoded(&self, version: i16) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out, version);
        out
    }
}

/// A structure. Where it may be null, one byte before it says whether it follows.
pub trait Structure: Flexible {}

/// The request of an API.
pub trait FlexibleRequest: Flexible {
    /// The API.
    const API: ApiKey;
    /// Its response.
    type Response: Flexible;
}

/// Declares structures with their encoding. A field is `name: Type`, then `= default` unless it is the type's, then `=> versions` unless
/// all have it. Tagged fields follow in a block of their own, in ascending order, and are written only if they differ from the default.
#[macro_export]
macro_rules! flexible {
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    (@has $version:ident) => { true };
    (@has $version:ident $versions:pat) => { matches!($version, $versions) };
    ($(
        $(#[$meta:meta])+
        $vis:vis struct $name:ident { $($(#[$doc:meta])* $field:ident: $ty:ty $(= $default:expr)? $(=> $versions:pat)?,)* }
        $(tagged { $($(#[$tag_doc:meta])* $tag:literal => $tagged:ident: $tag_ty:ty $(= $tag_default:expr)?,)* })?
    )*) => {$(
        $(#[$meta])+
        #[derive(Clone, PartialEq, Eq, Debug)]
        #[allow(missing_docs, reason = "the fields are those of Kafka's schema")]
        $vis struct $name {
            $($(#[$doc])* pub $field: $ty,)*
            $($($(#[$tag_doc])* pub $tagged: $tag_ty,)*)?
        }

        const _: () = {
            use $crate::message::flexible::{Flexible, Structure, write_tagged};

            impl Default for $name {
                fn default() -> Self {
                    $name {
                        $($field: $crate::flexible!(@default $($default)?),)*
                        $($($tagged: $crate::flexible!(@default $($tag_default)?),)*)?
                    }
                }
            }

            impl Structure for $name {}

            impl Flexible for $name {
                fn read(d: &mut $crate::Decoder<'_>, version: i16) -> Result<Self, $crate::DecodeError> {
                    let mut value = Self::default();
                    $(if $crate::flexible!(@has version $($versions)?) {
                        value.$field = Flexible::read(d, version)?;
                    })*
                    $crate::tagged_field::read(d, |_d, _tag, _| {
                        $($(if _tag == $tag {
                            value.$tagged = Flexible::read(_d, version)?;
                            return Ok(true);
                        })*)?
                        Ok(false)
                    })?;
                    Ok(value)
                }

                fn write(&self, out: &mut Vec<u8>, version: i16) {
                    $(if $crate::flexible!(@has version $($versions)?) {
                        Flexible::write(&self.$field, out, version);
                    })*
                    write_tagged(out, &[$($((self.$tagged != Self::default().$tagged).then(|| ($tag, self.$tagged.encoded(version))),)*)?]);
                }
            }
        };
    )*};
}

/// Writes a section with the tagged fields that are present.
pub fn write_tagged(out: &mut Vec<u8>, fields: &[Option<(u32, Vec<u8>)>]) {
    out.unsigned_varint(fields.iter().flatten().count() as u32);
    for (tag, content) in fields.iter().flatten() {
        tagged_field::write_field(out, *tag, |w| w.put(content));
    }
}

macro_rules! fixed {
    ($($ty:ty: $read:expr, $bytes:expr;)*) => {$(
        impl Flexible for $ty {
            fn read(d: &mut Decoder<'_>, _: i16) -> Result<Self, DecodeError> {
                let read: fn(&mut Decoder<'_>) -> Result<Self, DecodeError> = $read;
                read(d)
            }

            fn write(&self, out: &mut Vec<u8>, _: i16) {
                let bytes = $bytes;
                out.put(&bytes(*self));
            }
        }
    )*};
}

fixed! {
    i8: |d| d.i8(), i8::to_be_bytes;
    i16: |d| d.i16(), i16::to_be_bytes;
    u16: |d| d.u16(), u16::to_be_bytes;
    i32: |d| d.i32(), i32::to_be_bytes;
    i64: |d| d.i64(), i64::to_be_bytes;
    bool: |d| d.bool(), |value: bool| [u8::from(value)];
    TopicId: |d| d.uuid().map(TopicId), |id: TopicId| id.0;
    ErrorCode: |d| d.i16().map(ErrorCode::from_code), |error: ErrorCode| error.code().to_be_bytes();
}

fn required<T>(d: &mut Decoder<'_>, version: i16) -> Result<T, DecodeError>
where
    Option<T>: Flexible,
{
    Option::<T>::read(d, version)?.ok_or_else(|| d.error(DecodeErrorKind::UnexpectedNull))
}

impl Flexible for Option<String> {
    fn read(d: &mut Decoder<'_>, _: i16) -> Result<Self, DecodeError> {
        Ok(d.nullable_text(true)?.map(|text| readable(d.part(&text)).into_owned()))
    }

    fn write(&self, out: &mut Vec<u8>, _: i16) {
        put_nullable_string(out, self.as_deref(), true);
    }
}

impl Flexible for String {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        required(d, version)
    }

    fn write(&self, out: &mut Vec<u8>, _: i16) {
        put_string(out, self, true);
    }
}

impl Flexible for Bytes {
    fn read(d: &mut Decoder<'_>, _: i16) -> Result<Self, DecodeError> {
        let bytes = d.nullable_bytes(true)?.ok_or_else(|| d.error(DecodeErrorKind::UnexpectedNull))?;
        Ok(Bytes::copy_from_slice(d.part(&bytes)))
    }

    fn write(&self, out: &mut Vec<u8>, _: i16) {
        put_nullable_bytes(out, Some(self), true);
    }
}

impl<T: Flexible> Flexible for Option<Vec<T>> {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        // The list grows with the elements that are really there, not by their count.
        d.nullable_array(true, 1)?.map(|count| (0..count).map(|_| T::read(d, version)).collect()).transpose()
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        match self {
            Some(list) => list.write(out, version),
            None => put_null_array(out, true),
        }
    }
}

impl<T: Flexible> Flexible for Vec<T> {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        required(d, version)
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        put_array(out, self.len(), true);
        self.iter().for_each(|element| element.write(out, version));
    }
}

impl<T: Flexible + Ord> Flexible for BTreeSet<T> {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        Vec::<T>::read(d, version).map(BTreeSet::from_iter)
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        put_array(out, self.len(), true);
        self.iter().for_each(|element| element.write(out, version));
    }
}

/// A structure of two fields.
impl<A: Flexible, B: Flexible> Flexible for (A, B) {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        let pair = (A::read(d, version)?, B::read(d, version)?);
        tagged_field::skip(d).map(|()| pair)
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        self.0.write(out, version);
        self.1.write(out, version);
        tagged_field::write_none(out);
    }
}

/// An array of such structures.
impl<K: Flexible + Ord, V: Flexible> Flexible for BTreeMap<K, V> {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        (0..d.array(true, 3)?).map(|_| <(K, V)>::read(d, version)).collect()
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        put_array(out, self.len(), true);
        for (key, value) in self {
            key.write(out, version);
            value.write(out, version);
            tagged_field::write_none(out);
        }
    }
}

impl<T: Structure> Flexible for Option<T> {
    fn read(d: &mut Decoder<'_>, version: i16) -> Result<Self, DecodeError> {
        (d.i8()? >= 0).then(|| T::read(d, version)).transpose()
    }

    fn write(&self, out: &mut Vec<u8>, version: i16) {
        out.i8(if self.is_some() { 1 } else { -1 });
        if let Some(structure) = self {
            structure.write(out, version);
        }
    }
}
