//! Copies a schema registry with its ids, for an import, a migration and a restore.
//!
//! | file | owns |
//! |---|---|
//! | `rest_source`, `topic_source` | reading another registry through its REST API, or from its `_schemas` topic |
//! | `plan` | what a copy changes in the target; pure |
//! | `copy` | carrying that out |

pub mod copy;
pub mod plan;
pub mod rest_source;
pub mod topic_source;

use coreline_client::schemas::SchemaError;
use coreline_reports::failure::Failure;

/// Why a cluster cannot take schemas.
pub const NO_REGISTRY: &str = "the cluster has no schema registry: --brokers must name a Coreline of this release or a later one";

/// The failure of a command whose request to the registry has failed.
pub fn failure(error: SchemaError) -> Failure {
    match error {
        SchemaError::Refused(refusal) => Failure::Failed(refusal.message),
        SchemaError::Client(error) => error.into(),
    }
}
