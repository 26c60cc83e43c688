//! `ControllerClient`: sends requests to the controller, directly on the metadata shard and through the mesh from other shards.
//!
//! An answer arrives when the change is committed, applied and published to every shard. Callers: handlers, the coordinator, start-up.

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;

use super::{ControllerError, ControllerRequest, ControllerResponse};

/// Sends a request to the controller and returns its answer.
///
/// The metadata shard uses the controller itself; every other shard uses the mesh (`shard/remote.rs`).
pub trait ControllerTransport {
    /// Submits one request. If the future is dropped, the request may still take effect.
    fn submit(&self, request: ControllerRequest) -> LocalBoxFuture<'_, Result<ControllerResponse, ControllerError>>;
}

/// A shard's access to the controller; clones share it.
#[derive(Clone)]
pub struct ControllerClient {
    transport: Rc<dyn ControllerTransport>,
}

impl ControllerClient {
    /// Creates a client over a transport.
    pub fn new(transport: Rc<dyn ControllerTransport>) -> ControllerClient {
        ControllerClient { transport }
    }

    /// Submits a request and waits until its change is published to every shard.
    ///
    /// # Errors
    /// Every [`ControllerError`] maps to a code that clients retry.
    pub async fn submit(&self, request: ControllerRequest) -> Result<ControllerResponse, ControllerError> {
        self.transport.submit(request).await
    }
}

impl std::fmt::Debug for ControllerClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ControllerClient")
    }
}
