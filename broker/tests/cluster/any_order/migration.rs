//! A migration in waves of one topic, with cancels and cutovers, while both clusters are in use.

use std::collections::{BTreeMap, BTreeSet};

use super::rights::{Migrated, Wave};
use super::site::Site;
use super::world::{World, nodes_of};

const CUTOVER: &str = "--cutover --quiet-time 0 --watch 0";

pub(super) struct Migration {
    pub(super) target: Site,
    /// The closed topics on the target.
    copies: BTreeMap<String, Copy>,
    rules: Migrated,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Copy {
    Sound,
    /// The source has been deleted, shrunk or trimmed since. The manual's remedy is to cancel the copy.
    Spoiled,
}

enum Command {
    Once,
    CutOver,
    Cancel,
}

impl Migration {
    pub(super) fn has_copy_of(&self, name: &str) -> bool {
        self.copies.contains_key(name)
    }
}

impl World {
    /// Copies a topic until it has caught up, and perhaps opens it on the target.
    pub(super) fn migrate(&mut self, name: &str, cuts_over: bool) {
        if !self.first.topics.contains_key(name) {
            return self.tell("it has moved already");
        }
        let migration = self.migration.get_or_insert_with(|| {
            let target = Site::start(self.seed, nodes_of(self.seed), self.home.path().join("backups-of-target"), self.planted);
            Migration { target, copies: BTreeMap::new(), rules: Migrated::default() }
        });
        if migration.copies.get(name) == Some(&Copy::Spoiled) {
            self.cancel_migration(name);
        }
        if !cuts_over {
            self.run_migrate(name, &Command::Once);
            self.migration.as_mut().unwrap().copies.insert(name.to_owned(), Copy::Sound);
            return self.count("copied");
        }
        // A cutover waits for all transactions of the source.
        let commits = self.chance(2);
        self.first.end_transaction(commits);
        let said = self.run_migrate(name, &Command::CutOver);
        let migration = self.migration.as_mut().unwrap();
        migration.copies.remove(name);
        migration.target.adopt(name, self.first.topics.remove(name).unwrap(), &said);
        self.count("cut over");
    }

    pub(super) fn cancel_migration(&mut self, name: &str) {
        if self.migration.as_mut().and_then(|migration| migration.copies.remove(name)).is_none() {
            return self.tell("it has no copy");
        }
        self.run_migrate(name, &Command::Cancel);
        self.migration.as_mut().unwrap().target.wait_for_partitions(name, 0);
        self.count("cancelled");
    }

    pub(super) fn spoil_copy(&mut self, name: &str) {
        if let Some(copy) = self.migration.as_mut().and_then(|migration| migration.copies.get_mut(name)) {
            *copy = Copy::Spoiled;
        }
    }

    /// Runs the command after its dry run, checks what it has done to the rules of both sides, and returns all that it has printed.
    fn run_migrate(&mut self, name: &str, command: &Command) -> String {
        let verify = if self.chance(3) { "--verify" } else { "" };
        let options = match command {
            Command::Once => format!("--once {verify}"),
            Command::CutOver => format!("{CUTOVER} {verify}"),
            Command::Cancel => "--cancel".to_owned(),
        };
        self.tell(&format!("migrate {name} {options}"));
        let mut line = format!("migrate --from {} --topic {name} {options}", self.first.addresses());
        let Migration { target, rules, .. } = self.migration.as_mut().unwrap();
        let mut planned = target.run(&format!("{line} --dry-run"));
        // The operator has given a right on the target that the source has taken away since.
        if planned.code != Some(0) && planned.err.contains("--keep-rights") {
            line += " --keep-rights";
            planned = target.run(&format!("{line} --dry-run"));
        }
        let dry_run = planned.err.clone() + &planned.ok();
        let done = target.run(&line);
        let said = done.err.clone() + &done.ok();
        let after = target.listed_rules();
        let wave = Wave {
            source: &self.first.rules,
            before: &target.rules,
            after: &after,
            open: &BTreeSet::from_iter(target.topics.keys().cloned()),
            opened: matches!(command, Command::CutOver).then_some(name),
            is_cancel: matches!(command, Command::Cancel),
            dry_run: &dry_run,
        };
        rules.follow(&wave).unwrap_or_else(|broken| panic!("{broken}"));
        target.rules = after;
        self.first.check_rules();
        said
    }
}
