//! The request of ApiVersions, API key 18, version 5 alone: the client says whom it means to reach (KIP-1242). The response is as in v4.

use crate::flexible;

/// The version that is read and written here.
pub const VERSION: i16 = 5;

flexible! {
    /// An ApiVersions request.
    pub struct ApiVersionsRequest {
        software_name: String,
        software_version: String,
        /// The cluster that the client expects; `None` while it bootstraps.
        cluster_id: Option<String>,
        /// The node that it expects; -1 while it bootstraps.
        node_id: i32,
    }
}
