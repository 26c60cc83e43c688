//! A server that this program starts: its directory, ports, log and supervisor; start, stop, kill, wipe.

use std::fs;
use std::io::{Read, Seek, SeekFrom};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use coreline_text::figures::list;
use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::logins::{self, LoginListener};
use super::recipe::{Recipe, ServerHome, free_ports};
use super::supervise::{Launch, Supervisor};
use super::{Spec, Surroundings, cluster, kafka, tls};
use crate::client::stream::Tls;
use crate::cost::{Cgroup, limit_memory};
use crate::error::BenchError;
use crate::interrupt::{self, Flag, LOOK};
use crate::probe;
use crate::result::TargetInfo;
use crate::target::Target;

/// Longest time from start to the first connection.
const START_TIME_MAX: Duration = Duration::from_secs(120);
/// Longest time from SIGTERM to the end.
const STOP_TIME_MAX: Duration = Duration::from_secs(120);
/// Longest time from SIGKILL to the end.
const KILL_TIME_MAX: Duration = Duration::from_secs(30);
/// Longest time for one attempt to connect.
const CONNECT_TIME_MAX: Duration = Duration::from_millis(500);
/// Time between two connection attempts to a starting server.
const LOOK_AGAIN: Duration = Duration::from_millis(2);
/// Coreline limits the connections per address, and all load comes from one address: this is its limit for all connections. Shown in every
/// report.
const CONNECTIONS: (&str, &str) = ("max.connections.per.ip", "20000");
/// Lines of a dead server's log that an error shows.
const LOG_LINES_SHOWN: usize = 12;

/// Access to a server during a run; survives restarts of the server.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    pid: Arc<AtomicU32>,
    cgroup: Option<Arc<Cgroup>>,
    admin: Option<String>,
}

impl Watch {
    /// The server's process while it runs.
    pub fn pid(&self) -> Option<u32> {
        Some(self.pid.load(Ordering::Relaxed)).filter(|pid| *pid != 0)
    }

    /// Its control group, if it has one.
    pub fn cgroup(&self) -> Option<&Cgroup> {
        self.cgroup.as_deref()
    }

    /// `HOST:PORT` of Coreline's metrics.
    pub fn admin(&self) -> Option<&str> {
        self.admin.as_deref()
    }
}

/// A server that this program starts. Dropping it ends the server and deletes its data.
pub struct Local {
    name: String,
    bootstrap: String,
    tls: Option<Tls>,
    logins: Option<LoginListener>,
    home: ServerHome,
    recipe: Recipe,
    // In this order: the supervisor stops the server, then its control group and its directory can be removed.
    supervisor: Supervisor,
    watch: Watch,
    _memory: Option<Cgroup>,
    flag: Flag,
    dir: TempDir,
}

impl Local {
    pub(super) fn prepare(spec: &Spec, around: &Surroundings, wants_logins: bool) -> Result<Local, BenchError> {
        let name = spec.to_string();
        let dir = tempfile::Builder::new().prefix("coreline-bench-").tempdir_in(&around.data_root);
        let dir = dir.map_err(|error| BenchError::host(format!("making a directory in {}", around.data_root.display()), error))?;
        let ports = free_ports(2, &[])?;
        let (port, second_port) = (ports[0], ports[1]);
        let home = ServerHome { dir: dir.path().to_path_buf(), data: dir.path().join("data"), port, second_port };
        let mut bootstrap = format!("127.0.0.1:{port}");
        let tls = tls::cipher(spec.settings()).map(|cipher| tls::prepare(&home, cipher)).transpose()?;
        let logins = if wants_logins { logins::prepare(spec, &home)? } else { None };
        let of_logins = logins.as_ref().map_or(&[][..], |listener| &listener.settings);
        let of_pauses = if around.is_paused { spec.timeouts_for_pauses() } else { Vec::new() };
        let settings = [of_logins, &of_pauses, spec.settings()].concat();
        let mut recipe = match spec {
            Spec::Coreline { path, .. } => {
                cluster::recipe(&settings, &home, cluster::coreline, |settings, home| coreline(path.as_deref(), settings, home, around))?
            }
            Spec::Kafka { libs, heap, durable, .. } => cluster::recipe(&settings, &home, cluster::kafka, |settings, home| {
                kafka::recipe(libs.as_deref().or(around.kafka_libs.as_deref()), settings, heap, *durable, home, &around.flag)
            })?,
            Spec::Floor | Spec::StoringFloor(_) => {
                let mut argv = vec![around.program.display().to_string(), "floor".into(), "--listen".into(), bootstrap.clone()];
                if let Spec::StoringFloor(route) = spec {
                    argv.extend(["--store".into(), route.to_string(), "--dir".into(), home.data.display().to_string()]);
                }
                Recipe { argv, sha256: probe::own_sha256(), ..Recipe::default() }
            }
            Spec::Command { command, address } => {
                bootstrap = address.clone().unwrap_or(bootstrap);
                shell(command, &home, &around.flag)
            }
            Spec::Address(address) | Spec::Secured { address, .. } => {
                return Err(BenchError::target(address, "this program does not start a running server"));
            }
        };
        // Its ports and paths differ from run to run.
        recipe.settings.retain(|setting| !of_logins.contains(setting));
        // These are not settings of the server but belong to the report.
        let cpus = &around.server_cpus;
        recipe.settings.extend((!cpus.is_empty()).then(|| ("--server-cpus".to_string(), list(cpus))));
        recipe.settings.extend(around.server_memory.map(|bytes| ("--server-memory".to_string(), bytes.to_string())));
        let watch = Watch { pid: Arc::default(), cgroup: Cgroup::create().map(Arc::new), admin: recipe.admin.clone() };
        let memory = match around.server_memory {
            Some(bytes) => limit_memory(watch.cgroup(), bytes).map_err(|error| BenchError::host("--server-memory", error))?,
            None => None,
        };
        let groups = watch.cgroup().map(Cgroup::path).into_iter().chain(memory.as_ref().map(Cgroup::path));
        let (log, cgroups) = (home.dir.join("server.log"), groups.map(Path::to_path_buf).collect());
        let launch = Launch { log, cgroups, dir: Some(home.dir.clone()), cpus: cpus.clone(), argv: recipe.argv.clone() };
        let supervisor = Supervisor::spawn(&around.program, &launch).map_err(|error| BenchError::host("starting a supervisor", error))?;
        let mut local =
            Local { name, bootstrap, tls, logins, home, recipe, supervisor, watch, _memory: memory, flag: Arc::clone(&around.flag), dir };
        local.make_data()?;
        Ok(local)
    }

