//! The manual's recipe for two sites and a third voter, on real processes: what the commands say and refuse, and the loss of a site.

use coreline_testkit::nodes::Cluster;

use crate::CORELINE;
use crate::operate::{fails, ok, run};

const FOUR_REPLICAS: [&str; 2] = ["default.replication.factor=4", "offsets.topic.replication.factor=4"];

/// Nodes 1 and 2 are in `east`, 3 and 4 in `west`, and 5 only votes.
fn spawn(cluster: &mut Cluster, node: usize) {
    let own = [format!("node.id={}", node + 1), format!("broker.rack={}", ["east", "east", "west", "west", "third"][node])];
    let settings = own.into_iter().chain(FOUR_REPLICAS.map(String::from)).chain((node == 4).then(|| "cordoned.log.dirs=*".to_owned()));
    cluster.arguments = settings.flat_map(|setting| ["--set".to_owned(), setting]).collect();
    cluster.spawn(node);
}

fn wait_for_words(cluster: &mut Cluster, line: &str, words: &str) -> String {
    cluster.wait_for(words, |cluster| {
        let said = run(cluster, line).unwrap_or_else(|said| said);
        if said.contains(words) { Ok(said) } else { Err(said) }
    })
}

#[test]
fn two_sites_and_a_third_voter_keep_every_record_when_a_site_is_lost() {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.shards = vec![1; 5];
    let all = [(); 5].map(|()| cluster.add());
    for node in all {
        cluster.set_join(node, &all);
        spawn(&mut cluster, node);
    }
    cluster.wait_until_whole();
    wait_for_words(&mut cluster, "topic create probe -r 5 --dry-run", "1 of the 5 broker(s) are cordoned");
    fails(&cluster, "topic create three -c min.insync.racks=3", "in 2 rack(s): east, west");
    fails(&cluster, "cluster health --without-rack north", "they are in east, third, west");
    ok(&cluster, "config set broker all leader.racks=east,west");
    ok(&cluster, "topic create clicks -p 2");
    ok(&cluster, "topic create orders -p 2 -c min.insync.racks=2");
    for topic in ["clicks", "orders"] {
        cluster.wait_for("a record", |cluster| cluster.try_coreline(0, &["produce", topic], "before\n"));
        assert!(cluster.leader(topic, 0) < 2 && cluster.leader(topic, 1) < 2);
    }
    let said = wait_for_words(&mut cluster, "cluster health --without-rack east", "the quorum goes on, with 2 of 3 voters");
    assert!(said.contains("of 4 partitions, 2 stop and 0 could lose") && said.contains("stop: below min.insync.racks"), "{said}");
    assert!(ok(&cluster, "cluster health --without-rack third").contains("0 stop and 0 could lose"));
    assert!(!ok(&cluster, "cluster health --wait").contains("more racks"));
    assert_eq!(ok(&cluster, "cluster balance"), "nothing to move\n");
    fails(&cluster, "topic replicas orders 1 --execute", "min.insync.racks is 2");

    cluster.kill(&[0, 1]);
    cluster.wait_for("a write in the west", |cluster| cluster.try_coreline(2, &["produce", "clicks"], "after\n"));
    wait_for_words(&mut cluster, "cluster health", "too few racks in sync for 2 partitions (orders:0, orders:1)");
    ok(&cluster, "topic alter orders --set min.insync.racks=1");
    cluster.wait_for("a write in one rack", |cluster| cluster.try_coreline(2, &["produce", "orders"], "after\n"));
    for topic in ["clicks", "orders"] {
        let read = ok(&cluster, &format!("consume {topic} -e"));
        assert!(read.contains("before") && read.contains("after"), "{topic}: {read}");
    }
}
