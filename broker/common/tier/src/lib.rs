//! Tiered storage (KIP-405) without a broker: what a store holds, and how it is read and written. Every call of a store blocks.
//!
//! | file | owns |
//! |---|---|
//! | `name` | the names of tiers, folders and packs; pure |
//! | `pack` | the bytes of a pack; pure |
//! | `catalog` | the list of earlier packs in each pack; pure |
//! | `entry` | what the metadata know of a partition's tier, and how that changes; pure |
//! | `lease` | which cluster owns a store; pure |
//! | `objects`, `directory`, `memory` | the stores: a bucket, a directory, and one for simulations |
//! | `library` | reads packs, checks them, and keeps their indexes |
//! | `search` | finds records by time, and the packs that retention keeps |
//! | `aborts` | the aborted transactions of one answer; pure |
//! | `chain`, `proof` | which packs the catalogs list, and what the store lacks of them |
//! | `mending` | writes a lost or damaged pack again |
//! | `description` | a topic's partitions and settings in the store |
//! | `newer` | packs that the metadata of a copy do not know |
//! | `report` | the questions to a node about its tiers, and the answers; pure |

pub mod aborts;
pub mod catalog;
pub mod chain;
pub mod description;
mod directory;
pub mod entry;
pub mod lease;
pub mod library;
pub mod memory;
pub mod mending;
pub mod name;
pub mod newer;
pub mod objects;
pub mod pack;
pub mod proof;
pub mod report;
pub mod search;
pub mod steps;
#[cfg(test)]
mod tests;

/// Why something cannot be had from a store. The text names no key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// The store does not answer, refuses, or is not the right one.
    #[error("{0}")]
    Outage(String),
    /// The store answers, and an object is missing or wrong.
    #[error("{object} {why}")]
    Damage {
        /// Its address.
        object: String,
        /// The rest of the sentence.
        why: String,
    },
}

/// Fails in an outage, and passes damage on to be looked at.
pub fn unless_outage<T>(outcome: Result<T, Flaw>) -> Result<Result<T, Flaw>, Flaw> {
    if let Err(outage @ Flaw::Outage(_)) = outcome { Err(outage) } else { Ok(outcome) }
}
