//! What the console and the HTTP API both do with a request: read its headers, and hold its body and that of its response in a `Lease`.

use std::time::Duration;

use bytes::Bytes;
use coreline_reports::embed::Room;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::http::request::Parts;

use crate::guard::Claims;
use crate::memory::Lease;

/// Why a body was not read.
pub(crate) enum Unread {
    TooLarge,
    NoMemory,
    Incomplete(hyper::Error),
}

/// Empty if it is missing. Other programs on this host may have set cookies that are not ASCII.
pub(crate) fn header<'a>(head: &'a Parts, name: &str) -> &'a str {
    head.headers.get(name).map_or("", |value| str::from_utf8(value.as_bytes()).unwrap_or("?"))
}

/// What a browser says about the page that has made the request.
pub(crate) fn claims(head: &Parts, is_post: bool) -> Claims<'_> {
    let [host, origin, fetch_site, fetch_dest] = ["host", "origin", "sec-fetch-site", "sec-fetch-dest"].map(|name| header(head, name));
    Claims { is_post, host, origin, fetch_site, fetch_dest }
}

/// Reads a whole body. The lease grows by `copies` times its size.
pub(crate) async fn read(body: &mut Incoming, bytes_max: usize, copies: usize, lease: &Lease) -> Result<Vec<u8>, Unread> {
    let mut bytes = Vec::new();
    loop {
        if body.size_hint().lower().saturating_add(bytes.len() as u64) > bytes_max as u64 {
            return Err(Unread::TooLarge);
        }
        if !lease.admit(bytes.len() * copies) {
            return Err(Unread::NoMemory);
        }
        let Some(frame) = body.frame().await else { return Ok(bytes) };
        bytes.extend_from_slice(&frame.map_err(Unread::Incomplete)?.into_data().unwrap_or_default());
    }
}

/// Discards the rest of a body, because most clients read no response while they still send. False if it has not ended in time.
pub(crate) async fn drain(body: &mut Incoming, within: Duration) -> bool {
    tokio::time::timeout(within, async { while let Some(Ok(_)) = body.frame().await {} }).await.is_ok()
}

/// A response counts as used memory until the client has taken it.
pub(crate) fn leased(body: Vec<u8>, lease: Option<Lease>) -> Bytes {
    Bytes::from_owner(Unsent { body, _lease: lease })
}

struct Unsent {
    body: Vec<u8>,
    _lease: Option<Lease>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