    /// Its directories and ports.
    pub fn home(&self) -> &ServerHome {
        &self.home
    }

    /// `HOST:PORT` and TLS of its second listener, if it has one.
    pub(crate) fn login_listener(&self) -> Option<(&str, &Tls)> {
        self.logins.as_ref().map(|listener| (listener.address.as_str(), &listener.tls))
    }

    /// Adds what is known of it.
    pub(super) fn describe(&self, info: &mut TargetInfo) {
        info.version.clone_from(&self.recipe.version);
        info.io = self.io();
        info.sha256.clone_from(&self.recipe.sha256);
        info.settings = self.recipe.settings.iter().cloned().collect();
    }

    /// Coreline's I/O mode, as the start of its log names it.
    fn io(&self) -> Option<String> {
        const BYTES_MAX: u64 = 64 * 1024;
        let mut bytes = Vec::new();
        fs::File::open(self.home.dir.join("server.log")).ok()?.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let log = String::from_utf8_lossy(&bytes);
        let (_, rest) = log.split_once("I/O mode: ")?;
        Some(rest.chars().take_while(char::is_ascii_lowercase).collect())
    }

    /// Checksum of the executable, if known.
    pub fn sha256(&self) -> Option<&str> {
        self.recipe.sha256.as_deref()
    }

    /// Settings that differ from the server's defaults.
    pub fn settings(&self) -> &[(String, String)] {
        &self.recipe.settings
    }

    /// Access to it during a run.
    pub fn watch(&self) -> Watch {
        self.watch.clone()
    }

    /// Waits until the Kafka listener of every node accepts a connection.
    pub(crate) fn wait_until_it_serves(&mut self) -> Result<(), BenchError> {
        let begun = Instant::now();
        let address = resolve(&self.bootstrap).ok_or_else(|| BenchError::target(&self.name, "its address does not resolve"))?;
        let mut silent: Vec<SocketAddr> = self.recipe.other_ports.iter().map(|port| SocketAddr::new(address.ip(), *port)).collect();
        silent.push(address);
        loop {
            interrupt::check(&self.flag)?;
            silent.retain(|address| TcpStream::connect_timeout(address, CONNECT_TIME_MAX).is_err());
            if silent.is_empty() {
                return Ok(());
            }
            if let Some(status) = self.ended(LOOK_AGAIN) {
                return Err(self.died(&status, "before it was ready"));
            }
            if begun.elapsed() > START_TIME_MAX {
                self.kill()?;
                return Err(self.fault(&format!("accepts no connections on {} after {} s", self.bootstrap, START_TIME_MAX.as_secs())));
            }
        }
    }

    /// Stops it with SIGSTOP, and has the kernel write what it has left in the page cache. Otherwise that would take the disk from the
    /// server that is measured next.
    pub fn freeze(&self) {
        self.supervisor.signal(Signal::SIGSTOP);
        nix::unistd::sync();
    }

