//! A coordinator's metrics count the lag as the command does, also in logs that other nodes lead, and both say when they cannot.

use coreline_testkit::nodes::Cluster;

use crate::CORELINE;
use crate::catch_up::catch_up;
use crate::signs::{get, run};

#[test]
fn trimmed_logs_and_missing_offsets_count_alike_on_three_nodes() {
    let mut cluster = Cluster::start(CORELINE, 3);
    run(&cluster, 0, "topic create t -p 3 -r 1").unwrap();
    catch_up(&cluster);
    cluster.wait_until_whole();
    for partition in ["0", "1", "2"] {
        cluster.try_coreline(0, &["produce", "t", "-p", partition], &"x\n".repeat(10)).unwrap();
    }
    for line in ["offsets commit g t:0=1 t:1=2", "group reset q --share -t t:0 --to 1 --execute", "topic trim t -o 6"] {
        run(&cluster, 0, line).unwrap();
    }
    let shows = |cluster: &Cluster, series: &[&str], words: &str| {
        let through = cluster.running()[0];
        let metrics = cluster.running().into_iter().map(|node| get(cluster, node, "/metrics")).collect::<Result<String, _>>()?;
        let mut found = Vec::from_iter(metrics.lines().filter_map(|line| line.strip_prefix("kafka_consumergroup_lag")));
        found.sort_unstable();
        let described = run(cluster, through, "group describe g q")?;
        if found == series && described.matches(words).count() == 2 { Ok(()) } else { Err(format!("{found:?}\n{described}")) }
    };
    let series = [r#"{consumergroup="g",topic="t"} 12"#, r#"{consumergroup="q",topic="t"} 12"#];
    cluster.wait_for("the same lag", |cluster| shows(cluster, &series, "total lag 12"));
    let leader = cluster.leader("t", 2);
    cluster.kill(&[leader]);
    cluster.wait_for("a lag that is not known", |cluster| shows(cluster, &[], "total lag at least 8, not known in 1 partition"));
}

#[test]
fn a_stopped_group_reads_all_that_an_added_partition_still_has_from_any_coordinator() {
    let mut cluster = Cluster::start(CORELINE, 3);
    for line in ["topic create t -p 2", "offsets commit g t:0=10", "topic add-partitions t --to 3"] {
        run(&cluster, 0, line).unwrap();
        catch_up(&cluster);
    }
    cluster.wait_until_whole();
    for partition in ["0", "1", "2"] {
        cluster.try_coreline(0, &["produce", "t", "-p", partition], &"x\n".repeat(10)).unwrap();
    }
    run(&cluster, 0, "topic trim t -o 6").unwrap();
    let has_group = |node: &usize| get(&cluster, *node, "/metrics").unwrap().contains("consumergroup=\"g\"");
    let coordinator = (0..3).find(has_group).unwrap();
    cluster.kill(&[coordinator]);
    cluster.wait_for("the records of the added partition alone", |cluster| {
        let read = run(cluster, cluster.running()[0], "consume t -g g -o end -e --no-commit -f %p:%o,")?;
        if read.trim() == "2:6,2:7,2:8,2:9," { Ok(()) } else { Err(read) }
    });
}
