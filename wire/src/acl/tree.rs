//! A sorted set of rules whose clones share all nodes but those on the path to a change.
//!
//! It is searched by a predicate, so that a decision needs no key of its own and allocates nothing.

use std::cmp::Ordering;
use std::sync::Arc;

use super::Acl;

/// Most entries of a node. A fuller one is split; an empty one is removed.
const ENTRIES_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Tree(Arc<Vec<Entry>>);

#[derive(Clone, Debug)]
struct Entry {
    /// Of `last`. It decides most comparisons without two cache misses.
    head: u128,
    /// The rule, or the last one of `below`.
    last: Arc<Acl>,
    below: Option<Tree>,
}

/// The beginning of a rule's key. Unequal ones are in the order of their rules.
fn head_of(acl: &Acl) -> u128 {
    let key = [acl.resource as u8, acl.pattern as u8].into_iter().chain(acl.name.bytes());
    let mut head = [0; 16];
    head.iter_mut().zip(key).for_each(|(place, byte)| *place = byte);
    u128::from_be_bytes(head)
}

impl Tree {
    pub(super) fn contains(&self, acl: &Acl) -> bool {
        let (head, mut node) = (head_of(acl), self);
        while let Err(place) = node.search(head, acl) {
            let Some(Entry { below: Some(below), .. }) = node.0.get(place) else { return false };
            node = below;
        }
        true
    }

    /// The rules for which `compare` says equal, sorted.
    pub(super) fn range(&self, compare: impl Fn(&Acl) -> Ordering) -> impl Iterator<Item = &Acl> {
        let mut before = None;
        std::iter::from_fn(move || {
            let next = self.first(&|acl| before.map_or_else(|| compare(acl).is_lt(), |before| acl <= before));
            Some(*before.insert(next.filter(|acl| compare(acl).is_eq())?))
        })
    }

    /// All rules, sorted.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Acl> {
        let mut path = vec![self.0.iter()];
        std::iter::from_fn(move || {
            loop {
                match path.last_mut()?.next() {
                    Some(Entry { below: Some(below), .. }) => path.push(below.0.iter()),
                    Some(entry) => return Some(&*entry.last),
                    None => drop(path.pop()),
                }
            }
        })
    }

    /// Adds a rule; false if it is there already.
    pub(super) fn insert(&mut self, acl: &Acl) -> bool {
        let added = self.edit(head_of(acl), acl, true);
        if let Some(upper) = self.split() {
            self.0 = Arc::new(self.clone().into_entry().into_iter().chain([upper]).collect());
        }
        added
    }

    /// Removes a rule; false if it is not there.
    pub(super) fn remove(&mut self, acl: &Acl) -> bool {
        self.edit(head_of(acl), acl, false)
    }

    fn first(&self, is_before: &impl Fn(&Acl) -> bool) -> Option<&Acl> {
        let entry = self.0.get(self.0.partition_point(|entry| is_before(&entry.last)))?;
        entry.below.as_ref().map_or(Some(&entry.last), |below| below.first(is_before))
    }

    fn search(&self, head: u128, acl: &Acl) -> Result<usize, usize> {
        self.0.binary_search_by(|entry| entry.head.cmp(&head).then_with(|| Acl::cmp(&entry.last, acl)))
    }

    fn edit(&mut self, head: u128, acl: &Acl, wanted: bool) -> bool {
        let found = self.search(head, acl);
        let entries = Arc::make_mut(&mut self.0);
        let place = found.unwrap_or_else(|place| place).min(entries.len().saturating_sub(1));
        let Some(Entry { head: last_head, last, below: Some(below) }) = entries.get_mut(place) else {
            match (found, wanted) {
                (Err(place), true) => entries.insert(place, Entry { head, last: Arc::new(acl.clone()), below: None }),
                (Ok(place), false) => drop(entries.remove(place)),
                _ => return false,
            }
            return true;
        };
        let (changed, upper) = (below.edit(head, acl, wanted), below.split());
        match below.0.last() {
            Some(end) if Arc::ptr_eq(last, &end.last) => {}
            Some(end) => (*last_head, *last) = (end.head, Arc::clone(&end.last)),
            None => drop(entries.remove(place)),
        }
        if let Some(upper) = upper {
            entries.insert(place + 1, upper);
        }
        changed
    }

    fn split(&mut self) -> Option<Entry> {
        let upper = (self.0.len() > ENTRIES_MAX).then(|| Arc::make_mut(&mut self.0).split_off(ENTRIES_MAX / 2))?;
        Tree(Arc::new(upper)).into_entry()
    }

    fn into_entry(self) -> Option<Entry> {
        let end = self.0.last()?;
        Some(Entry { head: end.head, last: Arc::clone(&end.last), below: Some(self) })
    }
}

impl PartialEq for Tree {
    fn eq(&self, other: &Tree) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.iter().eq(other.iter())
    }
}

impl Eq for Tree {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::acl::{Operation, ResourceType};

    fn scattered(n: u64, names: u64) -> Acl {
        let mixed = n.wrapping_mul(n).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20;
        let (resource, stem) =
            ([ResourceType::Topic, ResourceType::Group][mixed as usize % 2], ["", "longer-than-a-head"][mixed as usize / 2 % 2]);
        Acl::allow(&format!("User:{}", mixed % 37), Operation::Read, resource, &format!("{stem}{}", mixed % names))
    }

    /// The entries of the nodes that no clone shares.
    fn copied(tree: &Tree) -> usize {
        let below = tree.0.iter().filter_map(|entry| entry.below.as_ref()).map(copied);
        if Arc::strong_count(&tree.0) > 1 { 0 } else { tree.0.len() + below.sum::<usize>() }
    }

    #[test]
    fn it_is_a_sorted_set_and_its_clones_stay_as_they_were() {
        let (mut tree, mut model, mut clones) = (Tree::default(), BTreeSet::new(), Vec::new());
        for n in 0..16_000 {
            let acl = scattered(n, 16);
            assert_eq!(tree.contains(&acl), model.contains(&acl), "step {n}");
            match n % 8_000 < 2_000 && n % 5 > 0 {
                true => assert_eq!(tree.insert(&acl), model.insert(acl.clone()), "step {n}"),
                false => assert_eq!(tree.remove(&acl), model.remove(&acl), "step {n}"),
            }
            if n % 100 == 0 {
                assert!(
                    tree.range(|known| (known.resource, &known.name).cmp(&(acl.resource, &acl.name)))
                        .eq(model.iter().filter(|known| known.name == acl.name)),
                    "step {n}"
                );
                clones.push((tree.clone(), model.clone()));
            }
        }
        assert!(clones.iter().all(|(tree, model)| tree.iter().eq(model)));
    }

    #[test]
    fn a_change_among_fifty_thousand_rules_copies_one_path() {
        let mut tree = Tree::default();
        (0..50_000).for_each(|n| _ = tree.insert(&scattered(n, u64::MAX)));
        for n in 50_000..50_100 {
            let _published = tree.clone();
            assert!(tree.insert(&scattered(n, u64::MAX)));
            assert!((1..=5 * ENTRIES_MAX).contains(&copied(&tree)), "{} entries", copied(&tree));
        }
    }
}