    /// Continues it and waits until it accepts connections.
    pub(crate) fn thaw(&mut self) -> Result<(), BenchError> {
        self.supervisor.signal(Signal::SIGCONT);
        self.wait_until_it_serves()
    }

    fn ended(&mut self, limit: Duration) -> Option<String> {
        let status = self.supervisor.wait_exit(limit)?;
        self.watch.pid.store(0, Ordering::Relaxed);
        Some(status)
    }

    /// The last lines of its log.
    pub fn log_end(&self) -> String {
        last_lines(&self.home.dir.join("server.log"), LOG_LINES_SHOWN)
    }

    fn index_of(&self, address: SocketAddr) -> Result<usize, BenchError> {
        let index = std::iter::once(&self.home.port).chain(&self.recipe.other_ports).position(|port| *port == address.port());
        index.ok_or_else(|| BenchError::target(&self.name, format!("none of its nodes listens on {address}")))
    }

    fn make_data(&mut self) -> Result<(), BenchError> {
        let failed = |error| BenchError::host(format!("making {}", self.home.data.display()), error);
        fs::create_dir_all(&self.home.data).map_err(failed)?;
        let Some((program, arguments)) = self.recipe.format.as_ref().and_then(|argv| argv.split_first()) else { return Ok(()) };
        let out = interrupt::output(std::process::Command::new(program).args(arguments), &self.flag);
        interrupt::check(&self.flag)?;
        let out = out.map_err(|error| BenchError::host(format!("running {program}"), error))?;
        if out.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&out.stderr);
        let said: Vec<&str> = said.lines().rev().take(LOG_LINES_SHOWN).collect();
        Err(self.fault(&format!(
            "formatting its storage failed ({}):\n{}",
            out.status,
            said.into_iter().rev().collect::<Vec<_>>().join("\n")
        )))
    }

    fn fault(&self, what: &str) -> BenchError {
        BenchError::target(&self.name, format!("{what}\n{}", self.log_end()).trim_end().to_string())
    }

    fn died(&self, status: &str, when: &str) -> BenchError {
        self.fault(&format!("exited {when} ({status}); the end of its log:"))
    }

    fn end(&mut self, signal: Signal, limit: Duration) -> Result<(), BenchError> {
        if self.supervisor.running().is_none() {
            return Ok(());
        }
        self.supervisor.signal(signal);
        let begun = Instant::now();
        while begun.elapsed() < limit {
            if self.ended(LOOK).is_some() || self.supervisor.running().is_none() {
                return Ok(());
            }
            if signal != Signal::SIGKILL && interrupt::is_raised(&self.flag) {
                // Its data is deleted, so a clean stop is not needed.
                return self.end(Signal::SIGKILL, KILL_TIME_MAX);
            }
        }
        let late = self.fault(&format!("still running {} s after {signal}", limit.as_secs()));
        self.supervisor.signal(Signal::SIGKILL);
        let _ = self.ended(KILL_TIME_MAX);
        Err(late)
    }
}

impl Drop for Local {
    /// After an interruption the supervisor deletes the data, so that the user does not wait for it.
    fn drop(&mut self) {
        if interrupt::is_raised(&self.flag) {
            self.supervisor.leave_to_itself();
            self.dir.disable_cleanup(true);
        }
    }
}

impl Target for Local {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn bootstrap(&self) -> String {
        self.bootstrap.clone()
    }

    fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    fn pid(&self) -> Option<u32> {
        self.supervisor.running()
    }

    fn data_dir(&self) -> Option<PathBuf> {
        Some(self.home.data.clone())
    }

    fn unasked_end(&mut self) -> Option<String> {
        self.ended(Duration::ZERO)
    }

    fn nodes(&self) -> usize {
        1 + self.recipe.other_ports.len()
    }

    fn fail_node(&mut self, address: SocketAddr, signal: Signal) -> Result<(), BenchError> {
        let failed = cluster::fail(&self.home, self.index_of(address)?, signal);
        failed.map_err(|error| self.fault(&format!("sending {signal} to the node at {address}: {error}")))
    }

    fn revive_node(&mut self, address: SocketAddr, signal: Signal) -> Result<bool, BenchError> {
        let revived = cluster::revive(&self.home, self.index_of(address)?, signal);
        revived.map_err(|error| self.fault(&format!("bringing back the node at {address}: {error}")))
    }

    fn start(&mut self) -> Result<(), BenchError> {
        if self.supervisor.running().is_some() && self.unasked_end().is_none() {
            return Err(self.fault("runs already"));
        }
        let pid = self.supervisor.start().map_err(|why| BenchError::target(&self.name, format!("cannot be started: {why}")))?;
        self.watch.pid.store(pid, Ordering::Relaxed);
        Ok(())
    }

