//! The CPUs that this process may use, and its claim on those of its shards, which keeps other brokers on the host off them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use coreline_dataplane::error::Fatal;
use coreline_metadata::config::Config;
use coreline_reactor::{Crew, run_on_cpus};
use coreline_tuning::sysfs::Root;
use coreline_tuning::topology::{self, Cpu};
use nix::fcntl::{FcntlArg, fcntl};
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;

use super::cpu_plan::{self, Seat};

/// See the module documentation.
pub(super) struct Cpus {
    usable: Vec<Cpu>,
    /// The setting `cpus` has named them.
    chosen: bool,
    /// In thousandths of a CPU, if it is less than the usable ones.
    pub(super) quota_millis: Option<u64>,
    claims: Option<Claims>,
}

impl Cpus {
    /// Reads the host and changes nothing.
    pub(super) fn read(config: &Config) -> Result<Cpus, Fatal> {
        let chosen = config.chosen_cpus();
        let numbers = chosen.as_deref().map_or_else(allowed, checked)?;
        let read = |path: &str| Root::at("/").read(path);
        let quota_millis = topology::quota_millis(read).filter(|quota| *quota < 1000 * numbers.len() as u64);
        Ok(Cpus { usable: topology::cpus(&numbers, read), chosen: chosen.is_some(), quota_millis, claims: None })
    }

    pub(super) fn count(&self) -> usize {
        self.usable.len()
    }

    /// Confines the process to the chosen CPUs and seats the shards. The claims last as long as `self`.
    pub(super) fn take(&mut self, shards: usize) -> Vec<(Seat, Option<Arc<Crew>>)> {
        if self.chosen {
            let numbers: Vec<usize> = self.usable.iter().map(|cpu| cpu.number).collect();
            let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
            for thread in threads.filter_map(|thread| thread.file_name().to_str()?.parse().ok()) {
                // It may have ended.
                let _ = run_on_cpus(thread, &numbers);
            }
        }
        // A quota means that other programs use the same CPUs, and only the kernel knows which are free.
        let claims = Claims::open().filter(|_| self.chosen || self.quota_millis.is_none());
        let is_free = |cpu: &Cpu| claims.as_ref().is_some_and(|claims| claims.take(cpu.number));
        let claimed: Vec<Cpu> = self.usable.iter().copied().filter(is_free).take(shards).collect();
        let seats = cpu_plan::seats(&self.usable, &claimed, shards, self.chosen);
        let pinned: Vec<String> = seats.iter().take(self.count()).filter_map(|seat| Some(seat.cpu?.to_string())).collect();
        if pinned.is_empty() {
            tracing::info!("shards are not pinned, because other programs may use the same CPUs; --cpus pins them");
        } else {
            tracing::info!("shards are pinned to CPUs {}", pinned.join(","));
            self.claims = claims;
        }
        let mut crews = BTreeMap::new();
        let mut crew_of = |seat: &Seat| {
            let new = || Crew::new(seats.iter().filter(|other| other.crew == seat.crew).count(), seat.near.clone());
            Some(Arc::clone(crews.entry(seat.crew?).or_insert_with(new)))
        };
        seats.iter().map(|seat| (seat.clone(), crew_of(seat))).collect()
    }
}

/// CPUs that this thread may run on (`taskset`, cpusets and containers restrict them).
pub(super) fn allowed() -> Result<Vec<usize>, Fatal> {
    match sched_getaffinity(Pid::from_raw(0)) {
        Ok(set) => Ok((0..CpuSet::count()).filter(|cpu| set.is_set(*cpu).unwrap_or(false)).collect()),
        // The kernel refuses a set that is smaller than its possible CPUs. It takes one as an affinity, so the first 1,024 can be used.
        Err(error) => {
            let [status, online] =
                ["/proc/thread-self/status", "/sys/devices/system/cpu/online"].map(|path| fs::read_to_string(path).unwrap_or_default());
            listed(&status, &online).ok_or_else(|| Fatal::new(format!("cannot read the CPU affinity of this process: {error}")))
        }
    }
}

/// The same from the texts of the kernel.
fn listed(status: &str, online: &str) -> Option<Vec<usize>> {
    let parse = |list: &str| coreline_text::cpu_list::parse(list, 1 << 16).ok();
    let (mut cpus, online) = (parse(status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?)?, parse(online)?);
    cpus.retain(|cpu| *cpu < CpuSet::count() && online.contains(cpu));
    Some(cpus).filter(|cpus| !cpus.is_empty())
}

/// Asks the kernel instead of the inherited mask, which lacks isolated CPUs.
fn checked(wanted: &[usize]) -> Result<Vec<usize>, Fatal> {
    let before = allowed()?;
    let _ = run_on_cpus(0, &Vec::from_iter(0..CpuSet::count()));
    let possible = allowed()?;
    let _ = run_on_cpus(0, &before);
    let Some(missing) = wanted.iter().find(|cpu| !possible.contains(cpu)) else { return Ok(wanted.to_vec()) };
    let ranges = possible.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    let possible = ranges.collect::<Vec<_>>().join(",");
    Err(Fatal::new(format!("cpus (--cpus) names CPU {missing}, but this host or its cpuset has only {possible}: choose from these")))
}

/// Advisory locks on one byte for each CPU, which end with the process. Their file is the handle of the host's user namespace, because
/// that is the same for all users, services and ordinary containers.
struct Claims(File);

impl Claims {
    /// `None` in a user namespace of its own, where other brokers cannot be seen.
    fn open() -> Option<Claims> {
        const OF_HOST: u64 = 0xEFFF_FFFD;
        match File::open("/proc/self/ns/user") {
            Ok(file) => file.metadata().is_ok_and(|found| found.ino() == OF_HOST).then_some(Claims(file)),
            // A kernel without user namespaces.
            Err(_) => File::open("/sys/devices/system/cpu/online").ok().map(Claims),
        }
    }

    /// The file takes only shared locks. So this locks first and then looks for others: of two at once, at most one gets the CPU.
    fn take(&self, cpu: usize) -> bool {
        let byte = |kind: i32| libc::flock { l_type: kind as _, l_whence: 0, l_start: cpu as _, l_len: 1, l_pid: 0 };
        let mut other = byte(libc::F_WRLCK);
        let is_alone = fcntl(&self.0, FcntlArg::F_OFD_SETLK(&byte(libc::F_RDLCK))).is_ok()
            && fcntl(&self.0, FcntlArg::F_OFD_GETLK(&mut other)).is_ok()
            && i32::from(other.l_type) == libc::F_UNLCK;
        if !is_alone {
            let _ = fcntl(&self.0, FcntlArg::F_OFD_SETLK(&byte(libc::F_UNLCK)));
        }
        is_alone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_kernel_with_more_cpus_than_a_set_the_first_are_used() {
        assert_eq!(listed("Name:\tcoreline\nCpus_allowed_list:\t1-8191\n", "0-2,1023-1100\n"), Some(vec![1, 2, 1023]));
        assert_eq!(listed("", "0-2\n"), None);
    }
}
