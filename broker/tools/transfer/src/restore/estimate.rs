//! `Estimate`: the disk space that a restore needs, and the topics whose retention would delete restored records at once.

use std::ops::Range;

use coreline_reports::failure::Failure;
use coreline_reports::now_ms;
use coreline_wire::message::import::NewTopic;

use super::Options;
use crate::checks::{self, Sizes};
use crate::settings::{Settings, Values};
use crate::{expiry, some_of, tiering};

pub(crate) struct Estimate {
    disks: Sizes,
    /// False if the cluster will upload nothing to its tiered storage.
    uploads: bool,
    /// Bytes on the disks: of all replicas, and of the largest partition.
    stored: u64,
    largest: u64,
    expired: Vec<String>,
}

impl Estimate {
    pub(crate) fn new(disks: Sizes, uploads: bool) -> Estimate {
        Estimate { disks, uploads, stored: 0, largest: 0, expired: Vec::new() }
    }

    /// Adds a topic that will have the `effective` settings. Each log has its bytes to copy, and its oldest and newest timestamp.
    pub(crate) fn add(&mut self, topic: &NewTopic, effective: Values, logs: impl Iterator<Item = (u64, Range<i64>)>) {
        let replicas = u64::try_from(topic.replicas).unwrap_or(self.disks.free.len().min(3) as u64);
        let settings = Settings { topic: topic.settings.iter().cloned().collect(), default: effective, ..Settings::default() };
        let mut is_expired = false;
        for (bytes, ages) in logs {
            is_expired |= expiry::is_lost_at_once(&settings, ages.start, now_ms());
            let local = if self.uploads { tiering::local_bytes(&settings.default, bytes, ages, now_ms()) } else { bytes };
            self.stored += local * replicas;
            self.largest = self.largest.max(local);
        }
        self.expired.extend(is_expired.then(|| topic.name.clone()));
    }

    pub(crate) fn check(&self, options: &Options) -> Result<(), Failure> {
        checks::space(&self.disks, self.stored, self.largest)?;
        if self.expired.is_empty() || options.allow_expired {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "retention would delete old records of {} right after the restore; -c retention.ms=-1 keeps them, and --allow-expired lets them go",
            some_of(&self.expired)
        )))
    }
}