    fn stop(&mut self) -> Result<(), BenchError> {
        self.end(Signal::SIGTERM, STOP_TIME_MAX)
    }

    fn kill(&mut self) -> Result<(), BenchError> {
        self.end(Signal::SIGKILL, KILL_TIME_MAX)
    }

    fn wipe(&mut self) -> Result<(), BenchError> {
        self.kill()?;
        fs::remove_dir_all(&self.home.data).map_err(|error| BenchError::host(format!("emptying {}", self.home.data.display()), error))?;
        self.make_data()
    }
}

fn coreline(path: Option<&Path>, settings: &[(String, String)], home: &ServerHome, around: &Surroundings) -> Result<Recipe, BenchError> {
    let path = match path {
        Some(path) => path.to_path_buf(),
        None => around.program.with_file_name("coreline"),
    };
    if !path.is_file() {
        let hint = "build it (cargo build --release -p coreline-broker) or use coreline:PATH";
        return Err(BenchError::Config(format!("no executable {}; {hint}", path.display())));
    }
    let said = interrupt::output(std::process::Command::new(&path).arg("--version"), &around.flag).ok();
    interrupt::check(&around.flag)?;
    let version = said.map(|out| String::from_utf8_lossy(&out.stdout).trim().to_string()).filter(|text| !text.is_empty());
    let sha256 = probe::sha256(&path, &around.flag);
    let listen = settings.iter().find(|(key, _)| key == logins::LISTEN);
    let listen = listen.map_or_else(|| format!("127.0.0.1:{}", home.port), |(_, listeners)| listeners.clone());
    let admin = format!("127.0.0.1:{}", home.second_port);
    let mut argv = vec![path.display().to_string(), "serve".into(), "--admin-listen".into(), admin.clone()];
    match tls::cipher(settings) {
        Some(_) => argv.extend(tls::coreline(home).into_iter().flat_map(|(key, value)| ["--set".into(), format!("{key}={value}")])),
        None => argv.extend(["--listen".into(), listen]),
    }
    argv.extend(["--data-dir".into(), home.data.display().to_string()]);
    let mut settings = settings.to_vec();
    if settings.iter().all(|(key, _)| key != CONNECTIONS.0) {
        settings.push((CONNECTIONS.0.to_string(), CONNECTIONS.1.to_string()));
    }
    for (key, value) in settings.iter().filter(|(key, _)| key != tls::TLS && key != logins::LISTEN) {
        argv.extend(["--set".into(), format!("{key}={value}")]);
    }
    Ok(Recipe { argv, version, sha256, settings, admin: Some(admin), ..Recipe::default() })
}

fn shell(command: &str, home: &ServerHome, flag: &Flag) -> Recipe {
    let sha256 = program_of(command).and_then(|path| probe::sha256(path, flag));
    let command = command.replace("{port}", &home.port.to_string()).replace("{dir}", &home.data.display().to_string());
    let argv = vec!["/bin/sh".into(), "-c".into(), command];
    Recipe { argv, sha256, ..Recipe::default() }
}

/// The executable of a command that begins with a path; unknown for other commands.
fn program_of(command: &str) -> Option<&Path> {
    let command = command.trim_start();
    let program = command.strip_prefix("exec ").unwrap_or(command).split_whitespace().next()?;
    (program.contains('/') && !program.contains(['$', '"', '\'', '`', '(', ';', '=']))
        .then(|| Path::new(program))
        .filter(|path| path.is_file())
}

fn resolve(address: &str) -> Option<SocketAddr> {
    address.to_socket_addrs().ok()?.next()
}

fn last_lines(path: &Path, most: usize) -> String {
    const BYTES_MAX: u64 = 64 * 1024;
    let mut bytes = Vec::new();
    if let Ok(mut file) = fs::File::open(path) {
        let length = file.metadata().map_or(0, |m| m.len());
        let _ = file.seek(SeekFrom::Start(length.saturating_sub(BYTES_MAX)));
        let _ = file.take(BYTES_MAX).read_to_end(&mut bytes);
    }
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(most)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_program_that_a_command_begins_with_is_known() {
        let path = |command| program_of(command).and_then(Path::to_str);
        assert_eq!((path("/bin/sh -c x"), path(" exec /bin/sh {port}")), (Some("/bin/sh"), Some("/bin/sh")));
        for command in ["sh -c x", "/bin/no-such-program {port}", "A=/bin/sh x", "$(/bin/sh)", "", "cd /; ./x", "/bin"] {
            assert_eq!(path(command), None, "{command}");
        }
    }
}
