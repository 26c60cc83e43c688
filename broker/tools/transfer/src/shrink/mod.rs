//! `coreline topic shrink`: copies a topic into a hidden successor with fewer partitions, which then takes its name.
//!
//! | file | owns |
//! |---|---|
//! | `plan` | where records and group offsets go |
//! | `batches` | what becomes of each batch |
//! | `keys` | the search for keys in two merged partitions |
//! | `note` | the form in which the plan is stored |
//! | `source` | reading the old topic |
//! | `steps` | the order of the steps, and how they resume; the simulation runs them too |
//! | `checks` | what is refused before anything changes |
//! | `connection` | the steps' requests to a real cluster |
//! | `command` | the order of checks and steps |
//! | `report` | the new offsets, for the operator |

mod batches;
mod checks;
mod command;
mod connection;
mod keys;
mod note;
mod plan;
mod report;
mod source;
mod steps;

pub use command::{Options, Reporter, run};
pub use plan::{GroupOffsets, Plan};
pub use report::{GroupRow, PartitionRow, Report};
pub use steps::{Fault, Shrink, Site};

pub use crate::groups::Offset;
pub use crate::groups::finished_jobs::Finished;
