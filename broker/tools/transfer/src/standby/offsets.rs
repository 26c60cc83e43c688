//! `GroupBook`: the offsets of all groups of a source. It reads again only the groups that `__consumer_offsets` has new records of.

use std::time::{Duration, Instant};

use coreline_client::metadata::Metadata;
use coreline_client::offsets::LATEST;
use coreline_client::{ClientError, Cluster, world};
use uuid::Uuid;

use crate::backup::group_offsets::{OFFSETS_TOPIC, Writers, Written, if_allowed, read_again, written_between};
use crate::groups::{self, Groups};
use crate::topics::{self, Offsets};

const QUEUES_TOPIC: &str = "__share_group_state";
/// All groups are read after this time, whatever the records say.
const REREAD_EVERY: Duration = Duration::from_secs(600);
/// Reading all groups is taken to cost as much as so many records, and one more for each offset.
const RECORDS_OF_A_READ: usize = 100;

/// See the module documentation.
#[derive(Default)]
pub(super) struct GroupBook {
    pub(super) groups: Groups,
    mark: Option<Mark>,
}

/// The state of the source that the groups show.
struct Mark {
    read_at: Instant,
    /// The id and the size of each topic. A group has a place in a partition that is added, without any record.
    topics: Vec<(Uuid, usize)>,
    /// The last stable offsets of the offsets topic, and the ends of that of the queues.
    stable: Offsets,
    queues: Offsets,
    /// The groups of the last round. Their coordinators may not have applied all records by then.
    recent: Written,
}

fn ends(source: &mut Cluster, metadata: &Metadata, topic: &str, is_stable: bool) -> Result<Offsets, ClientError> {
    topics::offsets(source, &topics::partitions(metadata.topic(topic).map_or(&[], std::slice::from_ref)), LATEST, is_stable)
}

impl GroupBook {
    /// Afterwards it has every commit from before the call. The last request reads the groups that have lately been active.
    pub(super) fn catch_up(&mut self, source: &mut Cluster, metadata: &Metadata) -> Result<(), ClientError> {
        let topics = Vec::from_iter(metadata.topics.iter().map(|topic| (topic.id, topic.partitions.len())));
        let (stable, queues) = (ends(source, metadata, OFFSETS_TOPIC, true)?, ends(source, metadata, QUEUES_TOPIC, false)?);
        // The offsets topic may be hidden from this user, or newer than the metadata.
        let fits =
            |old: &Mark| !stable.is_empty() && old.topics == topics && old.queues == queues && world::since(old.read_at) < REREAD_EVERY;
        if let Some(old) = self.mark.take().filter(fits)
            && let Some(recent) = self.changed(source, metadata, &old.stable)?
        {
            let mut due = old.recent;
            recent.iter().for_each(|(partition, names)| due.entry(partition.clone()).or_default().extend(names.iter().cloned()));
            self.read_again(source, &due)?;
            self.mark = Some(Mark { read_at: old.read_at, topics, stable, queues, recent });
            return Ok(());
        }
        self.groups = groups::read(source, |_| true)?;
        self.mark = Some(Mark { read_at: world::now(), topics, stable, queues, recent: Written::new() });
        Ok(())
    }

    /// `None` if reading all groups is cheaper, or the only way.
    fn changed(&self, source: &mut Cluster, metadata: &Metadata, since: &Offsets) -> Result<Option<Written>, ClientError> {
        let ends = ends(source, metadata, OFFSETS_TOPIC, false)?;
        let records: u64 = ends.iter().map(|(partition, end)| end.abs_diff(since.get(partition).copied().unwrap_or(0))).sum();
        let is_rewound = since.iter().any(|(partition, offset)| ends.get(partition) < Some(offset));
        if is_rewound || records as usize > RECORDS_OF_A_READ + self.groups.values().map(|group| group.offsets().count()).sum::<usize>() {
            return Ok(None);
        }
        if_allowed(written_between(source, since, &ends, Writers::All)).map(Option::flatten)
    }

    /// Takes one round trip.
    pub(super) fn read_again(&mut self, source: &mut Cluster, names: &Written) -> Result<(), ClientError> {
        read_again(source, &mut self.groups, names, &|_| true)
    }

    /// The groups that transactions have written to since it last caught up. `None` if that cannot be told.
    pub(super) fn of_transactions(&self, source: &mut Cluster, metadata: &Metadata) -> Result<Option<Written>, ClientError> {
        let Some(mark) = &self.mark else { return Ok(None) };
        let ends = ends(source, metadata, OFFSETS_TOPIC, false)?;
        written_between(source, &mark.stable, &ends, Writers::Transactions)
    }
}
