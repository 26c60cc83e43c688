//! Memory that one request leaves for the next, so that Produce and Fetch allocate nothing once a shard is warm.
//!
//! Each thread keeps its own spares, by type and without locks. If none is left a new one is allocated; beyond the limits they are freed.

mod buffer;
mod future;
mod list;

use std::any::{Any, TypeId};
use std::cell::RefCell;
use std::hash::{BuildHasherDefault, Hasher};

use hashbrown::HashMap;

pub use buffer::{buffer, keep_buffers_within};
pub use future::BoxedFuture;
pub(crate) use future::rarely;
pub use list::{HeapList, List};

use crate::limits::SPARES_MAX;

thread_local! {
    static STORES: RefCell<Stores> = const { RefCell::new(HashMap::with_hasher(BuildHasherDefault::new())) };
}

type Stores = HashMap<TypeId, Box<dyn Any>, BuildHasherDefault<AsItIs>>;

/// The id of a type is a hash already.
#[derive(Default)]
struct AsItIs(u64);

impl Hasher for AsItIs {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| hash.rotate_left(8) ^ u64::from(*byte));
    }

    #[inline]
    fn write_u64(&mut self, hash: u64) {
        self.0 ^= hash;
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

/// Uses this thread's store of a type; `None` while the thread ends.
fn with_store<S: Default + 'static, R>(using: impl FnOnce(&mut S) -> R) -> Option<R> {
    let using = |stores: &RefCell<Stores>| {
        let stores = &mut *stores.borrow_mut();
        let store = match stores.get_mut(&TypeId::of::<S>()) {
            Some(store) => store,
            None => add_store(stores, TypeId::of::<S>(), Box::new(S::default())),
        };
        store.downcast_mut().map(using)
    };
    STORES.try_with(using).ok().flatten()
}

#[cold]
fn add_store(stores: &mut Stores, id: TypeId, store: Box<dyn Any>) -> &mut Box<dyn Any> {
    stores.entry(id).or_insert(store)
}

/// The value of this type that was kept last.
pub fn take<T: 'static>() -> Option<T> {
    with_store(Vec::<T>::pop).flatten()
}

/// Keeps a value for [`take`]. It must hold nothing but its own memory.
pub fn keep<T: 'static>(value: T) {
    with_store(|kept: &mut Vec<T>| (kept.len() < SPARES_MAX).then(|| kept.push(value)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spares_are_kept_by_type_and_up_to_the_limit() {
        (0..SPARES_MAX + 10).for_each(keep);
        assert_eq!(take::<u8>(), None);
        assert_eq!(std::iter::from_fn(take::<usize>).count(), SPARES_MAX);
    }
}
