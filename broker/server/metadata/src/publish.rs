//! Publication: every shard receives a new image and its delta before the request that caused the change is answered.
//!
//! The order is committed, applied, published (every shard acknowledged), answered, so that a client reads its own writes on any
//! connection. `shard/remote.rs` implements the trait over the mesh; the controller's driver makes one publication at a time.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;

use super::{MetadataDelta, MetadataImage};

/// An image with the changes since the previous publication.
#[derive(Clone, Debug)]
pub struct Publication {
    /// The image to use from now on.
    pub image: Arc<MetadataImage>,
    /// The changes since the previously published image.
    pub delta: Arc<MetadataDelta>,
}

/// Sends publications to all shards of the process.
pub trait Publisher {
    /// Resolves when every shard uses the image and has created, changed or deleted its partitions.
    ///
    /// It cannot fail: if a shard cannot apply the image, the process ends. Called with one publication at a time, in order.
    fn publish(&self, publication: Publication) -> LocalBoxFuture<'_, ()>;
}
