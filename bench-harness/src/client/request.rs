//! Frames the requests of the load that are not written in place.

use std::io;

use bytes::BytesMut;
use kafka_protocol::protocol::Request;

use crate::identity::client_id;

/// A whole request: size, header, body.
pub(crate) fn encode<R: Request>(version: i16, correlation: i32, request: &R) -> io::Result<BytesMut> {
    coreline_client::encode(client_id(), version, correlation, request)
        .map_err(|why| io::Error::other(format!("request of API {} v{version}: {why}", R::KEY)))
}
