//! `coreline tier claim|verify|restore`: tiered storage as its store has it.
//!
//! | file | owns |
//! |---|---|
//! | `claim` | taking a store over |
//! | `store` | reading a store, which no command changes |
//! | `verify` | comparing the store with what the cluster has committed |
//! | `inventory` | the topics and chains of packs that a store has by itself |
//! | `restore`, `copy` | the checks and the report of a restore; the copy of one partition |

mod claim;
mod copy;
mod inventory;
mod restore;
mod store;
mod verify;

pub use claim::{ClaimOptions, claim};
pub use restore::{PartitionRow, RestoreOptions, TopicRow, cancel_restore, list, restore};
pub use verify::{Damage, Findings, verify};
