//! Stock clients as the load: Kafka's two perf tests, an application on Java's clients, and kcat.
//!
//! This file runs one; `words` has their command lines and reads their reports.

mod words;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use procfs_core::FromRead;
use procfs_core::process::Schedstat;
use tempfile::TempDir;

pub(crate) use words::Report;

use crate::adapter::fetch;
use crate::error::BenchError;
use crate::guard::DiskWatch;
use crate::interrupt::{self, Flag};
use crate::scenario::{Program, Scenario, Tool};
use crate::target::Target;

/// Time between two checks for the client's end, which is the precision of kcat's time.
const PAUSE: Duration = Duration::from_millis(5);
/// Its threads are sampled at each so many checks.
const SAMPLE_EACH: u64 = 20;
/// The end of its output that is read.
const OUTPUT_BYTES_MAX: u64 = 4096;

/// A client that is ready to start.
pub(crate) struct Prepared<'a> {
    tool: &'a Tool,
    argv: Vec<String>,
    dir: TempDir,
}

impl<'a> Prepared<'a> {
    /// Finds the jars and writes the payloads. The client will write or read `records` of the topic.
    pub(crate) fn new(
        scenario: &Scenario,
        tool: &'a Tool,
        target: &dyn Target,
        topic: &str,
        records: u64,
        flag: &Flag,
    ) -> Result<Prepared<'a>, BenchError> {
        let failed = |error| BenchError::host("writing the client's files", error);
        let dir = tempfile::Builder::new().prefix("coreline-bench-").tempdir().map_err(failed)?;
        let libs = match &tool.libs {
            _ if tool.program == Program::Kcat => PathBuf::new(),
            Some(libs) => libs.clone(),
            None => fetch::jars(flag)?,
        };
        let payloads = dir.path().join("payloads");
        if tool.json {
            fs::write(&payloads, words::json_lines(scenario.stream().producers.value_bytes as usize)).map_err(failed)?;
        }
        fs::write(dir.path().join(words::APPLICATION.0), words::APPLICATION.1).map_err(failed)?;
        let job =
            words::Job { bootstrap: &target.bootstrap(), topic, records, libs: &libs, payloads: &payloads, config: target.client_config() };
        Ok(Prepared { tool, argv: words::argv(scenario, tool, &job), dir })
    }

    /// Runs it to its end.
    pub(crate) fn run(&self, target: &mut dyn Target, disks: &DiskWatch, flag: &Flag) -> Result<Report, BenchError> {
        let name = self.tool.program.name();
        let failed = |error| BenchError::host(format!("running {} (is it installed?)", self.argv[0]), error);
        let (out, err) = (self.dir.path().join("out"), self.dir.path().join("err"));
        let mut command = Command::new(&self.argv[0]);
        command.args(&self.argv[1..]).process_group(0).stdin(Stdio::null());
        command.stdout(File::create(&out).map_err(failed)?).stderr(File::create(&err).map_err(failed)?);
        let (begun, cpu_before_s) = (Instant::now(), children_cpu_s());
        let mut child = command.spawn().map_err(failed)?;
        let (status, busiest_ns) =
            self.wait(&mut child, target, disks, flag).inspect_err(|_| _ = child.kill().and_then(|()| child.wait()))?;
        let seconds = begun.elapsed().as_secs_f64();
        let ((bytes, said), (_, complained)) = (end_of(&out).map_err(failed)?, end_of(&err).map_err(failed)?);
        let Some(report) = words::report(self.tool.program, &said, bytes, seconds).filter(|_| status.success()) else {
            let output = format!("{}{complained}", said.trim_start_matches('.'));
            return Err(BenchError::target(target.name(), format!("{name} gave no result ({status}):\n{}", output.trim_end())));
        };
        Ok(Report { cpu_s: children_cpu_s() - cpu_before_s, busiest_thread: Some(busiest_ns as f64 / 1e9 / seconds), ..report })
    }

    /// Also returns the CPU time of the client's busiest thread.
    fn wait(&self, child: &mut Child, target: &mut dyn Target, disks: &DiskWatch, flag: &Flag) -> Result<(ExitStatus, u64), BenchError> {
        let (name, begun, mut busiest_ns, mut checks) = (self.tool.program.name(), Instant::now(), 0, 0u64);
        loop {
            if let Some(status) = child.try_wait().map_err(|error| BenchError::host(format!("waiting for {name}"), error))? {
                return Ok((status, busiest_ns));
            }
            if disks.alarm().is_some() {
                return Err(BenchError::Interrupted);
            }
            if let Some(status) = target.unasked_end() {
                return Err(BenchError::target(target.name(), format!("the server exited ({status}) under {name}")));
            }
            if begun.elapsed().as_secs() >= u64::from(self.tool.timeout_s) {
                return Err(BenchError::target(
                    target.name(),
                    format!("{name} did not end within tool.timeout_s ({})", self.tool.timeout_s),
                ));
            }
            if checks.is_multiple_of(SAMPLE_EACH) {
                busiest_ns = busiest_ns.max(busiest_thread_ns(child.id()).unwrap_or(0));
            }
            checks += 1;
            interrupt::pause(PAUSE, flag)?;
        }
    }
}

/// The client and its settings, for a report.
pub(crate) fn describe(tool: &Tool) -> String {
    let settings = if tool.config.is_empty() { "its defaults".to_owned() } else { pairs(&tool.config).collect::<Vec<_>>().join(", ") };
    format!("{} with {settings}; flushed as the server is configured", tool.program.name())
}

fn pairs(config: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    config.iter().map(|(key, value)| format!("{key}={value}"))
}

fn busiest_thread_ns(pid: u32) -> Option<u64> {
    let ran_ns = |thread: fs::DirEntry| Schedstat::from_file(thread.path().join("schedstat")).ok().map(|times| times.sum_exec_runtime);
    fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten().filter_map(ran_ns).max()
}

fn children_cpu_s() -> f64 {
    getrusage(UsageWho::RUSAGE_CHILDREN).map_or(0.0, |used| (used.user_time() + used.system_time()).num_microseconds() as f64 / 1e6)
}

/// Length and end of a file.
fn end_of(path: &Path) -> io::Result<(u64, String)> {
    let (mut file, mut end) = (File::open(path)?, Vec::new());
    let bytes = file.metadata()?.len();
    file.seek(SeekFrom::Start(bytes.saturating_sub(OUTPUT_BYTES_MAX)))?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut end)?;
    Ok((bytes, String::from_utf8_lossy(&end).into_owned()))
}
