//! `coreline debug bundle`: one archive with what a report of a problem needs, from a running or a stopped node on this host.
//!
//! It reads no file of the data directory, and no key. A part that cannot be had is named in `summary.txt` and stops nothing.

mod secrets;

use std::fmt::Write;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use coreline_cli::failure::Failure;
use coreline_cli::inspect::{self, Files};
use coreline_client::local::SOCKET_NAME;
use coreline_dataplane::time;
use coreline_metadata::config::{Config, print};
use coreline_tuning::Facts;
use coreline_tuning::sysfs::Root;
use flate2::write::GzEncoder;
use nix::unistd::{AccessFlags, access};

use super::preflight::trial;

/// The file with the settings.
pub(super) const SETTINGS: &str = "settings.toml";
/// Longest wait for each answer of the broker.
const PATIENCE: Duration = Duration::from_secs(10);
/// So much of the end of a log file is taken.
const LOG_BYTES_MAX: u64 = 4 << 20;
/// Most entries of the data directory that are listed.
const LISTED_MAX: usize = 20_000;

/// What to collect, and where to.
#[derive(Debug)]
pub struct Bundle {
    /// The node's configuration, or what is wrong with it.
    pub config: Result<Config, String>,
    /// Its data directory, if that is known.
    pub data_dir: Option<PathBuf>,
    /// A file with its standard error.
    pub log: Option<PathBuf>,
    /// The archive.
    pub output: Option<PathBuf>,
}

/// The files so far, and one line for each that is missing.
#[derive(Default)]
struct Collected {
    files: Files,
    missing: String,
}

impl Collected {
    fn add(&mut self, name: &str, text: Result<String, String>) {
        match text {
            Ok(text) => drop(self.files.insert(name.to_owned(), text)),
            Err(why) => self.missing += &format!("left out: {name}: {why}\n"),
        }
    }
}

/// Writes the archive and returns the report.
pub fn write(bundle: &Bundle) -> Result<String, Failure> {
    let log = bundle.log.as_ref().map(|path| end_of(path).map_err(|error| Failure::Usage(format!("--log {}: {error}", path.display()))));
    let (log, now_ms) = (log.transpose()?, time::now_ms());
    let now = |format: &str| coreline_text::dates::utc(now_ms, format).unwrap_or_default();
    let name = format!("coreline-bundle-{}", now("%Y%m%dT%H%M%SZ"));
    // In a container, the current directory is seldom writable.
    let folder = if access(".", AccessFlags::W_OK).is_ok() { PathBuf::new() } else { std::env::temp_dir() };
    let path = bundle.output.clone().unwrap_or_else(|| folder.join(format!("{name}.tar.gz")));
    let failed = |error| Failure::Failed(format!("cannot write {}: {error}; name another file with --output", path.display()));
    let file = File::options().write(true).create_new(true).mode(0o600).open(&path).map_err(failed)?;
    if let Err(problems) = &bundle.config {
        eprintln!("{problems}");
    }
    let Collected { mut files, missing } = collect(bundle, log);
    files.insert("summary.txt".into(), format!("coreline {}, collected at {}\n{missing}", super::VERSION, now("%F %T%.3f UTC")));
    for (name, text) in &mut files {
        if name.ends_with(".log") {
            *text = secrets::without_secrets(text, bundle.config.as_ref().ok());
        }
        *text = secrets::without_logins(text);
    }
    pack(file, &name, &files, now_ms.unsigned_abs() / 1_000).inspect_err(|_| drop(fs::remove_file(&path))).map_err(failed)?;
    let names = files.into_keys().collect::<Vec<_>>().join(", ");
    Ok(format!("{missing}wrote {}: {names}\nIt names hosts, users, topics and clients, but has no secrets or records.\n", path.display()))
}

