//! Starts brokers on an unpacked archive: one on a data directory, or a cluster on the folders `node-1`, `node-2` and so on.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use super::common::Broker;

/// Today's program, or the release's own when its state is written.
pub(crate) fn program() -> Command {
    Command::new(std::env::var_os("CORELINE_INTEROP_BINARY").unwrap_or(env!("CARGO_BIN_EXE_coreline").into()))
}

/// Starts all brokers, and returns them with the address of a listener that asks for a login.
pub(crate) fn start(data: &Path, args: &[&str]) -> (Vec<Broker>, String) {
    let mut folders: Vec<_> = (1..).map(|node| data.join(format!("node-{node}"))).take_while(|folder| folder.is_dir()).collect();
    if folders.is_empty() {
        folders.push(data.to_owned());
    }
    // Below the ephemeral range, so that no outgoing connection takes one.
    let ports = (30_000 + std::process::id() % 100 * 20..32_768).map(|port| format!("127.0.0.1:{port}"));
    let mut free = ports.filter(|address| TcpListener::bind(address).is_ok());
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
