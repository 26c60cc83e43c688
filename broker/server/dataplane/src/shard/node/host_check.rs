//! The findings of `coreline-tune check` on this node's host, for clients that explain a latency.
//!
//! A check reads hundreds of files. So it runs on the pool, one at a time, and its result answers the questions of the next seconds too.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use coreline_health::latency::samples::HostFinding;
use coreline_tuning::sysfs::Root;
use coreline_tuning::{Facts, Finding, Severity};

use crate::runtime::{blocking, clock, simulation};
use crate::shard::Shard;
use crate::time;

/// A check ends within half a second, unless the disk holds it or the pool up.
const CHECK_WITHIN: Duration = Duration::from_secs(2);
const KEPT_FOR: Duration = Duration::from_secs(5);

static LAST: Mutex<Option<(Instant, Vec<HostFinding>)>> = Mutex::new(None);

/// The settings that cost latency or throughput. `None` if the check takes too long, or another one is under way.
pub async fn findings(shard: &Shard) -> Option<Vec<HostFinding>> {
    if simulation::is_running() {
        return None;
    }
    let data_dir = shard.disks.volumes().first()?.dir.absolute();
    clock::within(CHECK_WITHIN, blocking::compute(move || checked(&data_dir))).await?
}

fn checked(data_dir: &str) -> Option<Vec<HostFinding>> {
    // Waiting would let clients fill the pool.
    let mut last = LAST.try_lock().ok()?;
    if last.as_ref().is_none_or(|(at, _)| time::now() >= *at + KEPT_FOR) {
        let all = coreline_tuning::report(&Facts::read_for(&Root::at("/"), data_dir));
        *last = Some((time::now(), all.into_iter().filter(|found| found.severity >= Severity::Advice).map(exported).collect()));
    }
    last.as_ref().map(|(_, findings)| findings.clone())
}

fn exported(Finding { id, group, current, wanted, effect, remedy, .. }: Finding) -> HostFinding {
    HostFinding { id: id.into(), group: group.into(), current, wanted, effect: effect.into(), remedy }
}
