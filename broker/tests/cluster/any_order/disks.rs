//! What happens to nodes and their disks: kills, a partition's folder moved by hand, and disks that leave and return.

use std::fs;
use std::os::unix::fs::symlink;

use coreline_testkit::client::{Failed, TIMEOUT, text};
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};

use super::model::Stored;
use super::site::Site;
use super::world::World;

impl World {
    /// `kill -9` of one node or of all, and their next start.
    pub(super) fn kill(&mut self, name: &str) {
        let nodes = self.site(name).nodes;
        let victims = if self.chance(3) { Vec::from_iter(0..nodes) } else { vec![self.below(nodes)] };
        self.tell(&format!("nodes {victims:?}"));
        let site = self.site(name);
        site.cluster.kill(&victims);
        victims.iter().for_each(|node| site.spawn(*node));
        site.wait_until_whole();
    }

    /// While a node is stopped, a partition's folder goes to its other disk, or out of both with a link in its place.
    pub(super) fn move_folder(&mut self, name: &str) {
        let partitions = self.topic(name).partitions.len();
        let partition = self.below(partitions);
        let nodes = self.site(name).nodes;
        let node = self.below(nodes);
        let outside = format!("outside-{}", self.next_serial());
        let outside = Some(self.home.path().join(outside)).filter(|_| self.chance(3));
        self.tell(&format!("partition {partition} of node {node}{}", if outside.is_some() { ", with a link" } else { "" }));
        let site = self.site(name);
        let folder = format!("{}-{partition}", site.json(&format!("topic describe {name}"))[0]["id"].as_str().unwrap());
        site.cluster.stop(node);
        let places = site.disks(node).map(|disk| disk.join("topics").join(&folder));
        // A partition without records may have no folder.
        if let Some(at) = places.iter().position(|place| place.exists()) {
            let target = outside.clone().unwrap_or_else(|| places[1 - at].clone());
            fs::create_dir_all(target.parent().unwrap()).unwrap();
            fs::rename(&places[at], &target).unwrap();
            if outside.is_some() {
                symlink(&target, &places[at]).unwrap();
            }
        }
        site.spawn(node);
        site.wait_until_whole();
    }

    /// A node's second disk has this topic and leaves. Meanwhile the topic is replaced and written to. Then the disk returns.
    pub(super) fn with_disk_away(&mut self, name: &str) {
        let nodes = self.site(name).nodes;
        let node = self.below(nodes);
        let restores = self.chance(2) && self.backups_of(name).next().is_some();
        let keeps_topic = nodes > 1 && self.chance(3);
        self.tell(&format!("of node {node}"));
        let site = self.site(name);
        // Its markers could not be written to an offline partition.
        site.end_transaction(true);
        site.separate(node, name);
        let [_, disk] = site.disks(node);
        let shelf = disk.with_extension("away");
        site.cluster.stop(node);
        fs::rename(&disk, &shelf).unwrap();
        site.is_disk_away = true;
        site.spawn(node);
        site.wait_until_live();
        if keeps_topic {
            self.tell("the topic stays");
        } else if restores {
            self.restore(name);
        } else {
            self.make_anew(name);
        }
        self.produce(name);
        let site = self.site(name);
        site.cluster.stop(node);
        fs::rename(&shelf, &disk).unwrap();
        site.is_disk_away = false;
        site.spawn(node);
        site.wait_until_whole();
    }

