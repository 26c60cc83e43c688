//! `QuietClient`: single small records on a connection and a topic of their own, on a schedule that does not depend on the broker.

use std::io;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use coreline_wire::record::Compression;

use super::pipeline::Pipeline;
use super::requests::{Produce, Records, acknowledged};
use super::site::Endpoint;
use crate::client::topology::Topology;
use crate::clock::now_ns;
use crate::identity::client_id;
use crate::interrupt;
use crate::stats::latency::{Latency, Recorder};

const RECORD: Records = Records { count: 1, value_bytes: 100, codec: Compression::None };
/// Longest wait for the first answer, and for the last ones after the schedule has ended.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(30);

/// When the records are due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    pub(super) start_ns: u64,
    pub(super) interval_ns: u64,
    /// Records of the warm-up, which come first and do not count.
    pub(super) unmeasured: u64,
    /// All records.
    pub(super) records: u64,
}

impl Schedule {
    /// Each record has its own place in its interval. At a fixed place it would always meet a periodic neighbour in the same phase.
    fn due_ns(&self, record: u64) -> u64 {
        // Multiples of the golden ratio spread evenly.
        let place = (record as f64 * 0.618_033_988_75).fract();
        self.start_ns + record * self.interval_ns + (place * self.interval_ns as f64) as u64
    }
}

/// What the records of the measured phase have met.
#[derive(Debug, Default)]
pub(super) struct Samples {
    /// From due to acknowledged.
    pub(super) latency: Latency,
    /// From due to sent.
    pub(super) lateness: Latency,
    pub(super) unanswered: u64,
}

pub(super) struct QuietClient {
    pipeline: Pipeline,
    request: Vec<u8>,
    version: i16,
}

impl QuietClient {
    /// Connects and writes one record, so that no sample includes the handshake.
    pub(super) fn connect(endpoint: &Endpoint, topology: &Topology, flag: &AtomicBool) -> io::Result<QuietClient> {
        let produce = Produce::new(topology, client_id())?;
        let request = produce.request(0, &RECORD.batch()?);
        let mut client = QuietClient { pipeline: Pipeline::open(endpoint)?, request, version: produce.version };
        let once = Schedule { start_ns: now_ns(), interval_ns: 0, unmeasured: 0, records: 1 };
        match client.run(&once, flag)?.unanswered {
            0 => Ok(client),
            _ => Err(io::Error::other(format!("no answer to the first record within {} s", ANSWER_WAIT.as_secs()))),
        }
    }

    /// Sends all records and waits for their answers. A refused record is an error.
    pub(super) fn run(&mut self, schedule: &Schedule, flag: &AtomicBool) -> io::Result<Samples> {
        let mut latency = Recorder::default();
        let mut lateness = Recorder::default();
        let mut sent = 0;
        let mut answered = 0;
        let end_ns = schedule.due_ns(schedule.records) + ANSWER_WAIT.as_nanos() as u64;
        while answered < schedule.records && now_ns() < end_ns {
            if interrupt::is_raised(flag) {
                return Err(interrupt::as_io());
            }
            let may_send = sent < schedule.records && self.pipeline.has_room();
            let due_ns = if may_send { schedule.due_ns(sent) } else { u64::MAX };
            if let Some(late_ns) = now_ns().checked_sub(due_ns) {
                self.pipeline.send(&self.request)?;
                if sent >= schedule.unmeasured {
                    lateness.record(late_ns, 1);
                }
                sent += 1;
                continue;
            }
            self.pipeline.turn(due_ns, |answer| {
                acknowledged(answer, self.version)?;
                if answered >= schedule.unmeasured {
                    latency.record(now_ns() - schedule.due_ns(answered), 1);
                }
                answered += 1;
                Ok(())
            })?;
        }
        Ok(Samples {
            latency: latency.take().unwrap_or_default(),
            lateness: lateness.take().unwrap_or_default(),
            unanswered: schedule.records - answered,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_interval_has_one_record_and_each_part_of_it_gets_its_share() {
        let schedule = Schedule { start_ns: 7_000, interval_ns: 1_000, unmeasured: 0, records: 1_000 };
        let mut tenths = [0; 10];
        for record in 0..schedule.records {
            let since_start_ns = schedule.due_ns(record) - schedule.start_ns;
            assert_eq!(since_start_ns / 1_000, record);
            tenths[(since_start_ns % 1_000 / 100) as usize] += 1;
        }
        assert!(tenths.iter().all(|count| (95..=105).contains(count)), "{tenths:?}");
    }
}
