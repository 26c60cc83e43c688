//! `Ledger`: what the applications were told, and the checks of it against what the topics hold in the end. No I/O.

use std::collections::{BTreeMap, BTreeSet};

/// A record that a reader of committed records finds.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) value: String,
}

/// One of the topics that have had the name.
#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) records: Vec<Stored>,
    /// By reader and partition: the offset below which it must have got everything.
    pub(super) passed: BTreeMap<(String, i32), i64>,
}

#[derive(Debug)]
struct Commit {
    group: String,
    /// It tells the topic, of which a client knows only the name.
    last_value: String,
    partition: i32,
    offset: i64,
    /// Earlier shrinks. Offsets from before and after one cannot be compared.
    shrinks: u32,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// In the order in which they were heard.
    pub(super) acknowledged: Vec<String>,
    aborted: BTreeSet<String>,
    got: BTreeMap<String, BTreeSet<String>>,
    commits: Vec<Commit>,
    /// The number of partitions of each consumer.
    pub(super) assigned: BTreeMap<String, usize>,
    pub(super) running: BTreeSet<String>,
    /// Those that have ended by themselves, and are not started again yet.
    pub(super) ended: Vec<String>,
    pub(super) shrinks: u32,
    pub(super) faults: Vec<String>,
}

impl Ledger {
    /// Takes a line of a program.
    pub(super) fn hear(&mut self, line: &str) {
        match line.split(' ').collect::<Vec<_>>()[..] {
            [_, "acknowledged", value] => self.acknowledged.push(value.to_owned()),
            [_, "aborted", value] => _ = self.aborted.insert(value.to_owned()),
            [_, "failed", _] => {}
            [name, "got", value] => _ = self.got.entry(name.to_owned()).or_default().insert(value.to_owned()),
            [name, "committed", value, partition, offset] => self.commits.push(Commit {
                group: name.to_owned(),
                last_value: value.to_owned(),
                partition: partition.parse().unwrap(),
                offset: offset.parse().unwrap(),
                shrinks: self.shrinks,
            }),
            [name, "assigned", count] => _ = self.assigned.insert(name.to_owned(), count.parse().unwrap()),
            [name, "stopped"] => _ = self.running.remove(name),
            [name, "ended", ..] => {
                self.running.remove(name);
                self.ended.push(name.to_owned());
                self.faults.push(line.to_owned());
            }
            _ => self.faults.push(format!("a program says: {line}")),
        }
    }

    pub(super) fn has_got(&self, name: &str, value: &str) -> bool {
        self.got.get(name).is_some_and(|values| values.contains(value))
    }

    /// All faults, with the first example of each kind and client.
    pub(super) fn judge(&self, topics: &[Topic]) -> Vec<String> {
        let mut homes: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
        for (index, topic) in topics.iter().enumerate() {
            topic.records.iter().for_each(|record| _ = homes.entry(&record.value).or_default().insert(index));
        }
        let mut faults = self.faults.clone();
        let lost = Vec::from_iter(self.acknowledged.iter().filter(|value| !homes.contains_key(value.as_str())));
        faults.extend(lost.first().map(|first| format!("{} acknowledged records are lost, first {first}", lost.len())));
        faults.extend(
            self.aborted.iter().find(|value| homes.contains_key(value.as_str())).map(|value| format!("{value} was aborted, and is read")),
        );
        let mut of_clients = BTreeMap::new();
        for (topic, ((name, partition), passed)) in topics.iter().flat_map(|topic| topic.passed.iter().map(move |entry| (topic, entry))) {
            let below = topic.records.iter().filter(|record| record.partition == *partition && record.offset < *passed);
            for record in below.filter(|record| !self.has_got(name, &record.value)) {
                of_clients.entry((name, "skip")).or_insert_with(|| format!("{name} has skipped {record:?}"));
            }
        }
        let mut highest = BTreeMap::new();
        for Commit { group, last_value, partition, offset, shrinks } in &self.commits {
            // A record that was sent again after a deletion may be in two topics.
            let Some(home) = homes.get(last_value.as_str()).filter(|homes| homes.len() == 1) else { continue };
            if let Some(before) = highest.insert((group, home, partition, shrinks), offset).filter(|before| *before > offset) {
                let fault = format!("the committed offset of {group} in partition {partition} went back from {before} to {offset}");
                of_clients.entry((group, "back")).or_insert(fault);
            }
        }
        faults.extend(of_clients.into_values());
        faults
    }
}

#[test]
fn each_kind_of_fault_is_found_and_a_new_topic_begins_anew() {
    let topic = |values: &[&str]| Topic {
        records: (0..).zip(values).map(|(offset, value)| Stored { partition: 0, offset, value: (*value).to_owned() }).collect(),
        passed: [(("g".to_owned(), 0), 2)].into(),
    };
    let judge = |lines: &str| {
        let mut ledger = Ledger::default();
        lines.split(", ").for_each(|line| ledger.hear(line));
        ledger.judge(&[topic(&["a", "b", "c"]), topic(&["x"])]).join("; ")
    };
    let sound = "p acknowledged a, p aborted y, p failed z, g got a, g got b, g committed b 0 2, g got x, g committed x 0 1";
    assert_eq!(judge(sound), "");
    for (lines, fault) in [
        (format!("{sound}, p acknowledged d"), "are lost, first d"),
        (format!("{sound}, p aborted c"), "c was aborted"),
        (format!("{sound}, g committed a 0 1"), "went back from 2 to 1"),
        (format!("{sound}, p ended fatal"), "p ended fatal"),
        (sound.replace("g got a, ", ""), "g has skipped"),
    ] {
        assert!(judge(&lines).contains(fault), "{lines}: {}", judge(&lines));
    }
}
