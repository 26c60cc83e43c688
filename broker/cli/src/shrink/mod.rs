//! `coreline topic shrink`: copies a topic into a hidden successor with fewer partitions, which then takes its name.
//!
//! | file | owns |
//! |---|---|
//! | `plan` | where records and group offsets go |
//! | `batches` | what becomes of each batch |
//! | `steps` | the order of the steps, and how they resume; the simulation runs them too |
//! | `checks` | what is refused before anything changes |
//! | `connected` | the steps' requests to a real cluster |
//! | `command` | arguments, retries and output |

mod batches;
mod checks;
pub(crate) mod command;
mod connected;
mod plan;
mod steps;

pub use plan::{GroupOffsets, Plan};
pub use steps::{Fault, Shrink, Site};

pub use crate::transfer::groups::Offset;
