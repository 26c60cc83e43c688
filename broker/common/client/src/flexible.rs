//! Lets a client that is written for `kafka-protocol` send the messages that only the wire crate has.

use coreline_wire::api;
use coreline_wire::message::flexible::{Flexible, FlexibleRequest};
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};

/// A request with a codec of the wire crate.
#[derive(Debug)]
pub struct Own<R>(pub R);

/// Its response.
#[derive(Debug)]
pub struct Answer<R: FlexibleRequest>(pub R::Response);

impl<R: FlexibleRequest> Request for Own<R> {
    const KEY: i16 = R::API.code();
    type Response = Answer<R>;
}

macro_rules! message {
    ($name:ident, header version $header:literal) => {
        impl<R: FlexibleRequest> Message for $name<R> {
            const VERSIONS: VersionRange = versions(R::API.code());
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl<R: FlexibleRequest> HeaderVersion for $name<R> {
            fn header_version(_: i16) -> i16 {
                $header
            }
        }

        impl<R: FlexibleRequest> Encodable for $name<R> {
            fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> anyhow::Result<()> {
                buf.put_slice(&self.0.encoded(version));
                Ok(())
            }

            fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                Ok(self.0.encoded(version).len())
            }
        }

        impl<R: FlexibleRequest> Decodable for $name<R> {
            fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> anyhow::Result<Self> {
                Ok($name(Flexible::decode(&buf.copy_to_bytes(buf.remaining()), version)?))
            }
        }
    };
}

message!(Own, header version 2);
message!(Answer, header version 1);

const fn versions(key: i16) -> VersionRange {
    let mut row = 0;
    while api::ALL[row].key.code() != key {
        row += 1;
    }
    VersionRange { min: api::ALL[row].min, max: api::ALL[row].max }
}