    /// The only disk with some acknowledged records leaves, and an unclean election goes on without them. When the disk returns, its
    /// node must keep them for the operator, who writes them again.
    pub(super) fn with_only_copy_away(&mut self, name: &str) {
        let topic = self.topic(name).clone();
        // Compaction and a tier would act on the records that are cut later. Once in a seed, because it takes six restarts.
        if self.site(name).nodes < 3 || topic.was_compacted || topic.is_tiered || self.counts.contains_key("tail kept") {
            return self.tell("not here");
        }
        let last = self.below(3);
        let [elected, other] = [1, 2].map(|step| (last + step) % 3);
        let key = self.draw_key();
        let partition = key % topic.partitions.len();
        let mut tail = Vec::from_iter((0..3).map(|_| self.draw_record(key)));
        self.tell(&format!("partition {partition} of node {last}"));
        self.spoil_copy(name);
        let site = self.site(name);
        site.end_transaction(true);
        site.ok(&format!("topic alter {name} --set min.insync.replicas=1"));
        (0..3).for_each(|node| site.separate(node, name));
        site.wait_until_whole();
        [elected, other].into_iter().for_each(|node| site.restart_with_disk(node, false));
        site.write(name, partition, &mut tail);
        site.restart_with_disk(last, false);
        site.restart_with_disk(elected, true);
        site.cluster
            .wait_for("the unclean election", |cluster| cluster.try_coreline(elected, &["cluster", "elect", "--unclean", "--execute"], ""));
        site.wait_for_partitions(name, topic.partitions.len());
        let record = self.draw_record(key);
        self.append(name, partition, vec![record]);
        let site = self.site(name);
        [other, last].into_iter().for_each(|node| site.restart_with_disk(node, true));
        site.wait_until_whole();
        site.ok(&format!("topic alter {name} --unset min.insync.replicas"));
        let [_, disk] = site.disks(last);
        let printed = site.ok(&format!("log lost {}", disk.display()));
        let kept = printed.lines().map(|line| {
            let record: serde_json::Value = serde_json::from_str(line).unwrap();
            let text = |field: &str| record[field].as_str().map(str::to_owned);
            Stored { offset: record["offset"].as_i64().unwrap(), key: text("key").unwrap(), value: text("value") }
        });
        assert_eq!(Vec::from_iter(kept), tail, "an acknowledged record is lost with the tail of {name}-{partition}");
        fs::remove_dir_all(disk.join("lost/tails")).unwrap();
        self.append(name, partition, tail);
        self.count("tail kept");
    }
}

impl Site {
    /// Restarts a node, and meanwhile its second disk returns or leaves.
    fn restart_with_disk(&mut self, node: usize, has_disk: bool) {
        let [_, disk] = self.disks(node);
        let shelf = disk.with_extension("away");
        self.cluster.stop(node);
        if has_disk { fs::rename(&shelf, &disk) } else { fs::rename(&disk, &shelf) }.unwrap();
        self.spawn(node);
        self.wait_until_live();
    }

    /// Waits until all replicas are in sync, and lets the preferred ones lead, so that readers get the logs of a node that has returned.
    fn wait_until_whole(&mut self) {
        self.cluster.wait_until_whole();
        if self.nodes > 1 {
            // It fails while a preferred replica is out of sync, as it is after its node has stood still.
            self.cluster.wait_for("the preferred leaders", |cluster| cluster.try_coreline(0, &["cluster", "elect"], ""));
            self.catch_up();
        }
        self.reconnect();
    }

    /// Waits until every node knows all nodes as live.
    fn wait_until_live(&mut self) {
        self.reconnect();
        for node in 0..self.nodes {
            let address = self.cluster.address(node);
            let nodes = self.nodes;
            self.retry("all nodes", async |client| match client.metadata(&address).await?.brokers.len() {
                live if live == nodes => Ok(()),
                _ => Err(Failed::TimedOut),
            });
        }
    }

    /// Moves a node's replicas of one topic to its second disk, and all others to the first.
    fn separate(&mut self, node: usize, name: &str) {
        let address = self.cluster.address(node);
        let disks = self.disks(node).map(|disk| disk.display().to_string());
        self.retry("the moves between disks", async |client| {
            let described = client.call(&address, 4, &DescribeLogDirsRequest::default().with_topics(None), TIMEOUT).await?;
            let mut moves = Vec::new();
            for disk in &described.results {
                for topic in disk.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
                    let wanted = &disks[usize::from(topic.name.as_str() == name)];
                    if disk.log_dir.as_str() != wanted {
                        let partitions = topic.partitions.iter().map(|partition| partition.partition_index).collect();
                        let topics = vec![AlterReplicaLogDirTopic::default().with_name(topic.name.clone()).with_partitions(partitions)];
                        moves.push(AlterReplicaLogDir::default().with_path(text(wanted)).with_topics(topics));
                    }
                }
            }
            if moves.is_empty() {
                return Ok(());
            }
            client.call(&address, 2, &AlterReplicaLogDirsRequest::default().with_dirs(moves), TIMEOUT).await?;
            Err(Failed::TimedOut)
        });
    }
}
