//! Decides whether a store belongs to this cluster, and not to another one or to the cluster that this one is a copy of. Pure.
//!
//! The store's *marker* names its owner by a random token. A running cluster draws a new token in every period, commits it, and then writes
//! it to the marker. A copy has the same metadata up to the moment of copying, so it lacks the tokens after that. A node that starts only
//! watches the marker for some periods. If the original runs, the copy has seen an unknown token by then.

use coreline_wire::ids::BrokerId;
use serde::{Deserialize, Serialize};

use crate::name::Id;

/// The name of the marker.
pub const MARKER: &str = "coreline-tier";
/// Its size. Spaces fill it up.
pub const MARKER_BYTES: usize = 256;
/// A node that starts watches the marker for so many periods before it renews the lease or removes an object.
pub const WATCHED_PERIODS: u32 = 4;
/// Tokens that are remembered, because a write of the marker may arrive late.
const TOKENS_MAX: usize = 16;

/// What the metadata know of the store. Part of the metadata log and its snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The store's id.
    pub store: Id,
    /// The node that writes the first marker. If all did, a directory that is not shared would look right on each.
    pub founder: BrokerId,
    /// The tokens, oldest first. With only one, the marker may not exist yet.
    pub tokens: Vec<Id>,
}

/// The content of the marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The store's id.
    pub store: Id,
    /// The owner's token.
    pub owner: Id,
    /// The owner's cluster id.
    pub cluster_id: String,
}

/// How a marker fits the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Neither knows of the other yet.
    Unclaimed,
    /// It is this cluster's.
    Owned {
        /// It has the newest token.
        is_current: bool,
    },
    /// The store must only be read; the sentence says why.
    Foreign(String),
}

impl Lease {
    /// The newest token.
    pub fn token(&self) -> Option<Id> {
        self.tokens.last().copied()
    }

    /// True once the marker is known to have been written.
    pub fn is_settled(&self) -> bool {
        self.tokens.len() > 1
    }

    /// The lease with a further token.
    pub fn renewed(&self, token: Id) -> Lease {
        let kept = &self.tokens[self.tokens.len().saturating_sub(TOKENS_MAX - 1)..];
        Lease { tokens: [kept, &[token]].concat(), ..self.clone() }
    }

    /// The marker that goes with it.
    pub fn marker(&self, cluster_id: &str) -> Marker {
        Marker { store: self.store, owner: self.token().unwrap_or_default(), cluster_id: cluster_id.to_owned() }
    }
}

impl Marker {
    /// Its bytes, which a person can read.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = format!("store={}\nowner={}\ncluster={}\n", self.store, self.owner, self.cluster_id).into_bytes();
        bytes.resize(MARKER_BYTES, b' ');
        bytes
    }

    /// `None` for anything else.
    pub fn decode(bytes: &[u8]) -> Option<Marker> {
        let text = std::str::from_utf8(bytes).ok()?;
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        Some(Marker {
            store: value("store")?.parse().ok()?,
            owner: value("owner")?.parse().ok()?,
            cluster_id: value("cluster")?.to_owned(),
        })
    }
}

/// Said of a marker with a token that the metadata lack. For a moment after each renewal, that is so on a node whose metadata lag.
pub const UNKNOWN_OWNER: &str = "has an owner that the metadata do not know: this cluster is a copy, or has lost metadata";

impl Standing {
    /// Compares.
    pub fn of(lease: Option<&Lease>, cluster_id: &str, marker: Option<&Marker>) -> Standing {
        match (lease, marker) {
            (None, None) => Standing::Unclaimed,
            (Some(lease), None) if !lease.is_settled() => Standing::Unclaimed,
            (Some(_), None) => Standing::Foreign(format!(
                "has no object {MARKER}: it is another remote storage location, not mounted, or not shared by all nodes"
            )),
            (_, Some(marker)) if marker.cluster_id != cluster_id => Standing::Foreign(format!("belongs to cluster {}", marker.cluster_id)),
            (Some(lease), Some(marker)) if lease.store != marker.store => {
                Standing::Foreign("is not the remote storage of the metadata".to_owned())
            }
            (Some(lease), Some(marker)) if lease.tokens.contains(&marker.owner) => {
                Standing::Owned { is_current: lease.token() == Some(marker.owner) }
            }
            _ => Standing::Foreign(UNKNOWN_OWNER.to_owned()),
        }
    }
}
