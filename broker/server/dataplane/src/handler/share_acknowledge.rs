//! ShareAcknowledge (key 79, v1-2): a ShareFetch that fetches nothing, and can neither open a session nor change its partitions.
//!
//! - v2: renewal of locks (KIP-1222)

use std::rc::Rc;

use bytes::Bytes;
use coreline_wire::api::ApiKey;

use crate::request::{HandlerResult, RequestContext};
use crate::shard::Shard;

/// Applies acknowledgements, and responds when they are stored.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    super::share_fetch::serve(ApiKey::ShareAcknowledge, shard, ctx, body).await
}
