//! How much of its previous assignment a member may keep, so that the loads of all can still end within one of each other.

/// Of 11 items for 4 members, each may keep 2, and the first 3 that ask one more.
pub(in crate::group) struct Quota {
    each: usize,
    spare: usize,
}

impl Quota {
    /// The quota for so many items on top of these loads, of which there must be at least one.
    pub(in crate::group) fn new(loads: &[usize], items: usize) -> Quota {
        let total = loads.iter().sum::<usize>() + items;
        let each = total / loads.len();
        Quota { each, spare: (total % loads.len()).saturating_sub(loads.iter().filter(|load| **load > each).count()) }
    }

    /// Takes one item for a member with this load, if it may have it.
    pub(in crate::group) fn take(&mut self, load: usize) -> bool {
        let takes_spare = load == self.each && self.spare > 0;
        self.spare -= usize::from(takes_spare);
        load < self.each || takes_spare
    }
}
