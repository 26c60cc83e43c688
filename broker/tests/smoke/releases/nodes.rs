//! Starts brokers on an unpacked archive: one on a data directory or on the folders `disk-1`, `disk-2` and so on, or a cluster on the
//! folders `node-1`, `node-2` and so on.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use coreline_metadata::feature::{CORELINE as CORELINE_VERSION, UNSTORED_ALONE};
use coreline_testkit::Broker;
use coreline_testkit::broker::chosen;
use coreline_testkit::probe::free_port;
use tempfile::TempDir;

use super::state::ask;
use crate::CORELINE;

/// Today's program, or the release's own when its state is written.
pub(crate) fn program() -> Command {
    Command::new(chosen(CORELINE))
}

/// The folders `KIND-1`, `KIND-2` and so on.
fn numbered(data: &Path, kind: &str) -> Vec<PathBuf> {
    (1..).map(|number| data.join(format!("{kind}-{number}"))).take_while(|folder| folder.is_dir()).collect()
}

/// Makes a `journal.memory.dir` with the shared memory that the killed broker has left. The archive has that of `disk-1/journal/ID/` as
/// the file `memory/disk-1/journal/ID`, because its true name depends on where it is unpacked.
pub(crate) fn lay_out_memory(data: &Path) -> TempDir {
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    for disk in numbered(&data.join("memory"), "disk") {
        for left in fs::read_dir(disk.join("journal")).unwrap().map(Result::unwrap) {
            let journal = fs::metadata(data.join(disk.file_name().unwrap()).join("journal").join(left.file_name())).unwrap();
            let name = format!("coreline-{}-{:x}-{:x}", left.file_name().display(), journal.dev(), journal.ino());
            fs::copy(left.path(), memory.path().join(name)).unwrap();
        }
    }
    memory
}

/// Starts all brokers, and returns them with the address of a listener that asks for a login.
pub(crate) fn start(data: &Path, args: &[&str]) -> (Vec<Broker>, String) {
    let mut folders = numbered(data, "node");
    let disks = numbered(data, "disk");
    if folders.is_empty() {
        folders.push(disks.first().map_or(data, PathBuf::as_path).to_owned());
    }
    let mut free = std::iter::repeat_with(|| format!("127.0.0.1:{}", free_port()));
    let [plain, login, between]: [Vec<String>; 3] = std::array::from_fn(|_| free.by_ref().take(folders.len()).collect());
    let has_data = folders[0].join("quorum").exists();
    let serve = |node: usize| {
        let mut command = program();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).env("NO_COLOR", "1");
        command.args(["serve", "--admin-listen", "127.0.0.1:0", "--data-dir"]).arg(&folders[node]).args(args);
        command.args(disks.iter().skip(1).flat_map(|disk| [Path::new("--data-dir"), disk]));
        command.args(["--listen", &format!("PLAINTEXT://{},SASL_PLAINTEXT://{}", plain[node], login[node])]);
        // An archive may be of a broker without logins, which now gets one. A stored mode goes before this.
        if has_data {
            command.args(["--set", "authorization.mode=off"]);
        }
        if folders.len() > 1 {
            command.args(["--cluster-listen", &between[node], "--join", &between.join(","), "--set", "insecure.listeners=CLUSTER"]);
        }
        std::thread::spawn(move || Broker::run(command))
    };
    let starting: Vec<_> = (0..folders.len()).map(serve).collect();
    let started: Vec<_> = starting.into_iter().map(std::thread::JoinHandle::join).collect();
    (started.into_iter().map(Result::unwrap).collect(), login[0].clone())
}

/// Waits until a cluster has raised the feature levels that its release lacked.
pub(crate) fn wait_for_features(broker: &Broker) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let features = ask(broker, &["cluster", "features"]);
        let is_on = |name: &&str| features.iter().any(|feature| feature["name"] == *name && feature["finalized"] == 1);
        if is_on(&CORELINE_VERSION) && UNSTORED_ALONE.iter().all(is_on) {
            return;
        }
        assert!(Instant::now() < deadline, "the levels stay low: {features:?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}
