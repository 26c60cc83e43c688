//! `Choice`: the partitions selected by `--topic` and `--partition`.

use coreline_storage::data_dir::DataDir;
use coreline_storage::io::OfflineDisk;
use coreline_wire::ids::{TopicId, TopicPartition};
use futures_lite::future::block_on;

use crate::Found;

/// The selected partitions; by default all.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Choice {
    topic: Option<TopicId>,
    partition: Option<i32>,
}

impl Choice {
    /// Selects the existing topic of this name, or a deleted one that still has files. The error names valid choices.
    pub(crate) fn of(name: Option<&str>, partition: Option<i32>, dir: &DataDir, found: &Found) -> Result<Choice, String> {
        let Some(name) = name else { return Ok(Choice::default()) };
        let root = dir.root().display();
        let on_disk = block_on(dir.list_partitions(&OfflineDisk)).unwrap_or_default();
        let has_files =
            |topic: TopicId| on_disk.iter().any(|tp| tp.topic == topic && partition.is_none_or(|number| tp.partition == number));
        if let Some(topic) = found.image.topic_by_name(name) {
            let count = topic.partitions.len();
            let there = |number: i32| usize::try_from(number).is_ok_and(|number| number < count);
            if let Some(number) = partition.filter(|number| !there(*number) && !has_files(topic.id)) {
                return Err(format!("topic '{name}' in {root} has no partition {number}, only 0 to {}", count.saturating_sub(1)));
            }
            return Ok(Choice { topic: Some(topic.id), partition });
        }
        let mut known = found.names.iter().filter(|(_, known)| *known == name).map(|(id, _)| *id).peekable();
        if known.peek().is_none() {
            return Err(format!("topic '{name}' is not in the metadata of {root}; `coreline log dump {root}` lists the topics"));
        }
        match known.find(|id| has_files(*id)) {
            Some(id) => Ok(Choice { topic: Some(id), partition }),
            None => Err(format!("topic '{name}' was deleted and has no files left in {root}")),
        }
    }

    /// Whether all partitions are selected.
    pub(crate) fn is_everything(&self) -> bool {
        self.topic.is_none()
    }

    /// Whether a partition is selected.
    pub(crate) fn has(&self, tp: TopicPartition) -> bool {
        self.topic.is_none_or(|topic| tp.topic == topic) && self.partition.is_none_or(|partition| tp.partition == partition)
    }
}
