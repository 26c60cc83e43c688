//! What a result records beside its figures: facts about the host, the speed of its disk, and the checksums of the programs.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256, digest};
use coreline_tuning::Facts;
use coreline_tuning::knob::ProbeKind;
use coreline_tuning::prove::disk::DiskFile;
use coreline_tuning::prove::probe::Distribution;
use coreline_tuning::sysfs::Root;
use memmap2::{Advice, MmapMut};
use serde_json::Value;

use crate::interrupt;
use crate::result::disk::{DiskProbe, Spread};

/// [`disk`] with an end when the flag is raised; `None` then and after an error.
pub(crate) fn disk_unless(flag: &AtomicBool, dir: &Path, time: Duration) -> Option<DiskProbe> {
    let dir = dir.to_path_buf();
    interrupt::on_thread(flag, Duration::ZERO, move || disk(&dir, time).ok())?
}

/// Probes the disk of a directory for up to four times `time`. It writes up to 160 MiB into a file without a name.
pub fn disk(dir: &Path, time: Duration) -> Result<DiskProbe, String> {
    let failed = |error: io::Error| format!("the disk of {} could not be measured: {error}", dir.display());
    let mut file = DiskFile::create(dir).map_err(failed)?;
    let spread = |measured: io::Result<Distribution>| {
        let d = measured.map_err(failed)?;
        let carried = d.samples >= 1000;
        Ok::<Spread, String>(Spread { samples: d.samples as u64, p50: d.p50, p90: d.p90, p99: carried.then_some(d.p99), max: d.max })
    };
    Ok(DiskProbe {
        write_1mib: spread(file.distribution(ProbeKind::SequentialDisk, time))?,
        write_flush_4kib: spread(file.distribution(ProbeKind::WriteFlush, time))?,
        write_flush_4kib_paced: Some(spread(file.paced_write_flush(Duration::from_millis(2), time))?),
        flushed_mb_per_s: flushed_rate(&mut file, time).ok().map(|rate| rate / 1e6),
        is_direct: file.is_direct,
    })
}

/// The kernel divides an append of this size into requests that are in flight together.
const APPEND_BYTES: usize = 8 << 20;

fn flushed_rate(file: &mut DiskFile, time: Duration) -> io::Result<f64> {
    let mut memory = MmapMut::map_anon(APPEND_BYTES)?;
    // Direct writes are faster from huge pages, where the host has them.
    let _ = memory.advise(Advice::HugePage);
    file.flushed_append_rate(&mut memory, time)
}

/// Digits of a SHA-256 in results, enough to distinguish builds.
const DIGITS: usize = 16;

/// The SHA-256 of a file, as `sha256sum` prints it.
pub(crate) fn whole_sha256(file: &Path) -> io::Result<String> {
    let (mut file, mut sum, mut buffer) = (File::open(file)?, Context::new(&SHA256), vec![0; 256 << 10]);
    while let count @ 1.. = file.read(&mut buffer)? {
        sum.update(&buffer[..count]);
    }
    Ok(hex::encode(sum.finish()))
}

/// The first digits of the SHA-256 of a file; `None` without the file, and after an interruption.
pub fn sha256(file: &Path, flag: &AtomicBool) -> Option<String> {
    let file = file.to_path_buf();
    interrupt::on_thread(flag, Duration::ZERO, move || Some(whole_sha256(&file).ok()?[..DIGITS].to_owned()))?
}

/// The same for the jars in a directory: the sum of `cd DIR; sha256sum -- *.jar | sha256sum`.
pub(crate) fn sha256_of_jars(dir: &Path, flag: &AtomicBool) -> Option<String> {
    let mut jars = Vec::from_iter(std::fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path()));
    jars.retain(|path| path.extension().is_some_and(|extension| extension == "jar"));
    jars.sort_unstable();
    interrupt::on_thread(flag, Duration::ZERO, move || {
        let line = |jar: &PathBuf| Some(format!("{}  {}\n", whole_sha256(jar).ok()?, jar.file_name()?.display()));
        let list: String = jars.iter().map(line).collect::<Option<_>>()?;
        Some(hex::encode(digest(&SHA256, list.as_bytes()))[..DIGITS].to_owned())
    })?
}

