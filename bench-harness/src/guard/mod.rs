//! `Guard`: spares a server that this program has not started. It asks before loading one that has traffic, and watches its disks.
//!
//! | file | owns |
//! |---|---|
//! | `room` | how much of a disk a run may take |
//! | `disk_watch` | the threads that look at the disks during a run |
//! | `traffic` | whether other clients use the server |

mod disk_watch;
mod room;
mod traffic;

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use coreline_text::visible::harmless;
use serde::{Deserialize, Serialize};

pub(crate) use disk_watch::DiskWatch;
pub(crate) use room::{Extent, UNWATCHED_BYTES_MAX};

use crate::admin::Admin;
use crate::client::stream::Tls;
use crate::client::topology::{Node, Topology};
use crate::error::BenchError;
use crate::interrupt::{self, Flag};
use crate::target::{Target, contact};

const ADD_YES: &str = "; add --yes to run it anyway";
/// The probe of a disk writes 160 MiB, and a node may keep 640 MiB free.
const PROBE_FREE_BYTES_MIN: u64 = 1 << 30;

// What the user allows. A doc comment would replace the help of the command.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Consent {
    /// Do not ask before loading a running server that has traffic.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Do not watch the free space of a running server. The load can then fill its disks, and its other clients fail.
    #[arg(long)]
    pub(crate) may_fill_disk: bool,
}

/// The nodes whose disks every run of a command watches. A server that the command starts beside them may write to the same disks.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    nodes: Vec<Guarded>,
}

#[derive(Clone, Debug)]
struct Guarded {
    node: Node,
    access: Option<Tls>,
}

impl Guarded {
    fn connect(&self, flag: &Flag) -> io::Result<Admin> {
        Admin::connect_briefly(self.node.address, self.access.as_ref(), flag)
    }
}

impl PartialEq for Guard {
    fn eq(&self, other: &Guard) -> bool {
        self.nodes.iter().map(|own| &own.node).eq(other.nodes.iter().map(|other| &other.node))
    }
}

impl Guard {
    /// Of all nodes of a cluster.
    pub(crate) fn of(topology: &Topology) -> Guard {
        Guard { nodes: topology.nodes.iter().map(|node| Guarded { node: node.clone(), access: topology.access(node) }).collect() }
    }

    /// Takes on a running server before anything is written to it, or refuses it. The command writes up to `bytes`; `None`: no bound.
    pub(crate) fn admit(&mut self, target: &mut dyn Target, consent: Consent, bytes: Option<u64>, flag: &Flag) -> Result<(), BenchError> {
        let name = target.bootstrap();
        let topology = contact::connect(target, flag)?.0.leaders(&[], 1, &Topology::default());
        let nodes = Guard::of(&topology.map_err(|error| contact::failed(&name, flag, error))?).nodes;
        if !consent.may_fill_disk {
            for one in &nodes {
                let disks = one.connect(flag).and_then(|mut admin| disk_watch::disks(&mut admin, one.node.id));
                room::admit(one.node.id, disks.as_deref(), bytes).map_err(|why| contact::failed(&name, flag, harmless(&why)))?;
            }
            self.nodes.extend(nodes.iter().cloned());
        }
        let traffic = if consent.yes { None } else { traffic::find(&nodes, flag) };
        interrupt::check(flag)?;
        let Some(traffic) = traffic else { return Ok(()) };
        let reason = format!("{}, and the load would delay its other clients{ADD_YES}", harmless(&traffic));
        ask(BenchError::target(name, reason), flag)
    }

    /// Whether the disk of this folder may be probed: a running server may have its data there too.
    pub(crate) fn allows_probe(&self, dir: &Path) -> bool {
        let has_room = |space: nix::sys::statvfs::Statvfs| space.blocks_available() * space.fragment_size() >= PROBE_FREE_BYTES_MIN;
        self.nodes.is_empty() || nix::sys::statvfs::statvfs(dir).is_ok_and(has_room)
    }
}

/// Lets the user at a terminal overrule a refusal for traffic, also that of a load host. Any other error is returned.
pub(crate) fn ask(error: BenchError, flag: &Flag) -> Result<(), BenchError> {
    let text = error.to_string();
    let Some(warning) = text.strip_suffix(ADD_YES).filter(|_| io::stdin().is_terminal()) else { return Err(error) };
    let _ = write!(io::stderr(), "coreline-bench: {warning}. Go on? [y/N] ");
    let answer = interrupt::on_thread(flag, Duration::ZERO, || io::stdin().lines().next()).ok_or(BenchError::Interrupted)?;
    if answer.is_some_and(|line| line.is_ok_and(|line| matches!(line.trim(), "y" | "Y" | "yes"))) { Ok(()) } else { Err(error) }
}
