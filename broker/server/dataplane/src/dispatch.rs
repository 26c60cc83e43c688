//! Starts the requests that carry records, adds response headers, and rejects unsupported APIs and versions.
//!
//! `coreline_broker::dispatch` has the table of the other handlers.

use std::rc::Rc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use coreline_wire::api::{self, ApiKey};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::header;

use crate::error::HandlerError;
use crate::handler;
use crate::limits;
use crate::request::Outgoing;
use crate::request::order::RequestKind;
use crate::request::{Begun, Chunk, RequestContext, Response};
use crate::runtime::task_queue::Queue;
use crate::shard::Shard;
use crate::spare::{self, BoxedFuture, List};
use crate::stage::Stage;

/// How to process a request, decided from its header.
#[derive(Debug)]
pub enum Route {
    /// Call the handler.
    Serve(ApiKey),
    /// Send this response.
    Answer(Outgoing),
    /// Close the connection for this reason.
    Close(String),
}

/// Starts any other request than Produce and Fetch.
pub(crate) fn begin_other(shard: &Rc<Shard>, api: ApiKey, ctx: RequestContext, body: Bytes) -> Begun {
    macro_rules! pending {
        ($module:ident) => {{
            let shard = Rc::clone(shard);
            Begun::Pending(BoxedFuture::made_by(move || async move { handler::$module::handle(&shard, &ctx, body).await }))
        }};
    }
    match api {
        ApiKey::ShareFetch => pending!(share_fetch),
        ApiKey::ShareAcknowledge => pending!(share_acknowledge),
        _ => (shard.other_requests)(shard, api, ctx, body),
    }
}

/// The queue that a request runs on after its first wait.
pub fn queue(api: ApiKey) -> Queue {
    match api {
        ApiKey::Produce => Queue::Produce,
        ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::ShareAcknowledge => Queue::Fetch,
        _ => Queue::Net,
    }
}

/// How a request is ordered with others of its connection; `None` for an unsupported API.
pub(crate) fn request_kind(api: Option<ApiKey>) -> RequestKind {
    match api {
        Some(ApiKey::Produce) => RequestKind::Append,
        // A long poll, a rebalance.
        Some(ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::ShareFetch) => RequestKind::LongPoll,
        _ => RequestKind::Other,
    }
}

/// Whether a response may be so long that it has to wait while unread ones take all their memory. Metadata decides that itself.
pub(crate) fn may_answer_at_length(api: ApiKey, request_bytes: usize) -> bool {
    let name = api.spec().name;
    match api {
        ApiKey::Produce => false,
        // A response has a row for each row of its request.
        _ if request_bytes > limits::CONNECTION_ALLOWANCE_BYTES => true,
        ApiKey::OffsetFetch | ApiKey::ShareFetch => true,
        ApiKey::ListOffsets => false,
        _ => name.contains("Describe") || name.starts_with("List"),
    }
}

/// Decides from key and version.
#[inline]
pub fn route(ctx: &RequestContext) -> Route {
    match api::find(ctx.api_key) {
        None => Route::Close(format!("unsupported API key {}", ctx.api_key)),
        Some(spec) if spec.serves(ctx.api_version) => Route::Serve(spec.key),
        // KIP-511: a client with a newer version gets the supported versions in a v0 response.
        Some(spec) if spec.key == ApiKey::ApiVersions => Route::Answer(api_versions_not_supported(ctx.correlation_id)),
        Some(spec) => Route::Close(format!("unsupported version {}, only {} to {} are supported", ctx.api_version, spec.min, spec.max)),
    }
}

/// Describes a request for log lines.
pub fn describe(ctx: &RequestContext) -> String {
    match api::find(ctx.api_key) {
        Some(spec) => format!("{} v{}", spec.name, ctx.api_version),
        None => format!("API {} v{}", ctx.api_key, ctx.api_version),
    }
}

/// Adds size prefix and header to a response body.
pub fn outgoing(ctx: &RequestContext, response: Response) -> Result<Outgoing, HandlerError> {
    let api = ApiKey::from_code(ctx.api_key).ok_or_else(|| HandlerError::close("response to an unsupported API"))?;
    match api {
        // Their handlers mark their waits.
        ApiKey::Produce | ApiKey::Fetch => {}
        ApiKey::InitProducerId | ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::TxnOffsetCommit | ApiKey::EndTxn => {
            ctx.mark(Stage::CoordinatorWait);
        }
        ApiKey::JoinGroup | ApiKey::SyncGroup => ctx.mark(Stage::Park),
        _ => ctx.mark(Stage::Send),
    }
    let request = Some((api, ctx.stamps()));
    let body_bytes = response.len();
    let body = match response {
        Response::None => return Ok(Outgoing { request, ..Outgoing::default() }),
        Response::Frame(body) => List::of(Chunk::Bytes(body.freeze())),
        Response::Chunks(chunks) => chunks,
    };
    let header_bytes = header::response_header_len(api, ctx.api_version);
    let size = i32::try_from(header_bytes + body_bytes)
        .map_err(|_| HandlerError::close(format!("a response of {body_bytes} bytes exceeds the frame size limit")))?;
    let mut head = spare::buffer(4 + header_bytes);
    head.put_i32(size);
    header::encode_response_header(&mut head, api, ctx.api_version, ctx.correlation_id);
    debug_assert_eq!(head.remaining(), 4 + header_bytes);
    Ok(Outgoing { head: head.freeze(), chunks: body, bytes: 4 + header_bytes + body_bytes, request })
}

