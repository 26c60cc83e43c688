//! Frames the requests of the load that are not written in place, and reads their responses.

use std::io;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};

use crate::identity::client_id;

/// A whole request: size, header, body.
pub(crate) fn encode<R: Request>(version: i16, correlation: i32, request: &R) -> io::Result<BytesMut> {
    coreline_client::encode(client_id(), version, correlation, request)
        .map_err(|why| io::Error::other(format!("request of API {} v{version}: {why}", R::KEY)))
}

/// The body of a response that begins with its header.
pub(crate) fn decode<R: Decodable + HeaderVersion>(mut frame: Bytes, version: i16) -> io::Result<R> {
    ResponseHeader::decode(&mut frame, R::header_version(version)).map_err(malformed)?;
    R::decode(&mut frame, version).map_err(malformed)
}

/// The error for bytes that break the protocol.
pub(crate) fn malformed(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// The kind under which a run counts the error that has ended a connection.
pub(crate) fn kind_of(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::InvalidData { "malformed" } else { "disconnect" }
}
