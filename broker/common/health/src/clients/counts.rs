//! `Counts`: the figures of a client, as numbers, as rates, or as the cells that a connection counts in.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

macro_rules! counts {
    ($($(#[$doc:meta])* $field:ident,)*) => {
        /// What is counted of a client.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, bound(deserialize = "T: Deserialize<'de> + Default"))]
        pub struct Counts<T = u64> {
            $($(#[$doc])* pub $field: T,)*
        }

        impl<T> Counts<T> {
            /// Changes each figure in the same way.
            pub fn map<U>(&self, change: impl Fn(&T) -> U) -> Counts<U> {
                Counts { $($field: change(&self.$field),)* }
            }

            fn zip(&self, other: &Counts<T>, join: impl Fn(&T, &T) -> T) -> Counts<T> {
                Counts { $($field: join(&self.$field, &other.$field),)* }
            }
        }
    };
}

counts! {
    /// Bytes of its requests.
    bytes_in,
    /// Bytes of its responses.
    bytes_out,
    /// Requests of any API.
    requests,
    /// Metadata requests.
    metadata_requests,
    /// Batches that it has sent for partitions that it may write to, also if they were then refused.
    batches,
    /// Their bytes.
    batch_bytes,
    /// Their records.
    records,
    /// Responses with an error. In those to Produce, Fetch and ShareFetch, each partition counts.
    errors,
    /// Time for which a quota has kept its connections from being read.
    throttle_ms,
    /// Connections that have ended.
    closed_connections,
}

impl Counts {
    /// In both directions.
    pub fn bytes(&self) -> u64 {
        self.bytes_in.saturating_add(self.bytes_out)
    }

    /// The rates, if they were counted in this time. A shorter time counts as 5 s, or a single request would be the heaviest client.
    pub fn per_second(&self, ms: u64) -> Counts<f64> {
        self.map(|count| *count as f64 * 1e3 / ms.max(5_000) as f64)
    }

    /// `None` without batches.
    pub fn records_per_batch(&self) -> Option<f64> {
        (self.batches > 0).then(|| self.records as f64 / self.batches as f64)
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        *self = self.zip(&other, |a, b| a.saturating_add(*b));
    }
}

impl AddAssign for Counts<f64> {
    fn add_assign(&mut self, other: Counts<f64>) {
        *self = self.zip(&other, |a, b| a + b);
    }
}
