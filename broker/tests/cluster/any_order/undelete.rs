//! A topic is deleted and brought back. Its model does not change, whatever happens in between.

use super::world::World;

/// The name under which a topic comes back on its way to its own.
const DETOUR: &str = "found";

impl World {
    /// Meanwhile nodes may be killed, the open transaction may end, and a client may use a new topic with the name.
    pub(super) fn undelete(&mut self, name: &str) {
        let site = self.site(name);
        let id = site.json(&format!("topic describe {name}"))[0]["id"].as_str().unwrap().to_owned();
        // However slow the machine is.
        site.ok(&format!("topic alter {name} --set file.delete.delay.ms=3600000"));
        site.catch_up();
        site.ok(&format!("topic delete {name}"));
        site.wait_for_partitions(name, 0);
        if self.chance(4) {
            self.kill(name);
        }
        let has_successor = self.chance(2);
        if self.chance(2) {
            let commits = self.chance(2);
            self.tell(if commits { "commit while deleted" } else { "abort while deleted" });
            self.site(name).end_transaction(commits);
        }
        if has_successor {
            self.use_successor(name);
        }
        let mut deleted_as = name;
        if self.chance(3) {
            self.tell("by way of another name");
            let site = self.site(name);
            site.ok(&format!("topic undelete {name} --id {id} --as {DETOUR}"));
            site.catch_up();
            site.ok(&format!("topic delete {DETOUR}"));
            site.catch_up();
            deleted_as = DETOUR;
        }
        let partitions = self.topic(name).partitions.len();
        let site = self.site(name);
        // The connections of the model stay open, and remember no position.
        let options = if has_successor { "--replace --execute --ignore-consumers" } else { "" };
        site.ok(&format!("topic undelete {deleted_as} --id {id} --as {name} --no-acls {options}"));
        site.wait_for_partitions(name, partitions);
        site.ok(&format!("topic alter {name} --unset file.delete.delay.ms"));
        self.count(if has_successor { "undeleted in place of a new topic" } else { "undeleted" });
    }

    /// Nothing of the deleted topic may show in a new one with its name, and the other way round.
    fn use_successor(&mut self, name: &str) {
        let own = self.topic(name).clone();
        self.tell("made anew");
        self.create(name);
        self.produce(name);
        self.commit(name);
        self.site(name).check_topic(name);
        *self.topic(name) = own;
    }
}
