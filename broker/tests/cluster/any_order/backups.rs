//! Backups, restores of one topic into a cluster in use, and the replacement of a whole cluster by its backup.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::model::{Fate, Topic};
use super::queue::{QUEUE, repeats_announced};
use super::rights::Rules;
use super::schemas::Versions;
use super::site::Site;
use super::world::{World, nodes_of};

/// What a restore must bring back.
#[derive(Clone)]
pub(super) struct Backup {
    place: PathBuf,
    number: u64,
    topics: BTreeMap<String, Topic>,
    rules: Rules,
    /// Only the first site has any.
    schemas: Versions,
    /// It is of the migration's target.
    is_of_target: bool,
}

impl Backup {
    fn restore_line(&self) -> String {
        format!("backup restore {} --backup {}", self.place.display(), self.number)
    }
}

impl World {
    /// Backs up the site that serves this topic.
    pub(super) fn back_up(&mut self, name: &str) {
        let is_of_target = !self.first.topics.contains_key(name);
        let schemas = if is_of_target { Versions::new() } else { self.registry.versions.clone() };
        let site = self.site(name);
        let made = site.json(&format!("backup create {}", site.place.display()));
        let number = made.get(0).unwrap_or(&made)["backup"].as_u64().unwrap();
        let mut topics = site.topics.clone();
        topics.values_mut().for_each(|topic| topic.end_transaction(Fate::Aborted));
        let backup = Backup { place: site.place.clone(), number, topics, rules: site.rules.clone(), schemas, is_of_target };
        self.tell(&format!("backup {number}"));
        self.backups.push(backup);
    }

    /// The backups of the topic's site that have it, oldest first.
    pub(super) fn backups_of(&self, name: &str) -> impl Iterator<Item = &Backup> {
        let is_of_target = !self.first.topics.contains_key(name);
        self.backups.iter().filter(move |backup| backup.is_of_target == is_of_target && backup.topics.contains_key(name))
    }

    /// The newest of those, or sometimes an earlier one.
    fn draw_backup(&mut self, name: &str) -> Option<Backup> {
        let mut own = Vec::from_iter(self.backups_of(name).cloned());
        if own.len() > 1 && self.chance(3) { Some(self.pick(&own)) } else { own.pop() }
    }

    /// Deletes the topic, and puts in its place what a backup has of it or of another topic. No rule may change by that.
    pub(super) fn restore(&mut self, name: &str) {
        let Some(backup) = self.draw_backup(name) else { return self.back_up(name) };
        let saved = Vec::from_iter(backup.topics.keys().cloned());
        let original = if self.chance(4) { self.pick(&saved) } else { name.to_owned() };
        let others = Vec::from_iter(saved.iter().filter(|other| **other != original).cloned());
        // A backup also has the topics that a migration has left behind, and those would have to be excluded too.
        let choice = if original != name {
            format!("--topic {original} --as {name} --no-acls")
        } else if self.chance(2) && self.migration.is_none() {
            format!("--exclude {}", others.join(","))
        } else {
            format!("--topic {name}")
        };
        let has_other_schemas = self.registry.contradicts(&backup.schemas);
        let line = format!("{} {choice} {}", backup.restore_line(), if has_other_schemas { "--no-schemas" } else { "" });
        self.tell(&format!("restore backup {} of {:?} {choice}", backup.number, backup.place.file_name().unwrap()));
        self.delete(name);

        let busy = self.site(name).topics.iter().find(|(other, topic)| *other != name && topic.queue.is_some());
        let busy = busy.map(|(other, _)| other.clone()).filter(|_| self.chance(3));
        let site = self.site(name);
        if let Some(other) = &busy {
            site.join_queue(other);
        }
        let planned = site.run(&format!("{line} --dry-run")).result();
        let mut done = site.run(&line);
        assert_eq!(planned.is_ok(), done.code == Some(0), "the dry run gave {planned:?}, and the restore said: {}", done.err);
        if busy.is_some() {
            site.leave_queue();
            if done.code != Some(0) {
                done = site.run(&line);
            }
        }
        // The disk may have the deleted topic's records under the same id.
        if site.is_disk_away && done.code != Some(0) && done.err.contains("offline") {
            self.count("restore refused");
            return self.create(name);
        }
        let said = done.err.clone() + &done.ok();
        site.adopt(name, backup.topics[&original].clone(), &said);
        // Beside a worker, the share group may be left out, and the restore must say so.
        if busy.is_some() && site.topics[name].queue.is_some() && said.contains(&format!("left out the offsets of group '{QUEUE}'")) {
            site.rewind_queue(name);
        }
        site.check_rules();
        if !has_other_schemas {
            self.follow_restored_schemas(&backup.schemas);
        }
        self.count("restored");
    }

    /// The first cluster is lost, and a new one gets its backup. Topic ids and producer ids come along.
    pub(super) fn replace_first_site(&mut self) {
        if self.migration.is_some() {
            return self.tell("not during a migration");
        }
        let name = self.first.topics.keys().next().unwrap().clone();
        if self.backups.is_empty() || self.chance(2) {
            self.back_up(&name);
        }
        let backup = self.draw_backup(&name).unwrap();
        self.tell(&format!("by backup {} of {:?}", backup.number, backup.place.file_name().unwrap()));
        let place = format!("backups-{}", self.next_serial());
        self.first = Site::start(self.seed, nodes_of(self.seed), self.home.path().join(place), self.planted);
        let done = self.first.run(&backup.restore_line());
        let said = done.err.clone() + &done.ok();
        for (name, topic) in backup.topics {
            self.first.adopt(&name, topic, &said);
        }
        self.first.rules = backup.rules;
        self.first.check_rules();
        self.follow_replaced_schemas(backup.schemas);
        self.count("replaced");
    }
}

impl Site {
    /// Takes the model of a topic that a command has brought here. `said` is all that the command has printed.
    pub(super) fn adopt(&mut self, name: &str, mut topic: Topic, said: &str) {
        if let Some(queue) = &mut topic.queue {
            queue.repeats_announced += repeats_announced(said);
        }
        self.wait_for_partitions(name, topic.partitions.len());
        self.topics.insert(name.to_owned(), topic);
    }
}
