//! Runs that end after a number of records instead of a time: those of a stock client, and a bulk load until all is on the disk.

use std::fs::File;
use std::time::{Duration, Instant};

use super::{Progress, Run, setup};
use crate::admin::Admin;
use crate::client::topology::Topology;
use crate::clock::own_cpu_seconds;
use crate::cost::{ProcessCounts, descendants};
use crate::error::BenchError;
use crate::interrupt::{self, LOOK};
use crate::result::{Counts, RunResult};
use crate::scenario::{Preload, Scenario, Tool};
use crate::target::Target;
use crate::tool::{self, Prepared, Report};

/// A server has written everything when it writes less than `QUIET_BYTES` in this time.
const QUIET: Duration = Duration::from_millis(500);
const QUIET_BYTES: u64 = 1 << 20;
/// Longest time from the last acknowledgement to that.
const SETTLE_WAIT: Duration = Duration::from_secs(600);

/// The outcome of such a run.
pub(super) struct Counted {
    report: Report,
    /// Records that the scenario asks for.
    wanted: u64,
    /// Records in the topics, by their offsets.
    stored: u64,
}

/// Refuses a target that cannot take the scenario.
pub(super) fn check(scenario: &Scenario, target: &dyn Target) -> Result<(), BenchError> {
    let refuse = |why: &str| Err(BenchError::Config(format!("{} on {}: {why}", scenario.name, target.name())));
    if scenario.is_bulk && target.data_dir().is_none() {
        return refuse("the disk of a running server cannot be flushed from here; choose a target such as coreline or kafka");
    }
    if scenario.tool.is_some() && target.tls().is_some() && target.client_config().is_none() {
        return refuse("a stock client takes TLS from a file; use HOST:PORT with -F client.properties");
    }
    Ok(())
}

/// Records of the preload: each producer writes as many.
fn preloaded(scenario: &Scenario) -> u64 {
    let records = scenario.preload.map_or(0, |preload| preload.bytes).div_ceil(record_bytes(scenario));
    records.next_multiple_of(u64::from(scenario.stream().producers.count.max(1)))
}

fn record_bytes(scenario: &Scenario) -> u64 {
    u64::from(scenario.stream().producers.value_bytes + scenario.stream().producers.key_bytes)
}

impl Run<'_> {
    /// Runs the stock client. A reader's backlog is there already.
    pub(super) fn tool(&mut self, tool: &Tool, topology: &Topology) -> Result<Counted, BenchError> {
        let backlog = self.stored(topology)?;
        let (wanted, before) = if tool.program.produces() { (tool.records, backlog) } else { (preloaded(self.scenario), 0) };
        let prepared = Prepared::new(self.scenario, tool, self.target, &topology.topics[0], wanted, self.flag)?;
        (self.progress)(Progress::PhaseStarted("measured"));
        let report = prepared.run(self.target, &self.disks, self.flag)?;
        (self.progress)(Progress::PhaseEnded("measured"));
        Ok(Counted { report, wanted, stored: self.stored(topology)?.saturating_sub(before) })
    }

    /// Measures the preload.
    pub(super) fn bulk(&mut self, admin: &mut Admin, topology: &Topology, preload: Preload) -> Result<Counted, BenchError> {
        // Writes of the server's start or of an earlier run must not count.
        self.settle()?;
        (self.progress)(Progress::PhaseStarted("measured"));
        let (begun, before) = (Instant::now(), own_cpu_seconds());
        self.preload(admin, topology, Preload { drop_caches: false, ..preload })?;
        let after = own_cpu_seconds();
        let seconds = self.settle()?.duration_since(begun).as_secs_f64();
        (self.progress)(Progress::PhaseEnded("measured"));
        let (stored, cpu_s) = (self.stored(topology)?, after.0 + after.1 - before.0 - before.1);
        let busiest_thread = (self.scenario.generator.threads == 1).then_some(cpu_s / seconds);
        let report = Report { records: stored, seconds, cpu_s, busiest_thread, figures: Vec::new() };
        Ok(Counted { report, wanted: preloaded(self.scenario), stored })
    }

    fn stored(&self, topology: &Topology) -> Result<u64, BenchError> {
        let ends = setup::offsets_patiently(topology, -1, &self.target.bootstrap(), self.flag)?;
        Ok(ends.into_iter().fold(0, u64::saturating_add_signed))
    }

    /// Flushes the server's file system until the server writes no more; returns when the last flush ended.
    fn settle(&self) -> Result<Instant, BenchError> {
        let processes = self.target.pid().map(descendants).unwrap_or_default();
        let written = || ProcessCounts::of(&processes).map_or(0, |counts| counts.disk_written_bytes);
        let begun = Instant::now();
        while begun.elapsed() < SETTLE_WAIT {
            let (before, dir) = (written(), self.target.data_dir().unwrap_or_default());
            let flush = move || -> std::io::Result<()> { Ok(nix::unistd::syncfs(File::open(dir)?)?) };
            let flushed = interrupt::on_thread(self.flag, Duration::ZERO, flush).ok_or(BenchError::Interrupted)?;
            flushed.map_err(|error| BenchError::host("flushing the server's file system", error))?;
            let flushed_at = Instant::now();
            while written() < before + QUIET_BYTES {
                if flushed_at.elapsed() >= QUIET {
                    return Ok(flushed_at);
                }
                interrupt::pause(LOOK, self.flag)?;
            }
        }
        Err(BenchError::target(self.target.name(), format!("still writes after {} s without load", SETTLE_WAIT.as_secs())))
    }
}

