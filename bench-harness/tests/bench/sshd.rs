//! `Hosts`: load hosts for one test, each an `sshd` with its own network, processes, users and monotonic clock.
//!
//! Keys, known hosts and both configurations are in the test's directory. The hosts cannot see the leader's folder.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use coreline_testkit::machine::{has, skipped};
use coreline_testkit::namespaces::{self, Namespaces};
use coreline_testkit::process::Ended;
use coreline_testkit::waiting::wait_until;
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::beside;

/// The leader's address, and the broker's.
pub(crate) const BRIDGE: &str = "10.77.0.254";
const NAMES: [&str; 2] = ["a", "b"];
/// When `unshare` is killed, all processes of its host end.
const APART: [&str; 6] = ["--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--time"];
/// Runs in the host's home, with the leader's folder as its argument.
const BOOT: &str = "mount -t tmpfs none /run && mkdir /run/sshd && mount -t tmpfs none \"$0\" && mount --bind passwd /etc/passwd && \
    exec \"$(command -v sshd)\" -D -e -f \"$PWD/sshd_config\"";

pub(crate) struct Hosts {
    pub(crate) bench: &'static Path,
    servers: Vec<Ended>,
    namespaces: Namespaces,
    dir: TempDir,
}

/// An `ssh` of the leader, or a load tester on a host.
pub(crate) struct Process {
    pub(crate) pid: Pid,
    /// Its command line and its environment.
    pub(crate) words: String,
}

impl Hosts {
    /// Moves this thread into a new network. `None` if this machine cannot do that.
    pub(crate) fn start(count: usize) -> Option<Hosts> {
        let bench = beside::bench()?;
        ["sshd", "ssh", "ssh-keygen", "ip", "nft"].into_iter().all(has).then_some(())?;
        let entered = namespaces::run(Command::new("unshare").args(APART).arg("true")).and_then(|()| Namespaces::enter(count));
        let namespaces = entered.map_err(|why| skipped(&format!("this machine allows no namespaces: {why}"))).ok()?;
        namespaces::run(Command::new("ip").args(["link", "set", "lo", "up"])).expect("its own network");
        let mut hosts = Hosts { bench, servers: Vec::new(), namespaces, dir: tempfile::tempdir().expect("a directory") };
        fs::create_dir(hosts.desk()).expect("a folder");
        hosts.configure_ssh(count);
        (0..count).for_each(|host| hosts.boot(host));
        Some(hosts)
    }

    /// The leader's folder.
    pub(crate) fn desk(&self) -> PathBuf {
        self.dir.path().join("desk")
    }

    pub(crate) fn home(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// For `ssh -F`.
    pub(crate) fn config(&self) -> PathBuf {
        self.dir.path().join("ssh_config")
    }

    fn configure_ssh(&self, count: usize) {
        let dir = self.dir.path().display();
        for key in ["user_key", "host_key"] {
            let mut command = Command::new("ssh-keygen");
            namespaces::run(command.args(["-q", "-t", "ed25519", "-N", "", "-f", key]).current_dir(&self.dir)).expect("a key");
        }
        let host_key = fs::read_to_string(self.dir.path().join("host_key.pub")).expect("made");
        fs::write(self.dir.path().join("known_hosts"), format!("10.77.0.* {host_key}")).expect("a file");
        let names = (0..count).map(|host| format!("Host {}\nHostName {}\n", NAMES[host], namespaces::host(host)));
        let common = format!(
            "Host *\nUser load\nIdentityFile {dir}/user_key\nIdentitiesOnly yes\nIdentityAgent none\nStrictHostKeyChecking yes\n\
             UserKnownHostsFile {dir}/known_hosts\nGlobalKnownHostsFile /dev/null\nKexAlgorithms curve25519-sha256\n"
        );
        fs::write(self.config(), names.collect::<String>() + &common).expect("a file");
    }

    fn boot(&mut self, host: usize) {
        let dir = self.dir.path().display();
        let name = NAMES[host];
        let home = self.home(name);
        let address = namespaces::host(host);
        fs::create_dir_all(home.join("bin")).expect("a folder");
        std::os::unix::fs::symlink(self.bench, home.join("bin/coreline-bench")).expect("a link");
        let users = format!("load:*:0:0::{dir}/{name}:/bin/sh\nsshd:*:100:65534::/run/sshd:/usr/sbin/nologin\n");
        fs::write(home.join("passwd"), users).expect("a file");
        let config = format!(
            "ListenAddress {address}\nHostKey {dir}/host_key\nAuthorizedKeysFile {dir}/user_key.pub\nPidFile none\nStrictModes no\n\
             UsePAM no\nAuthenticationMethods publickey\nSetEnv PATH={dir}/{name}/bin:/usr/bin:/bin\n"
        );
        fs::write(home.join("sshd_config"), config).expect("a file");
        let mut command = self.namespaces.command(host, "unshare");
        // Days apart, so that a start by the wrong clock never comes.
        command.args(APART).arg(format!("--monotonic={}", 100_000 * host)).args(["sh", "-c", BOOT]).arg(self.desk()).current_dir(&home);
        let mut server = Ended::logging_to(&mut command, File::create(home.join("log")).expect("a file")).expect("it runs");
        wait_until("sshd", || {
            assert!(matches!(server.0.try_wait(), Ok(None)), "{:?}", fs::read_to_string(home.join("log")));
            TcpStream::connect((address.as_str(), 22)).is_ok()
        });
        self.servers.push(server);
    }

    /// The processes of this test's runs.
    pub(crate) fn processes(&self) -> Vec<Process> {
        let own = self.dir.path().to_string_lossy();
        let process = |entry: fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
            let read = |file: &str| fs::read(entry.path().join(file)).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
            let line = read("cmdline").filter(|line| line.contains("load-host"))?;
            // Only this test's network has its processes.
            let network = fs::read_link(entry.path().join("ns/net")).ok()?;
            let words = if self.has_network(&network) { line + &read("environ")? } else { return None };
            words.contains(&*own).then_some(Process { pid, words })
        };
        fs::read_dir("/proc").expect("Linux").flatten().filter_map(process).collect()
    }

    fn has_network(&self, network: &Path) -> bool {
        let holders = self.servers.iter().map(|server| server.0.id().to_string()).chain(["thread-self".to_owned()]);
        holders.filter_map(|holder| fs::read_link(format!("/proc/{holder}/ns/net")).ok()).any(|own| own == network)
    }
}
