//! The metadata of the cluster as an immutable image, and its publication to all shards.
//!
//! `record` has the records of the metadata log, `replay` applies them. `image` is the state, `delta` the changes between two images, and
//! `publish` sends both to the shards. `topic_name` validates names, and `shared_map` lets consecutive images share unchanged parts.
//! `partition` is the state of one partition, `node` what only the nodes of a cluster have, `schemas` the schema registry.
//!
//! Beside it stands what controller, coordinators and broker all need: the settings (`config`), who may do what (`access`), the shard of a
//! partition (`placement`), the claims of transactions (`claim`), fixed texts of the protocol, and the planted bugs.

pub mod access;
pub mod claim;
pub mod client_quota;
pub mod config;
pub mod cordon;
pub mod deleted;
pub mod delta;
mod digest;
pub mod disks;
pub mod feature;
pub mod image;
pub mod import;
pub mod life;
pub mod moved_shards;
pub mod node;
pub mod objective;
pub mod partition;
pub mod placed;
pub mod placement;
pub mod planted;
pub mod probation;
pub mod protocol_text;
pub mod publish;
pub mod racks;
pub mod record;
pub mod removed_topics;
pub mod replay;
pub mod restore;
pub mod schemas;
pub mod security;
pub mod security_users;
pub mod shared_map;
pub mod slack;
pub mod standby;
mod stored_arc;
pub mod tiers;
pub mod topic_name;

pub use delta::MetadataDelta;
pub use image::{BrokerImage, ConfigResource, ConfigResourceKind, Endpoint, ImagePosition, MetadataImage, PartitionImage, TopicImage};
pub use node::NodeFacts;
pub use publish::{Publication, Publisher};
