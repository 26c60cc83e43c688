//! The response of DeleteGroups, API key 42, version 3 alone: each result may have a message. The request is as in v2.

use bytes::{Bytes, BytesMut};

use super::read_array;
use super::topic::{skip_tags, write_no_tags};
use crate::decode::{DecodeError, Decoder};
use crate::encode::Sink;
use crate::primitive::{WireString, put_array, put_nullable_string, put_string};

/// The version that is read and written here.
pub const VERSION: i16 = 3;

/// What became of one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deletion {
    /// The group.
    pub group_id: WireString,
    /// 0 if it is deleted.
    pub error_code: i16,
    /// What the code does not say.
    pub error_message: Option<WireString>,
}

/// A response body without a throttle time.
pub fn encode(results: impl ExactSizeIterator<Item = Deletion>) -> BytesMut {
    let mut w = BytesMut::new();
    w.i32(0);
    put_array(&mut w, results.len(), true);
    for result in results {
        put_string(&mut w, &result.group_id, true);
        w.i16(result.error_code);
        put_nullable_string(&mut w, result.error_message.as_deref(), true);
        write_no_tags(&mut w, true);
    }
    write_no_tags(&mut w, true);
    w
}

/// The results in a response body.
pub fn decode(body: &Bytes) -> Result<Vec<Deletion>, DecodeError> {
    let mut d = Decoder::new(body);
    d.i32()?;
    read_array(&mut d, true, false, 1 + 2 + 1 + 1, |d| {
        let result = Deletion { group_id: d.string(body, true)?, error_code: d.i16()?, error_message: d.nullable_string(body, true)? };
        skip_tags(d, true).map(|()| result)
    })
}