impl Counted {
    /// Puts counts, time and verdict into the result.
    pub(super) fn fill(self, scenario: &Scenario, result: &mut RunResult) {
        let Counted { report: Report { records, seconds, figures, cpu_s, busiest_thread }, wanted, stored } = self;
        let bytes = records.saturating_mul(record_bytes(scenario));
        let scheduled = scenario.stream().load.rate.map_or(wanted, |rate| (rate * seconds) as u64);
        result.measured.counts = if scenario.tool.as_ref().is_some_and(|tool| !tool.program.produces()) {
            Counts { received: records, received_bytes: bytes, ..Counts::default() }
        } else {
            Counts { scheduled, sent: wanted, acked: records, acked_bytes: bytes, ..Counts::default() }
        };
        (result.measured.seconds, result.measured.generator_cpu_s) = (seconds, cpu_s);
        (result.delivery.produced, result.delivery.acked) = (wanted, stored);
        (result.generator.busiest_thread, result.generator.sent_share) =
            (busiest_thread, (records as f64 / scheduled.max(1) as f64).min(1.0));
        result.generator.cpu_s_per_gb = (bytes > 0).then(|| cpu_s * 1e9 / bytes as f64);
        result.generator.cpu_s_per_million = (records > 0).then(|| cpu_s * 1e6 / records as f64);
        result.figures.extend(figures.into_iter().map(|(name, value)| (name.to_owned(), value)));
        if let Some(tool) = &scenario.tool {
            result.durability = tool::describe(tool);
        }
        if records != wanted || stored != wanted {
            result.verdict.valid = false;
            result
                .verdict
                .reasons
                .push(format!("wrong number of records: {wanted} wanted, {records} by the client, {stored} in the topic"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Overrides, load};

    #[test]
    fn client_and_topic_must_both_have_every_record() {
        let scenario = load("java-defaults", &Overrides::default()).expect("committed");
        for (records, stored, valid) in [(10, 10, true), (9, 10, false), (10, 9, false), (10, 11, false)] {
            let mut result = RunResult::default();
            result.verdict.valid = true;
            Counted { report: Report { records, seconds: 2.0, ..Report::default() }, wanted: 10, stored }.fill(&scenario, &mut result);
            assert_eq!((result.verdict.valid, result.acked_bytes_per_s()), (valid, records as f64 * 512.0));
        }
    }
}
