//! The neighbours that produce: batches that the broker has to compress, large zstd batches, and a client over its quota.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use coreline_wire::record::Compression;

use super::crew::Work;
use super::pipeline::Flood;
use super::requests::{Produce, Records, acknowledged};
use super::stage::Stage;
use crate::identity::client_id;

const REQUESTS_PER_S_MAX: u64 = 100;
const DRAIN: Duration = Duration::from_secs(30);
pub(super) const QUOTA_BYTES_PER_S: u32 = 1_000_000;

/// Nearly librdkafka's `batch.size` of 1,000,000 bytes.
pub(super) const FULL_BATCH: Records = Records { count: 990, value_bytes: 1_000, codec: Compression::None };
/// Compressed, it has about 800 kB, which is below the default `max.message.bytes`.
const ZSTD_BATCH: Records = Records { count: 6_000, value_bytes: 1_000, codec: Compression::Zstd };
/// A tenth of a second of the quota, so that the broker has to throttle often.
const QUOTA_BATCH: Records = Records { count: 100, value_bytes: 1_000, codec: Compression::None };

struct Producer<'a> {
    records: Records,
    topic_config: BTreeMap<String, String>,
    client_id: &'a str,
    /// Only throttled answers count as its work, and its backlog is not waited for.
    has_quota: bool,
}

pub(super) fn recompression(stage: &mut Stage<'_>) -> io::Result<()> {
    let topic_config = BTreeMap::from([("compression.type".to_owned(), "gzip".to_owned())]);
    Producer { records: FULL_BATCH, topic_config, client_id: client_id(), has_quota: false }.start(stage)
}

pub(super) fn zstd(stage: &mut Stage<'_>) -> io::Result<()> {
    Producer { records: ZSTD_BATCH, topic_config: BTreeMap::new(), client_id: client_id(), has_quota: false }.start(stage)
}

pub(super) fn over_quota(stage: &mut Stage<'_>) -> io::Result<()> {
    let client_id = stage.site.create_quota(QUOTA_BYTES_PER_S)?;
    Producer { records: QUOTA_BATCH, topic_config: BTreeMap::new(), client_id: &client_id, has_quota: true }.start(stage)
}

impl Producer<'_> {
    fn start(self, stage: &mut Stage<'_>) -> io::Result<()> {
        let Producer { records, topic_config, client_id, has_quota } = self;
        let (topology, partitions) = stage.create_topic(&topic_config)?;
        let produce = Produce::new(&topology, client_id)?;
        let batch = records.batch()?;
        let flood = Flood {
            requests: partitions.iter().map(|partition| produce.request(*partition, &batch)).collect(),
            in_flight_max: stage.plan.in_flight.into(),
            per_s_max: REQUESTS_PER_S_MAX,
            drain: if has_quota { Duration::ZERO } else { DRAIN },
        };
        let version = produce.version;
        let judge = move |answer: &[u8]| {
            let is_throttled = acknowledged(answer, version)? > 0;
            Ok(Work { count: u64::from(is_throttled || !has_quota), bytes: records.bytes() })
        };
        let node = stage.node.clone();
        stage.crew.spawn(move |tally| flood.run(&node, tally, judge))
    }
}
