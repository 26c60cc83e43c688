//! Frames the requests of the load that are not written in place.

use std::io;

use bytes::BytesMut;
use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Encodable, HeaderVersion, StrBytes};

use crate::identity::client_id;

/// A whole request: size, header, body.
pub fn encode<R: Encodable + HeaderVersion>(key: i16, version: i16, correlation: i32, request: &R) -> io::Result<BytesMut> {
    let mut frame = BytesMut::from(&[0; 4][..]);
    let header = RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(StrBytes::from_static_str(client_id())));
    header.encode(&mut frame, R::header_version(version)).map_err(|e| io::Error::other(e.to_string()))?;
    request.encode(&mut frame, version).map_err(|e| io::Error::other(format!("request of API {key} v{version}: {e}")))?;
    let size = (frame.len() - 4) as i32;
    frame[..4].copy_from_slice(&size.to_be_bytes());
    Ok(frame)
}
