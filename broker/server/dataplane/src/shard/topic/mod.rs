//! Work on whole topics that needs all shards: the end of a deletion, the return of an id, forecasts of losses, and running imports.

pub mod deletion;
pub mod id_reuse;
pub mod import_runs;
pub mod losses;
