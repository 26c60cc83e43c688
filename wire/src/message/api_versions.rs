//! The request of ApiVersions, API key 18, version 5 alone: the client says whom it means to reach (KIP-1242). The response is as in v4.

use bytes::Bytes;

use super::only;
use super::topic::{skip_tags, write_no_tags};
use crate::api::ApiKey;
use crate::decode::{DecodeError, Decoder};
use crate::encode::Sink;
use crate::primitive::{WireString, put_nullable_string, put_string};

/// The version that is read and written here.
pub const VERSION: i16 = 5;

/// An ApiVersions request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ApiVersionsRequest {
    /// Name and version of the client's software.
    pub software: [WireString; 2],
    /// The cluster that the client expects; `None` while it bootstraps.
    pub cluster_id: Option<WireString>,
    /// The node that it expects; -1 while it bootstraps.
    pub node_id: i32,
}

impl ApiVersionsRequest {
    /// Decodes a request body, and ignores what follows it.
    pub fn decode(body: &Bytes, version: i16) -> Result<ApiVersionsRequest, DecodeError> {
        only(ApiKey::ApiVersions, version, VERSION)?;
        let mut d = Decoder::new(body);
        let software = [d.string(body, true)?, d.string(body, true)?];
        let (cluster_id, node_id) = (d.nullable_string(body, true)?, d.i32()?);
        skip_tags(&mut d, true)?;
        Ok(ApiVersionsRequest { software, cluster_id, node_id })
    }

    /// Writes the request body.
    pub fn write<W: Sink>(&self, w: &mut W) {
        self.software.iter().for_each(|text| put_string(w, text, true));
        put_nullable_string(w, self.cluster_id.as_deref(), true);
        w.i32(self.node_id);
        write_no_tags(w, true);
    }
}
