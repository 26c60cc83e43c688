//! Released public items that the broker itself no longer calls.

use crate::disks::start::OpenDisks;
use crate::io::Disk;

impl<D: Disk> OpenDisks<D> {
    /// Does nothing: the route of a record depends on no measurement.
    #[deprecated(note = "it need not be called")]
    pub async fn time_placing(&self) {}
}