/// An ApiVersions v0 response with error 35 and a single entry: the supported versions of ApiVersions.
fn api_versions_not_supported(correlation_id: i32) -> Outgoing {
    let spec = ApiKey::ApiVersions.spec();
    let mut frame = BytesMut::with_capacity(20);
    frame.put_i32(16);
    frame.put_i32(correlation_id);
    frame.put_i16(ErrorCode::UnsupportedVersion.code());
    frame.put_i32(1);
    frame.put_i16(spec.key.code());
    frame.put_i16(spec.advertised_min);
    frame.put_i16(spec.max);
    Outgoing { bytes: frame.len(), head: frame.freeze(), ..Outgoing::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::{ApiVersionsResponse, ResponseHeader};
    use kafka_protocol::protocol::Decodable;

    fn bytes(outgoing: &Outgoing) -> Bytes {
        let mut all = outgoing.head.to_vec();
        all.extend(outgoing.chunks.iter().flat_map(|chunk| chunk.memory().unwrap()));
        assert_eq!(all.len(), outgoing.bytes);
        all.into()
    }

    #[test]
    fn an_unknown_version_of_api_versions_is_answered_in_version_0() {
        for version in [-1, 6, 99, i16::MAX] {
            let Route::Answer(outgoing) = route(&RequestContext::for_test(18, version)) else { panic!("version {version}") };
            let mut frame = bytes(&outgoing);
            assert_eq!(frame.get_i32() as usize, frame.remaining());
            assert_eq!(ResponseHeader::decode(&mut frame, 0).unwrap().correlation_id, 1);
            let body = ApiVersionsResponse::decode(&mut frame, 0).unwrap();
            assert!(frame.is_empty());
            assert_eq!(body.error_code, 35);
            assert_eq!(body.api_keys.len(), 1);
            let entry = &body.api_keys[0];
            assert_eq!((entry.api_key, entry.min_version, entry.max_version), (18, 0, 5));
        }
    }

    #[test]
    fn whatever_reads_state_waits_for_earlier_requests() {
        let by_kind = |kind: RequestKind| {
            api::ALL.iter().map(|spec| spec.key).filter(|key| super::request_kind(Some(*key)) == kind).collect::<Vec<_>>()
        };
        assert_eq!(by_kind(RequestKind::Append), [ApiKey::Produce]);
        assert_eq!(by_kind(RequestKind::LongPoll), [ApiKey::Fetch, ApiKey::JoinGroup, ApiKey::SyncGroup, ApiKey::ShareFetch]);
        assert_eq!(request_kind(None), RequestKind::Other);
    }

    #[test]
    fn other_unknown_keys_and_versions_close() {
        for (key, version) in [(-1, 0), (9999, 0), (4, 1), (0, 2), (0, 99), (1, 3), (3, 14)] {
            assert!(matches!(route(&RequestContext::for_test(key, version)), Route::Close(_)), "{key} v{version}");
        }
        for spec in api::ALL {
            for version in spec.min..=spec.max {
                assert!(matches!(route(&RequestContext::for_test(spec.key.code(), version)), Route::Serve(key) if key == spec.key));
            }
        }
    }

    #[test]
    fn the_size_prefix_and_the_header_come_first() {
        let body = || Response::Frame(BytesMut::from(&b"body"[..]));
        // ApiVersions: header v0 at any version. Metadata v9: flexible, one byte of tags.
        for (key, version, header) in [(18, 4, 4), (3, 9, 5), (3, 8, 4)] {
            let frame = bytes(&outgoing(&RequestContext::for_test(key, version), body()).unwrap());
            assert_eq!(frame.len(), 4 + header + 4);
            assert_eq!(&frame[..8], [&((header + 4) as i32).to_be_bytes()[..], &1i32.to_be_bytes()[..]].concat());
            assert_eq!(&frame[4 + header..], b"body");
        }
        assert_eq!(outgoing(&RequestContext::for_test(0, 9), Response::None).unwrap().bytes, 0);
    }
}
