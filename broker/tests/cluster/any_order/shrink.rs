//! A shrink: its dry run foretells the result, a refusal leaves the topic open, and groups skip nothing.

use serde_json::Value;

use super::model::Resumption;
use super::queue::QUEUE;
use super::world::World;

impl World {
    pub(super) fn shrink(&mut self, name: &str) {
        let from = self.topic(name).partitions.len();
        if from == 1 {
            return self.tell("it has one partition");
        }
        let divisors = Vec::from_iter((1..from).filter(|to| from.is_multiple_of(*to)));
        let to = if self.chance(4) { 1 + self.below(from - 1) } else { self.pick(&divisors) };
        let ignores_keys = self.chance(3);
        let line = format!("topic shrink {name} --to {to} --json{}", if ignores_keys { " --ignore-keys" } else { "" });
        self.tell(&line);
        let site = self.site(name);
        let has_transaction = site.transaction.is_some();
        let planned = site.run(&format!("{line} --dry-run")).result();
        let done = site.run(&format!("{line} --execute")).result();
        let topic = self.topic(name);
        // Compaction may remove the cause of a refusal between the two.
        let may_differ = topic.was_compacted && planned.is_err();
        assert!(planned.is_ok() == done.is_ok() || may_differ, "the dry run gave {planned:?}, and the shrink {done:?}");
        assert!(!topic.is_tiered || done.is_err(), "a tiered topic is shrunk");
        match done {
            Ok(plan) => self.follow_shrink(name, to, &serde_json::from_str(&plan).unwrap(), ignores_keys),
            Err(refusal) => {
                let mixes_keys = !divisors.contains(&to) || topic.has_scattered_keys();
                let has_cause = has_transaction || topic.is_tiered || (mixes_keys && (topic.is_compacted || !ignores_keys));
                assert!(has_cause, "a shrink is refused without a cause: {refusal}");
                self.count("shrink refused");
                self.tell("refused");
                self.produce(name);
            }
        }
    }

    /// Moves the model by the offsets that the command has printed, as the manual tells users to.
    fn follow_shrink(&mut self, name: &str, to: usize, plan: &Value, ignores_keys: bool) {
        self.count("shrunk");
        self.spoil_copy(name);
        let shift = |row: &Value| row["new_start"].as_i64().unwrap() - row["start"].as_i64().unwrap();
        let shifts = Vec::from_iter(plan["partitions"].as_array().unwrap().iter().map(shift));
        let read_twice = |group: &str| {
            let row = plan["groups"].as_array().unwrap().iter().find(|row| row["group"] == group);
            row.map_or(0, |row| row["read_twice"].as_u64().unwrap())
        };
        let site = self.site(name);
        site.wait_for_partitions(name, to);
        let committed = site.committed(name, to);
        let topic = self.topic(name);
        for (group, resumptions) in topic.resumptions(to, &shifts) {
            let mut repeated = 0;
            for (index, Resumption { first_unread, read }) in resumptions {
                let offset = committed.get(&group).and_then(|offsets| offsets.get(&index));
                let offset = *offset.unwrap_or_else(|| panic!("{name}-{index}: a shrink has lost the offset of group {group}"));
                assert!(first_unread.is_none_or(|unread| offset <= unread), "{name}-{index}: group {group} skips {first_unread:?}");
                repeated += read.iter().filter(|was_read| **was_read >= offset).count() as u64;
            }
            assert!(repeated <= read_twice(&group), "{name}: group {group} reads {repeated} records again, unannounced: {plan}");
        }
        topic.offsets = committed;
        topic.shrink(to, &shifts);
        if ignores_keys && !topic.is_compacted {
            topic.accept_order();
        }
        if let Some(queue) = &mut topic.queue {
            queue.repeats_announced += read_twice(QUEUE);
        }
    }
}
