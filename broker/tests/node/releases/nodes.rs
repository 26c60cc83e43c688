//! Starts brokers on an unpacked archive: one on a data directory, or a cluster on the folders `node-1`, `node-2` and so on.

use std::path::Path;
use std::process::{Command, Stdio};

use coreline_testkit::Broker;
use coreline_testkit::broker::chosen;
use coreline_testkit::probe::free_port;

use crate::CORELINE;

/// Today's program, or the release's own when its state is written.
pub(crate) fn program() -> Command {
    Command::new(chosen(CORELINE))
}

/// Starts all brokers, and returns them with the address of a listener that asks for a login.
pub(crate) fn start(data: &Path, args: &[&str]) -> (Vec<Broker>, String) {
    let mut folders: Vec<_> = (1..).map(|node| data.join(format!("node-{node}"))).take_while(|folder| folder.is_dir()).collect();
    if folders.is_empty() {
        folders.push(data.to_owned());
    }
    let mut free = std::iter::repeat_with(|| format!("127.0.0.1:{}", free_port()));
    let [plain, login, between]: [Vec<String>; 3] = std::array::from_fn(|_| free.by_ref().take(folders.len()).collect());
    let serve = |node: usize| {
        let mut command = program();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).env("NO_COLOR", "1");
        command.args(["serve", "--admin-listen", "127.0.0.1:0", "--data-dir"]).arg(&folders[node]).args(args);
        command.args(["--listen", &format!("PLAINTEXT://{},SASL_PLAINTEXT://{}", plain[node], login[node])]);
        if folders.len() > 1 {
            command.args(["--cluster-listen", &between[node], "--join", &between.join(","), "--set", "insecure.listeners=CLUSTER"]);
        }
        std::thread::spawn(move || Broker::run(command))
    };
    let starting: Vec<_> = (0..folders.len()).map(serve).collect();
    let started: Vec<_> = starting.into_iter().map(std::thread::JoinHandle::join).collect();
    (started.into_iter().map(Result::unwrap).collect(), login[0].clone())
}
