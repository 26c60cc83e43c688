//! Counts the connections between nodes with different numbers of shards.

use coreline_testkit::machine;
use coreline_testkit::nodes::{Cluster, report};

use crate::CORELINE;

#[test]
fn nodes_with_15_16_and_17_shards_have_at_most_300_connections() {
    if !machine::allows_open_files(4096) {
        return;
    }
    let mut cluster = Cluster::empty(CORELINE);
    cluster.shards = vec![15, 16, 17];
    cluster.arguments = ["--set=journal.file.bytes=1048576", "--set=journal.sync.mode=flush"].map(String::from).into();
    cluster.found(3);
    // Round robin would need a connection for each of the 480 followers.
    cluster.coreline(&["topic", "create", "t", "-p", "240", "-r", "3", "-c", "min.insync.replicas=3"]);
    let records: String = (0..1000).map(|key| format!("{key} x\n")).collect();
    cluster.wait_for("records on all replicas", |cluster| cluster.try_coreline(0, &["produce", "t", "-f", "%k %v\\n"], &records));
    let port = |node| cluster.address_for_nodes(node).rsplit(':').next().unwrap().parse::<u16>().unwrap();
    let addresses = [0, 1, 2].map(|node| format!("0100007F:{:04X}", port(node)));
    let count = cluster.wait_for("few connections", |_| {
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let sockets = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let count = sockets.filter(|socket| socket[3] == "01" && addresses.iter().any(|address| address == socket[1])).count();
        if (100..=300).contains(&count) { Ok(count) } else { Err(format!("{count} connections")) }
    });
    report(&format!("{count} connections between nodes with 15, 16 and 17 shards"));
}