/// The first digits of the SHA-256 of this program's executable; read once.
pub(crate) fn own_sha256() -> Option<String> {
    static OWN: OnceLock<Option<String>> = OnceLock::new();
    OWN.get_or_init(|| sha256(&std::env::current_exe().ok()?, &AtomicBool::new(false))).clone()
}

/// Kernel parameters that affect the speed of a host.
const PARAMETERS: [&str; 22] = [
    "amd_pstate",
    "clocksource",
    "cpufreq",
    "cpuidle",
    "cpuidle_haltpoll",
    "default_hugepagesz",
    "haltpoll",
    "hugepages",
    "idle",
    "intel_idle",
    "intel_pstate",
    "isolcpus",
    "mitigations",
    "nohz_full",
    "nosmt",
    "numa_balancing",
    "preempt",
    "processor",
    "psi",
    "rcu_nocbs",
    "transparent_hugepage",
    "tsc",
];

/// The facts about this host in every result. Facts that only identify the host (name, boot id, other kernel parameters) are left out, so
/// that results can be published.
pub fn host() -> Value {
    let facts = Facts::read(&Root::at("/"));
    let mut value = serde_json::to_value(&facts).unwrap_or(Value::Null);
    if let Some(fields) = value.as_object_mut() {
        fields.remove("boot_id");
        if let Some(line) = fields.get("kernel_command_line").and_then(Value::as_str).map(parameters) {
            fields.insert("kernel_command_line".into(), Value::String(line));
        }
    }
    value
}

fn parameters(line: &str) -> String {
    let name = |word: &str| word.split(['=', '.']).next().unwrap_or("").to_string();
    let kept = line.split_whitespace().take_while(|word| *word != "--").filter(|word| PARAMETERS.contains(&name(word).as_str()));
    kept.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::host_line;

    #[test]
    fn the_disk_is_probed_and_the_file_is_gone() {
        let dir = tempfile::tempdir().expect("a directory");
        let probe = disk(dir.path(), Duration::from_millis(50)).expect("probes");
        let write = probe.write_flush_4kib;
        assert!(write.samples > 0 && write.p50 > 0.0 && write.p50 <= write.max, "{probe:?}");
        assert!(probe.flushed_mb_per_s.is_some_and(f64::is_normal), "{probe:?}");
        assert_eq!(write.p99.is_some(), write.samples >= 1000);
        assert_eq!(std::fs::read_dir(dir.path()).map(Iterator::count).unwrap_or(9), 0);
        assert!(disk(&dir.path().join("nowhere"), Duration::ZERO).is_err());
    }

    #[test]
    fn files_and_jars_have_the_sums_that_anybody_else_gets() {
        let dir = tempfile::tempdir().expect("a directory");
        let flag = AtomicBool::new(false);
        std::fs::write(dir.path().join("-a.jar"), "a").expect("writes");
        // printf a | sha256sum
        assert_eq!(sha256(&dir.path().join("-a.jar"), &flag).as_deref(), Some("ca978112ca1bbdca"));
        // printf 'ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb  -a.jar\n' | sha256sum
        assert_eq!(sha256_of_jars(dir.path(), &flag).as_deref(), Some("5a2e26cb4bcb8c98"));
        std::fs::write(dir.path().join("b.jar"), "").expect("writes");
        assert_ne!(sha256_of_jars(dir.path(), &flag).as_deref(), Some("5a2e26cb4bcb8c98"));
        assert_eq!((sha256(&dir.path().join("c"), &flag), sha256_of_jars(&dir.path().join("c"), &flag)), (None, None));
        assert_eq!(own_sha256().map(|digits| digits.len()), Some(DIGITS));
    }

    #[test]
    fn the_host_has_one_line() {
        let host = host();
        assert!(host_line(&host).contains("Linux"), "{host}");
        assert_eq!(host_line(&Value::Null), "unknown host");
    }

    #[test]
    fn only_parameters_that_matter_are_kept() {
        let line = "mitigations=auto console=ttyS0 haltpoll.guest_halt_poll_ns=0 host=secret isolcpus=1 -- --psi";
        assert_eq!(parameters(line), "mitigations=auto haltpoll.guest_halt_poll_ns=0 isolcpus=1");
    }
}
