//! Single requests over a blocking connection: Kafka frames, typed or as bytes, and the admin listener's HTTP.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use bytes::Bytes;
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use crate::PATIENCE;
use crate::client::text;
use crate::waiting::uninterrupted;

/// A connection that gives up after [`PATIENCE`].
pub fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_write_timeout(Some(PATIENCE)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Status and body of an admin request.
pub fn http(admin: SocketAddr, request_line: &str) -> (u16, String) {
    let mut stream = connect(admin);
    stream.write_all(format!("{request_line}\r\nHost: test\r\n\r\n").as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let status = text.split(' ').nth(1).and_then(|s| s.parse().ok()).unwrap_or_else(|| panic!("no status in {text:?}"));
    (status, text.split_once("\r\n\r\n").map_or(String::new(), |(_, body)| body.to_string()))
}

/// A request frame with size prefix and header: client id "test", no tagged fields.
pub fn frame(api_key: i16, version: i16, correlation_id: i32, body: &[u8]) -> Vec<u8> {
    let mut inner = Vec::new();
    inner.extend(api_key.to_be_bytes());
    inner.extend(version.to_be_bytes());
    inner.extend(correlation_id.to_be_bytes());
    inner.extend(4i16.to_be_bytes());
    inner.extend(b"test");
    inner.extend(body);
    let mut frame = (inner.len() as i32).to_be_bytes().to_vec();
    frame.extend(inner);
    frame
}

/// The next response frame, without its size prefix; `None` at the end of the stream.
pub fn read_frame(stream: &mut impl Read) -> Option<Vec<u8>> {
    let mut size = [0; 4];
    let mut have = 0;
    while have < 4 {
        match uninterrupted(|| stream.read(&mut size[have..])) {
            Ok(0) => {
                assert_eq!(have, 0, "the stream ends inside a size");
                return None;
            }
            Ok(n) => have += n,
            Err(e) if e.kind() == std::io::ErrorKind::ConnectionReset && have == 0 => return None,
            Err(e) => panic!("reading a response: {e}"),
        }
    }
    let mut frame = vec![0; i32::from_be_bytes(size) as usize];
    stream.read_exact(&mut frame).unwrap();
    Some(frame)
}

/// Correlation id of a response frame.
pub fn correlation_id(frame: &[u8]) -> i32 {
    i32::from_be_bytes(frame[..4].try_into().unwrap())
}

/// The frame of a typed request, with its size.
pub fn framed<R: Request>(client_id: &str, correlation_id: i32, version: i16, request: &R) -> Vec<u8> {
    let mut frame = vec![0; 4];
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
    let header = header.with_correlation_id(correlation_id).with_client_id(Some(text(client_id)));
    header.encode(&mut frame, R::header_version(version)).unwrap();
    request.encode(&mut frame, version).unwrap();
    let size = frame.len() as u32 - 4;
    frame[..4].copy_from_slice(&size.to_be_bytes());
    frame
}

/// The response in a frame without its size.
pub fn decoded<R: Request>(mut frame: Bytes, version: i16) -> R::Response {
    ResponseHeader::decode(&mut frame, R::Response::header_version(version)).unwrap();
    R::Response::decode(&mut frame, version).unwrap()
}

/// Sends a request with the client id "test".
pub fn send<R: Request>(stream: &mut TcpStream, version: i16, request: &R) {
    stream.write_all(&framed("test", 1, version, request)).unwrap();
}

/// Reads the next response, which must come.
pub fn receive<R: Request>(stream: &mut TcpStream, version: i16) -> R::Response {
    decoded::<R>(read_frame(stream).expect("an answer").into(), version)
}

/// Sends a request and reads its response.
pub fn ask<R: Request>(stream: &mut TcpStream, version: i16, request: &R) -> R::Response {
    ask_as(stream, "test", version, request)
}

/// The same with another client id.
pub fn ask_as<R: Request>(stream: &mut TcpStream, client_id: &str, version: i16, request: &R) -> R::Response {
    stream.write_all(&framed(client_id, 1, version, request)).unwrap();
    receive::<R>(stream, version)
}

/// Like [`ask`]; `None` if the broker closes the connection instead.
pub fn try_ask<R: Request>(stream: &mut TcpStream, version: i16, request: &R) -> Option<R::Response> {
    let _ = stream.write_all(&framed("test", 1, version, request));
    Some(decoded::<R>(read_frame(stream)?.into(), version))
}

/// Sends the body of a request without tagged fields, and returns the body of its response.
pub fn ask_bytes(stream: &mut TcpStream, api_key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    stream.write_all(&frame(api_key, version, 1, body)).unwrap();
    read_frame(stream).unwrap().split_off(4)
}

/// A string of such a body.
pub fn string(text: &str) -> Vec<u8> {
    [&(text.len() as i16).to_be_bytes()[..], text.as_bytes()].concat()
}
