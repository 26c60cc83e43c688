//! A broker with several listeners on free ports of the loopback address.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use coreline_testkit::{self as testkit, Broker};

use crate::CORELINE;

/// The command for a broker with a PLAINTEXT listener, which becomes `Broker::addr`, and with these, each a name and a protocol.
pub(crate) fn command(data_dir: &Path, listeners: &[(&str, &str)], settings: &[&str]) -> Command {
    let addresses: String = listeners.iter().map(|(name, _)| format!(",{name}://127.0.0.1:0")).collect();
    let protocols: String = listeners.iter().map(|(name, protocol)| format!(",{name}:{protocol}")).collect();
    // Measurements name an optimized build, or a script that starts one under a limit.
    let mut command = testkit::command(&testkit::broker::chosen(CORELINE));
    command.args(["serve", "--shards", "2", "--set", "admin.listen=127.0.0.1:0", "--data-dir"]).arg(data_dir);
    command.args(["--set", &format!("listeners=PLAINTEXT://127.0.0.1:0{addresses}")]);
    command.args(["--set", &format!("listener.security.protocol.map=PLAINTEXT:PLAINTEXT{protocols}")]);
    for setting in settings {
        command.args(["--set", setting]);
    }
    command
}

/// Starts the broker of [`command`].
pub(crate) fn start(data_dir: &Path, listeners: &[(&str, &str)], settings: &[&str]) -> Broker {
    Broker::run(command(data_dir, listeners, settings))
}

/// The same as a service, for which SIGHUP means a reload.
pub(crate) fn start_service(data_dir: &Path, listeners: &[(&str, &str)], settings: &[&str]) -> Broker {
    let (own, mut service) = (command(data_dir, listeners, settings), Command::new("setsid"));
    service
        .arg(own.get_program())
        .args(own.get_args())
        .env("NO_COLOR", "1")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    Broker::run(service)
}

/// The address of a listener other than the first.
pub(crate) fn address(broker: &Broker, listener: &str) -> SocketAddr {
    broker.log.wait_for(&format!("listener {listener} on ")).unwrap().trim().parse().unwrap()
}
