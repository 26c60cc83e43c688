//! `DiskWatch`: a thread for each guarded node, which looks at its disks until the watch is dropped.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coreline_text::visible::harmless;

use super::room::{self, Disk, Extent};
use super::{Guard, Guarded};
use crate::admin::Admin;
use crate::admin::usage::Partitions;
use crate::interrupt::{self, Flag};

/// Time until a node that has not answered is asked again.
const RETRY: Duration = Duration::from_millis(200);
/// The sizes of more partitions would cost the node too much time. Then only the free space counts.
const PARTITIONS_MAX: u64 = 4_096;

#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    alarm: Arc<OnceLock<String>>,
    ended: Flag,
}

impl DiskWatch {
    /// Returns when each node has had its first look. `topics` are the load's, with their partitions. An alarm also raises `stop`.
    pub(crate) fn start(guard: &Guard, extent: Extent, topics: Partitions, stop: &Flag, flag: &Flag) -> io::Result<DiskWatch> {
        let watch = DiskWatch::default();
        let count: u64 = topics.iter().map(|(_, partitions)| u64::from(*partitions)).sum();
        let topics = Arc::new(if count > PARTITIONS_MAX { Vec::new() } else { topics });
        let (begun, all_begun) = channel::<()>();
        for node in &guard.nodes {
            let looker =
                Looker { node: node.clone(), extent, topics: Arc::clone(&topics), seen: BTreeMap::new(), begun: Some(begun.clone()) };
            let (alarm, ended, stop) = (Arc::clone(&watch.alarm), Arc::clone(&watch.ended), Arc::clone(stop));
            std::thread::Builder::new().name("disk-watch".to_owned()).spawn(move || {
                if let Some(why) = looker.run(&ended) {
                    alarm.get_or_init(|| harmless(&why));
                    stop.store(true, Ordering::Relaxed);
                }
            })?;
        }
        drop(begun);
        if extent != Extent::Endless && !guard.nodes.is_empty() {
            interrupt::on_thread(flag, Duration::ZERO, move || all_begun.recv());
        }
        Ok(watch)
    }

    /// Why the load must stop now.
    pub(crate) fn alarm(&self) -> Option<String> {
        self.alarm.get().cloned()
    }
}

impl Drop for DiskWatch {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
    }
}

/// A node's disks with their reserve.
pub(super) fn disks(admin: &mut Admin, node: i32) -> io::Result<Vec<Disk>> {
    let disks = look(admin, &Vec::new(), None)?;
    let reserve = admin.reserve(node);
    Ok(disks.into_iter().map(|disk| Disk { reserve, ..disk }).collect())
}

fn look(admin: &mut Admin, topics: &Partitions, reserve: Option<u64>) -> io::Result<Vec<Disk>> {
    let disks = admin.usage(Some(topics))?.into_iter().map(|dir| {
        let untold = || io::Error::new(ErrorKind::Unsupported, "Kafka tells it from release 3.3 on");
        let (total, free) = dir.total_and_free.ok_or_else(untold)?;
        Ok(Disk { path: dir.path, total, free, reserve, own: dir.topics.values().fold(0, |sum, bytes| sum.saturating_add(*bytes)) })
    });
    disks.collect()
}

struct Looker {
    node: Guarded,
    extent: Extent,
    topics: Arc<Partitions>,
    /// The first and the last look at each directory.
    seen: BTreeMap<String, [Disk; 2]>,
    /// Dropped after the first attempt.
    begun: Option<Sender<()>>,
}

impl Looker {
    /// Returns the alarm.
    fn run(mut self, ended: &Flag) -> Option<String> {
        loop {
            match self.follow(ended) {
                Ok(alarm) => return Some(alarm),
                // Such a node was admitted only for a small load.
                Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported) => return None,
                Err(_) => self.begun = None,
            }
            interrupt::pause(RETRY, ended).ok()?;
        }
    }

    /// Looks over one connection.
    fn follow(&mut self, ended: &Flag) -> io::Result<String> {
        let (id, mut admin) = (self.node.node.id, self.node.connect(ended)?);
        let reserve = admin.reserve(id);
        loop {
            let mut pause = None;
            for now in look(&mut admin, &self.topics, reserve)? {
                let [first, last] = self.seen.entry(now.path.clone()).or_insert_with(|| [now.clone(), now.clone()]);
                // The topics of an earlier run may have gone only now.
                if now.free > first.free {
                    first.clone_from(&now);
                }
                match room::judge(id, self.extent, [first, last, &now]) {
                    Ok(time) => pause = Some(time.min(pause.unwrap_or(time))),
                    Err(alarm) => return Ok(alarm),
                }
                *last = now;
            }
            self.begun = None;
            interrupt::pause(pause.unwrap_or(RETRY), ended).map_err(|_| interrupt::as_io())?;
        }
    }
}