fn collect(bundle: &Bundle, log: Option<String>) -> Collected {
    let (mut all, config, data_dir) = (Collected::default(), bundle.config.as_ref().ok(), bundle.data_dir.as_deref());
    let unknown = || "the data directory is not known; add --data-dir".to_owned();
    let socket = config.and_then(|config| config.operator_socket.as_ref()).map(PathBuf::from).or(data_dir.map(|dir| dir.join(SOCKET_NAME)));
    if let Err(why) = socket.ok_or_else(unknown).and_then(|socket| ask_broker(&mut all, &socket)) {
        all.add("health, latency, metrics and the broker's own log", Err(why));
        if let Some(config) = config {
            let reasons = [trial::of_files(config), trial::of_host(config)].concat().join("\n");
            let found = if reasons.is_empty() { "found nothing that would stop a start" } else { &reasons };
            all.add("start-check.txt", Ok(format!("{found}\n")));
        }
    }
    if !all.files.contains_key(SETTINGS) {
        // The error may quote a line with a secret.
        all.add(SETTINGS, config.map(print::toml).ok_or_else(|| "the configuration is invalid; `coreline config` says why".into()));
    }
    match log.ok_or(()).or_else(|()| output_of(Command::new("journalctl").args(["-q", "-u", "coreline", "-n", "10000", "-o", "short-iso"])))
    {
        Err(_) if all.files.keys().any(|name| name.ends_with(".log")) => {}
        log => all.add("service.log", log.map_err(|why| format!("journalctl: {why}; name a file with --log"))),
    }
    let place = std::path::absolute(data_dir.unwrap_or(Path::new("."))).unwrap_or_default();
    let facts = Facts::read_for(&Root::at("/"), &place.to_string_lossy());
    let mut check = serde_json::json!({ "findings": coreline_tuning::report(&facts), "facts": facts });
    // It may hold passwords, such as that of a boot over iSCSI.
    check["facts"]["kernel_command_line"].take();
    all.add("host-check.json", Ok(format!("{check:#}\n")));
    all.add("files.txt", data_dir.ok_or_else(unknown).and_then(|dir| listing(dir).map_err(|error| format!("{}: {error}", dir.display()))));
    all
}

fn ask_broker(all: &mut Collected, socket: &Path) -> Result<(), String> {
    match inspect::files(socket, PATIENCE).map_err(|failure| failure.sentence().unwrap_or_default().to_owned())? {
        Some(files) => all.files.extend(files),
        None => all.add("metrics and the broker's own log", Err("the broker runs an older release".into())),
    }
    let program = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    for (name, words) in
        [("health.json", "health --json"), ("latency.json", "latency --last 15m --json"), ("latency.txt", "latency --last 15m")]
    {
        let mut command = Command::new(&program);
        command.arg("cluster").args(words.split(' ')).args(["--timeout", &PATIENCE.as_secs().to_string(), "--local"]).arg(socket);
        all.add(name, output_of(&mut command));
    }
    Ok(())
}

/// What a command prints, whatever its exit code: that of `cluster health` is 1 when it matters most.
fn output_of(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| error.to_string())?;
    if output.stdout.is_empty() {
        return Err(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("no output").to_owned());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The last whole lines of a text file.
fn end_of(path: &Path) -> io::Result<String> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    let skipped = file.metadata()?.len().saturating_sub(LOG_BYTES_MAX);
    if skipped > 0 {
        file.seek(SeekFrom::Start(skipped))?;
    }
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    // Segments end in `.log` too. A log that was rotated by truncation may have a run of zeros, but no other control bytes.
    if bytes.iter().any(|byte| (1..=6).contains(byte)) {
        return Err(io::Error::other("it is not text; name the file with the broker's standard error"));
    }
    Ok(String::from_utf8_lossy(&bytes).split_inclusive('\n').skip(usize::from(skipped > 0)).collect())
}

/// Sizes and names, level by level.
fn listing(dir: &Path) -> io::Result<String> {
    let sorted = |dir: &Path, most: usize| -> io::Result<Vec<PathBuf>> {
        let mut paths: Vec<_> = fs::read_dir(dir)?.flatten().take(most).map(|entry| entry.path()).collect();
        paths.sort();
        Ok(paths)
    };
    let (mut paths, mut text, mut next) = (sorted(dir, LISTED_MAX)?, String::new(), 0);
    while let Some(path) = paths.get(next).cloned() {
        next += 1;
        // A running broker removes files.
        let Ok(found) = path.symlink_metadata() else { continue };
        let _ = writeln!(text, "{:>14} {}", found.len(), path.display());
        if found.is_dir() {
            paths.extend(sorted(&path, LISTED_MAX - paths.len()).unwrap_or_default());
        }
    }
    Ok(if paths.len() == LISTED_MAX { text + "further files are left out\n" } else { text })
}

fn pack(file: File, folder: &str, files: &Files, now_s: u64) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, flate2::Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now_s);
        archive.append_data(&mut header, format!("{folder}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish().map(drop)
}
