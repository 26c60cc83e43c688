//! `Namespaces`: a private network for one trial, with a namespace per node on a bridge, in which links can be cut in one direction.
//!
//! Nothing is named outside the trial: the namespaces end with the thread and the processes that hold them.

use std::io::Read;
use std::process::{Child, Command, Stdio};

use nix::sched::{CloneFlags, unshare};

/// The address of the bridge, where the trial itself runs.
pub const BRIDGE: &str = "10.77.0.254";

/// The address of a node. Clients are on the bridge itself.
pub fn host(node: usize) -> String {
    format!("10.77.0.{}", node + 1)
}

/// One idle process per node, which holds its namespace until its input is closed.
pub struct Namespaces(Vec<Child>);

/// Runs a trial that enters namespaces. The thread of a test may run further tests, so it stays where it is.
pub fn on_own_thread(trial: fn()) {
    let name = std::thread::current().name().unwrap_or_default().to_owned();
    if let Err(panic) = std::thread::Builder::new().name(name).spawn(trial).unwrap().join() {
        std::panic::resume_unwind(panic);
    }
}

pub fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() { Ok(()) } else { Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr))) }
}

impl Namespaces {
    /// Moves this thread, and all that it starts from now on, into a new network. Fails if the machine does not allow that.
    pub fn enter(nodes: usize) -> Result<Namespaces, String> {
        unshare(CloneFlags::CLONE_NEWNET).map_err(|error| format!("unshare: {error}"))?;
        let ip = |line: &str| run(Command::new("ip").args(line.split(' ')));
        ["link add name bridge0 type bridge", "address add 10.77.0.254/24 dev bridge0", "link set bridge0 up"]
            .into_iter()
            .try_for_each(ip)?;
        let mut namespaces = Namespaces(Vec::new());
        for node in 0..nodes {
            let mut holder = Command::new("unshare");
            holder.args(["--net", "sh", "-c", "echo; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
            namespaces.0.push(holder.spawn().map_err(|error| format!("unshare: {error}"))?);
            let holder = &mut namespaces.0[node];
            // The empty line comes from inside the namespace.
            holder.stdout.as_mut().unwrap().read_exact(&mut [0]).map_err(|error| format!("unshare: {error}"))?;
            ip(&format!("link add name port{node} type veth peer name eth0 netns {}", holder.id()))?;
            ip(&format!("link set port{node} master bridge0 up"))?;
            for line in [&format!("address add {}/24 dev eth0", host(node)), "link set eth0 up", "link set lo up"] {
                run(namespaces.command(node, "ip").args(line.split(' ')))?;
            }
            run(namespaces.command(node, "nft").arg("add table ip trial; add chain ip trial cuts { type filter hook input priority 0; }"))?;
        }
        Ok(namespaces)
    }

    /// A command that runs in a node's namespace.
    pub fn command(&self, node: usize, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.0[node].id())).arg(program);
        command
    }

    /// Drops all packets from one node to another.
    pub fn cut(&self, from: usize, to: usize) {
        run(self.command(to, "nft").arg(format!("add rule ip trial cuts ip saddr {} drop", host(from)))).unwrap();
    }

    /// Leads the connections that a node makes to one `HOST:PORT` to another. Fails if the kernel has no NAT.
    pub fn redirect(&self, node: usize, from: &str, to: &str) -> Result<(), String> {
        let (host, port) = from.split_once(':').expect("an address with a port");
        let chain = "add chain ip trial detours { type nat hook output priority -100; }";
        run(self.command(node, "nft").arg(format!("{chain}; add rule ip trial detours ip daddr {host} tcp dport {port} dnat to {to}")))
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        (0..self.0.len()).for_each(|node| run(self.command(node, "nft").arg("flush chain ip trial cuts")).unwrap());
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // Waiting closes the input first.
        self.0.iter_mut().for_each(|holder| drop(holder.wait()));
    }
}
