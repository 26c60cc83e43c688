//! `List`: the topics, partitions or parts of a request. A single element needs no memory; that of more returns to the thread that filled
//! the list, also from another shard.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use crate::limits::{SPARE_LIST_BYTES, SPARES_MAX};

/// See the module documentation.
#[derive(Debug)]
pub struct List<T: 'static>(Elements<T>);

#[derive(Debug)]
enum Elements<T: 'static> {
    Few(Option<T>),
    Many(HeapList<T>),
}

/// Elements on the heap; as an iterator it returns them in order.
#[derive(Debug)]
pub struct HeapList<T: 'static> {
    /// Contiguous: nothing is added after one was taken.
    elements: VecDeque<T>,
    /// `None` for a list that was made while its thread ended.
    home: Option<Arc<SyncSender<VecDeque<T>>>>,
}

/// The emptied lists of one thread.
struct Home<T> {
    /// Those that it emptied itself, each with its reference to `address`; the last one is still in the CPU's caches.
    own: Vec<(VecDeque<T>, Arc<SyncSender<VecDeque<T>>>)>,
    /// Those that other threads return. Nobody waits on the channel, so it takes no lock.
    returned: Receiver<VecDeque<T>>,
    address: Arc<SyncSender<VecDeque<T>>>,
}

impl<T> Default for Home<T> {
    #[inline]
    fn default() -> Self {
        let (address, returned) = sync_channel(SPARES_MAX);
        Home { own: Vec::new(), returned, address: Arc::new(address) }
    }
}

impl<T> HeapList<T> {
    /// A list of one element, in place of a box.
    pub fn of(first: T) -> HeapList<T> {
        let spare = super::with_store(|home: &mut Home<T>| {
            home.own.pop().unwrap_or_else(|| (home.returned.try_recv().unwrap_or_default(), Arc::clone(&home.address)))
        });
        let (elements, home) = spare.unzip();
        let mut elements = elements.unwrap_or_default();
        elements.reserve_exact(1);
        elements.push_back(first);
        HeapList { elements, home }
    }
}

impl<T> Iterator for HeapList<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.elements.pop_front()
    }
}

impl<T> Drop for HeapList<T> {
    fn drop(&mut self) {
        let Some(address) = self.home.take().filter(|_| self.elements.capacity() * size_of::<T>() <= SPARE_LIST_BYTES) else { return };
        self.elements.clear();
        // Through a vector, so that it begins at the start of its memory.
        let emptied = Vec::from(std::mem::take(&mut self.elements)).into();
        super::with_store(|home: &mut Home<T>| {
            if !Arc::ptr_eq(&address, &home.address) {
                // If the channel is full, the memory is freed.
                let _ = address.try_send(emptied);
            } else if home.own.len() < SPARES_MAX {
                home.own.push((emptied, address));
            }
        });
    }
}

impl<T> List<T> {
    /// A list of one element.
    pub fn of(element: T) -> List<T> {
        List(Elements::Few(Some(element)))
    }

    /// Adds an element at the end.
    #[inline]
    pub fn push(&mut self, element: T) {
        match &mut self.0 {
            Elements::Few(none @ None) => *none = Some(element),
            Elements::Few(Some(_)) => self.push_second(element),
            Elements::Many(many) => many.elements.push_back(element),
        }
    }

    #[inline(never)]
    fn push_second(&mut self, second: T) {
        let first = std::mem::take(self).into_iter().next().expect("it has one");
        let mut many = HeapList::of(first);
        many.elements.push_back(second);
        self.0 = Elements::Many(many);
    }
}

impl<T> Default for List<T> {
    #[inline]
    fn default() -> Self {
        List(Elements::Few(None))
    }
}

impl<T> Deref for List<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        match &self.0 {
            Elements::Few(one) => one.as_slice(),
            Elements::Many(many) => many.elements.as_slices().0,
        }
    }
}

impl<T> DerefMut for List<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [T] {
        match &mut self.0 {
            Elements::Few(one) => one.as_mut_slice(),
            Elements::Many(many) => many.elements.as_mut_slices().0,
        }
    }
}

impl<T> Extend<T> for List<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, elements: I) {
        elements.into_iter().for_each(|element| self.push(element));
    }
}

impl<T> FromIterator<T> for List<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        let mut list = List::default();
        list.extend(elements);
        list
    }
}

/// The elements of a list, in order.
pub struct IntoIter<T: 'static>(Elements<T>);

impl<T> IntoIterator for List<T> {
    type Item = T;
    type IntoIter = IntoIter<T>;

    #[inline]
    fn into_iter(self) -> IntoIter<T> {
        IntoIter(self.0)
    }
}

impl<T> Iterator for IntoIter<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        match &mut self.0 {
            Elements::Few(one) => one.take(),
            Elements::Many(many) => many.next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_its_order_in_memory_that_was_partly_emptied_before() {
        for len in [0, 1, 2, 8, 8, 7, 100, 128, 3, 100_000] {
            let list: List<u32> = (0..len).collect();
            assert!(list.iter().copied().eq(0..len));
            assert!(list.into_iter().take(5).eq(0..len.min(5)));
        }
    }

    #[test]
    fn memory_returns_from_another_thread() {
        let list: List<u64> = (0..100).collect();
        std::thread::spawn(move || drop(list)).join().unwrap();
        assert!(HeapList::of(1u64).elements.capacity() >= 100);
    }
}
