//! Serializes a shared text or list like the plain one, for `#[serde(with = ...)]`.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) fn serialize<T: Serialize + ?Sized, S: Serializer>(value: &Arc<T>, serializer: S) -> Result<S::Ok, S::Error> {
    T::serialize(value, serializer)
}

pub(crate) fn deserialize<'de, T: ?Sized, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<T>, D::Error>
where
    Box<T>: Deserialize<'de>,
    Arc<T>: Default,
{
    // Most lists of a partition are empty, and the default needs no allocation.
    Box::<T>::deserialize(deserializer).map(|value| if size_of_val(&*value) == 0 { Arc::default() } else { Arc::from(value) })
}
