//! Confluent's framing: how a record names its schema.
//!
//! | place | bytes |
//! |---|---|
//! | before the payload | 0, then the id in 4 bytes, big-endian |
//! | in a header | 1, then the GUID in 16 bytes |
//!
//! Deserializers accept either form in either place. For Protobuf the message indexes follow the id, wherever that is: their number and
//! each index as zigzag varints, or a single 0 for the file's first message.

use crate::job::{Format, Message, Payload};

/// The header that names the schema of a record's key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that names the schema of a record's value.
pub const VALUE_HEADER: &str = "__value_schema_id";

/// The name of a schema in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The registry's number.
    Id(i32),
    /// The GUID, in the order in which it is printed.
    Guid([u8; 16]),
}

/// A key or value whose schema is named, but whose format is not known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Framed<'a> {
    /// Its schema.
    pub id: SchemaId,
    after_id: &'a [u8],
    /// The whole key or value, if the id is in a header.
    apart: Option<&'a [u8]>,
}

/// Finds the schema's name: in `header`, the value of the record's last [`KEY_HEADER`] or [`VALUE_HEADER`], or else at the start of `data`.
#[inline]
pub fn split<'a>(data: &'a [u8], header: Option<&'a [u8]>) -> Result<Framed<'a>, &'static str> {
    let named = match header.unwrap_or(data) {
        [0, rest @ ..] => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest)),
        [1, rest @ ..] => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest)),
        _ => None,
    };
    match (named, header) {
        (Some((id, after_id)), _) => Ok(Framed { id, after_id, apart: header.map(|_| data) }),
        (None, Some(_)) => Err("its schema id header holds neither an id nor a GUID"),
        (None, None) => Err("it does not begin with a schema id"),
    }
}

impl Framed<'_> {
    /// The payload, once the format of the schema is known.
    pub fn payload(&self, format: Format) -> Result<Payload, &'static str> {
        let mut rest = self.after_id;
        let message = match format {
            Format::Protobuf if self.apart.is_some() && rest.is_empty() => Message::First,
            Format::Protobuf => Message::Indexes(read_indexes(&mut rest).ok_or("its Protobuf message indexes are invalid")?),
            Format::Avro | Format::Json => Message::First,
        };
        Ok(Payload { message, bytes: self.apart.unwrap_or(rest).to_vec() })
    }
}

/// The bytes with which a key or value names this id.
pub fn prefix(id: i32) -> [u8; 5] {
    let mut prefix = [0; 5];
    prefix[1..].copy_from_slice(&id.to_be_bytes());
    prefix
}

/// A key or value as a stock serializer writes it, from the id of its schema and what [`crate::Parsers::encode`] returned.
pub fn join(id: i32, payload: &Payload) -> Vec<u8> {
    let mut data = Vec::with_capacity(payload.bytes.len() + 8);
    data.extend(prefix(id));
    match &payload.message {
        Message::Indexes(indexes) if indexes == &[0] => data.push(0),
        Message::Indexes(indexes) => {
            write_zigzag(&mut data, indexes.len() as i64);
            indexes.iter().for_each(|index| write_zigzag(&mut data, i64::from(*index)));
        }
        Message::First | Message::Name(_) => {}
    }
    data.extend(&payload.bytes);
    data
}

fn read_indexes(rest: &mut &[u8]) -> Option<Vec<u32>> {
    match read_zigzag(rest)? {
        0 => Some(vec![0]),
        count @ 1..=NESTING_MAX => (0..count).map(|_| u32::try_from(read_zigzag(rest)?).ok()).collect(),
        _ => None,
    }
}

/// Takes a zigzag varint, which is also Avro's `long`.
pub(crate) fn read_zigzag(rest: &mut &[u8]) -> Option<i64> {
    let mut raw = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first()?;
        raw |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            // The tenth byte has room for one bit.
            return (shift < 63 || byte < 2).then_some((raw >> 1) as i64 ^ -((raw & 1) as i64));
        }
    }
    None
}

pub(crate) fn write_zigzag(out: &mut Vec<u8>, number: i64) {
    let mut raw = ((number << 1) ^ (number >> 63)) as u64;
    while raw >= 0x80 {
        out.push(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
}

/// No compiler of Protobuf nests messages more deeply.
const NESTING_MAX: i64 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_follow_the_id_in_the_prefix() {
        for (indexes, bytes) in [(vec![0], &[0u8][..]), (vec![1], &[2, 2]), (vec![0, 64], &[4, 0, 0x80, 1])] {
            let payload = Payload { message: Message::Indexes(indexes), bytes: vec![8, 1] };
            let data = join(258, &payload);
            assert_eq!(data, [&[0, 0, 0, 1, 2], bytes, &[8, 1]].concat());
            let framed = split(&data, None).unwrap();
            assert_eq!((framed.id, framed.payload(Format::Protobuf)), (SchemaId::Id(258), Ok(payload)));
        }
    }

    #[test]
    fn a_header_wins_over_what_looks_like_a_prefix() {
        let header = [&[1u8][..], &[7; 16], &[2, 4]].concat();
        let framed = split(&[0, 0, 0, 0, 1], Some(&header)).unwrap();
        assert_eq!(framed.id, SchemaId::Guid([7; 16]));
        assert_eq!(framed.payload(Format::Protobuf), Ok(Payload { message: Message::Indexes(vec![2]), bytes: vec![0, 0, 0, 0, 1] }));
    }

    #[test]
    fn broken_frames_are_refused() {
        for data in [&[][..], &[0, 0, 0, 1], &[1, 2, 3, 4, 5], b"{\"a\":1}"] {
            assert!(split(data, None).is_err(), "{data:?}");
        }
        assert!(split(&[0, 0, 0, 0, 1], Some(b"7")).is_err());
        for indexes in [&[][..], &[1], &[4, 0], &[2, 1], &[0xfe, 0xff, 0xff, 0xff, 0x0f]] {
            let data = [&[0, 0, 0, 0, 1], indexes].concat();
            assert!(split(&data, None).unwrap().payload(Format::Protobuf).is_err(), "{indexes:?}");
        }
    }
}
