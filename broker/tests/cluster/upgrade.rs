//! The trial that upgrades a cluster of an older release node by node under load. `tests/releases/upgrade.sh` runs it.
//!
//! With one new node and with two, the controller is killed and stopped until each version has been elected and has served.

use std::collections::BTreeSet;

use coreline_testkit::nodes::{Cluster, report};
use coreline_testkit::transactor::Transactor;

use crate::CORELINE;
use coreline_testkit::traffic::Traffic;

const LEDGER: &str = "ledger";
/// After a kill the odds are even, so a version that wins none of these cannot win.
const ELECTIONS_MAX: usize = 40;

struct Upgrade {
    traffic: Traffic,
    cluster: Cluster,
    old: String,
    /// The nodes below this index run the new program.
    upgraded: usize,
    /// One of each protocol.
    transactors: [Transactor; 2],
    committed: Vec<String>,
    restarts: usize,
}

#[test]
#[ignore = "long: needs the program of an older release: run tests/releases/upgrade.sh"]
fn a_cluster_is_upgraded_node_by_node_under_load() {
    let mut trial = Upgrade::start(std::env::var("CORELINE_OLD_BINARY").expect("CORELINE_OLD_BINARY names the older program"));
    for node in 0..3 {
        trial.upgraded += 1;
        trial.restart(node, false);
        let mut to_win = if node < 2 { BTreeSet::from(["old", "new"]) } else { BTreeSet::from(["new"]) };
        for election in 0..ELECTIONS_MAX {
            let (before, kills) = (trial.cluster.controller(), election % 2 == 0);
            trial.restart(before, kills);
            let after = trial.cluster.controller();
            let [before, after] = [before, after].map(|node| if node < trial.upgraded { "new" } else { "old" });
            let end = if kills { "killed" } else { "stopped" };
            report(&format!("{} of 3 upgraded: {before} controller {end}, {after} controller serves", trial.upgraded));
            to_win.remove(after);
            if to_win.is_empty() {
                break;
            }
            // A follower keeps its random election timeout until it stands. With a long one, the only node of its version would never win.
            if election % 4 == 3 {
                trial.restart(if node == 0 { 0 } else { 2 }, false);
            }
        }
        assert!(to_win.is_empty(), "with {} new nodes, never elected: {to_win:?}", trial.upgraded);
    }
    trial.finish();
}

#[test]
#[ignore = "long: needs the program of an older release: run tests/releases/upgrade.sh"]
fn topics_that_are_deleted_during_an_upgrade_come_back() {
    use crate::backup::{attempt, produce, records, run};
    let mut cluster = Cluster::empty(CORELINE);
    cluster.program = Some(std::env::var("CORELINE_OLD_BINARY").expect("CORELINE_OLD_BINARY names the older program"));
    cluster.found(3);
    run(&cluster, "config set broker all log.segment.delete.delay.ms=1h");
    run(&cluster, "topic create t0 t1 t2 back -p 2");
    crate::catch_up::catch_up(&cluster);
    ["t0", "t1", "t2", "back"].into_iter().for_each(|topic| produce(&cluster, topic, 0..50));
    cluster.program = None;
    for node in 0..3 {
        for line in [&format!("topic delete t{node} back"), "topic undelete back"] {
            run(&cluster, line);
        }
        cluster.stop(node);
        cluster.spawn(node);
        cluster.wait_until_whole();
    }
    cluster.wait_for("the return", |cluster| attempt(cluster, "topic undelete t? --execute"));
    cluster.wait_until_whole();
    ["t0", "t1", "t2", "back"].into_iter().for_each(|topic| assert_eq!(records(&cluster, topic).len(), 50, "{topic}"));
}

impl Upgrade {
    fn start(old: String) -> Upgrade {
        let mut cluster = Cluster::with_real_timeouts(CORELINE);
        cluster.program = Some(old.clone());
        cluster.arguments = ["--set", "transaction.state.log.num.partitions=3"].map(String::from).into();
        // Unequal enough for other layouts than the older release knows.
        cluster.shards = vec![1, 4, 5];
        cluster.found(3);
        cluster.coreline(&["topic", "create", LEDGER, "-p", "3"]);
        let traffic = Traffic::start(&mut cluster);
        let transactors =
            [("tv1", false), ("tv2", true)].map(|(id, is_tv2)| Transactor::start(&cluster.sockets, id, is_tv2, 600_000).unwrap());
        Upgrade { traffic, cluster, old, upgraded: 0, transactors, committed: Vec::new(), restarts: 0 }
    }

    /// Restarts a node inside open transactions. Clients must make progress without it and with it, and each node must take a change.
    fn restart(&mut self, node: usize, kills: bool) {
        self.restarts += 1;
        let (cluster, round) = (&mut self.cluster, self.restarts);
        let commits = !round.is_multiple_of(3);
        for (transactor, partition) in [0, 1].into_iter().flat_map(|transactor| (0..3).map(move |partition| (transactor, partition))) {
            let value = format!("{round} {transactor} {partition}");
            self.transactors[transactor].write(LEDGER, partition, &value).unwrap();
            self.committed.extend(commits.then_some(value));
        }
        if kills {
            cluster.kill(&[node]);
        } else {
            cluster.stop(node);
        }
        self.traffic.wait_for_progress(cluster);
        cluster.program = (node >= self.upgraded).then(|| self.old.clone());
        cluster.spawn(node);
        cluster.wait_until_whole();
        // Gives it partitions to lead again, so that records are copied between the versions in both directions.
        cluster.wait_for("the preferred leaders", |cluster| cluster.try_coreline(node, &["cluster", "elect"], ""));
        self.transactors.iter_mut().for_each(|transactor| transactor.end(commits).unwrap());
        for through in 0..3 {
            let value = (1_000_000_000 + 3 * round + through).to_string();
            // A leader of an earlier release cannot tell that nothing is deleted.
            let set = ["config", "set", "topic", LEDGER, &format!("retention.ms={value}"), "--execute"];
            cluster.wait_for("a change of a setting", |cluster| cluster.try_coreline(through, &set, ""));
            cluster.wait_for("the setting on another node", |cluster| {
                let found = cluster.try_coreline((through + 1) % 3, &["config", "get", "topic", LEDGER, "retention.ms"], "")?;
                if found.trim() == value { Ok(()) } else { Err(found) }
            });
        }
        cluster.wait_for("health", |cluster| cluster.try_coreline(node, &["cluster", "health"], ""));
        self.traffic.wait_for_progress(cluster);
    }

    fn finish(mut self) {
        self.traffic.finish(&mut self.cluster);
        self.committed.sort_unstable();
        self.cluster.wait_for("exactly the committed transactions", |cluster| {
            let read = cluster.try_coreline(0, &["consume", LEDGER, "-e", "-f", "%v\\n"], "")?;
            let mut read: Vec<&str> = read.lines().collect();
            read.sort_unstable();
            if read == self.committed { Ok(()) } else { Err(format!("read {read:?}, committed {:?}", self.committed)) }
        });
        let logs: String = (0..3).map(|node| self.cluster.log(node)).collect();
        let verdicts: Vec<&str> = logs.lines().filter(|line| line.contains("is on probation")).collect();
        assert!(verdicts.is_empty(), "a sound node was accused: {verdicts:#?}");
        report(&format!("{} records of transactions checked after {} restarts", self.committed.len(), self.restarts));
    }
}
