//! `Fate`: why readers of committed records do not get a record. Nothing in a record tells, so it is fetched again as they would.

use std::collections::{BTreeMap, BTreeSet};

use coreline_reports::embed::{Cluster, Partition, Peek};

use crate::limits::FETCH_BYTES;
use crate::reply::Trouble;

/// Bounds what is unpacked between two wanted records.
const NEAR_OFFSETS: i64 = 1_000;

#[derive(Clone, Copy)]
pub(crate) enum Fate {
    Aborted,
    /// It is in an open transaction, or behind one.
    HeldBack,
}

impl Fate {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Fate::Aborted => "aborted",
            Fate::HeldBack => "held back",
        }
    }

    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Fate::Aborted => "Its transaction was aborted, so readers of committed records never get it.",
            Fate::HeldBack => {
                "An open transaction holds it back from readers of committed records. If it is part of that, it may be aborted."
            }
        }
    }
}

/// By offset, for those of the records at these offsets that are not committed.
pub(crate) fn uncommitted(client: &mut Cluster, partition: &Partition, mut left: BTreeSet<i64>) -> Result<BTreeMap<i64, Fate>, Trouble> {
    let mut fates = BTreeMap::new();
    while let (Some(&first), Some(&last)) = (left.first(), left.last()) {
        let peek = Peek { offsets: first..last + 1, bytes: FETCH_BYTES, committed: true };
        let peeked = client.peek(partition, &peek, &mut |record| {
            crate::pace::step();
            left.remove(&record.offset);
            left.range(record.offset..).next().is_some_and(|next| next - record.offset <= NEAR_OFFSETS)
        })?;
        let later = left.split_off(&peeked.next);
        let fate = match () {
            () if peeked.is_short => Some(Fate::HeldBack),
            // Deleted meanwhile.
            () if peeked.bytes == 0 => None,
            () => Some(Fate::Aborted),
        };
        fates.extend(std::mem::replace(&mut left, later).into_iter().filter_map(|offset| Some((offset, fate?))));
    }
    Ok(fates)
}
