//! The backups that releases have written: today's program verifies them, restores them and adds to them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use coreline_testkit::{Broker, cli, dir, surface};

use super::state::{self, ask};
use super::{AGELESS, nodes};
use crate::CORELINE;

/// The lines of a state that a restore brings back, whatever its options.
fn restorable(state: &str) -> String {
    let is_kept = |line: &&str| ["record ", "partition ", "offset "].iter().any(|kind| line.starts_with(kind));
    state.lines().filter(is_kept).map(|line| format!("{line}\n")).collect()
}

/// Verifies all backups in a place, and checks that an empty node gets this state from the newest.
fn restore(place: &str, expected: &str) {
    let data = dir();
    // A new node with a listener for logins enforces ACLs, and has none yet.
    let (brokers, login) = nodes::start(data.path(), &[&["--shards", "1", "--set", "super.users=User:ANONYMOUS"], &AGELESS[..]].concat());
    ask(&brokers[0], &["backup", "verify", place]);
    ask(&brokers[0], &["backup", "restore", place]);
    if let Some(text) = state::differences(&restorable(expected), &restorable(&state::of(&brokers[0], &login))) {
        panic!("restored from {place}: {text}");
    }
    brokers.into_iter().for_each(Broker::stop);
}

fn names(folder: &Path) -> BTreeSet<String> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn a_backup_that_a_release_wrote_is_restored_and_built_on() {
    let mut seen = 0;
    for release in surface::releases() {
        let data = dir();
        let archive = release.join("cluster.tar.zst");
        if archive.exists() {
            state::unpack(&archive, data.path());
        }
        let folder = data.path().join("backup");
        let Some(place) = folder.to_str().filter(|_| folder.is_dir()) else { continue };
        seen += 1;
        restore(place, &state::file(&release.join("cluster.state.zst")));

        let released_packs = names(&folder.join("packs"));
        let (brokers, login) = nodes::start(data.path(), &[&["--shards", "1"], &AGELESS[..]].concat());
        ask(&brokers[0], &["cluster", "health", "--wait"]);
        cli::run(CORELINE, brokers[0].addr, &["produce", "orders"], "after the upgrade\n").ok();
        ask(&brokers[0], &["backup", "create", place, "--keep", "1"]);
        let now = state::of(&brokers[0], &login);
        brokers.into_iter().for_each(Broker::stop);
        assert!(now.contains("after the upgrade"));
        // Packs that the new backup did not need would have gone with the old backups.
        assert!(!names(&folder.join("packs")).is_disjoint(&released_packs), "the new backup has copied everything again");
        restore(place, &now);
    }
    assert!(seen >= 1, "no release has left a backup");
}
