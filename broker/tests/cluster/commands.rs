//! The commands for topics, records and groups on a cluster: through any node, and right after a node has died.

use coreline_testkit::nodes::Cluster;
use serde_json::Value;

use crate::CORELINE;
use crate::catch_up::catch_up;

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn sorted(text: &str) -> Vec<u32> {
    let mut numbers: Vec<u32> = text.lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

#[test]
fn topics_records_and_groups_work_through_every_node() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let run = |cluster: &Cluster, node, line: &str, input: &str| {
        cluster.try_coreline(node, &line.split(' ').collect::<Vec<_>>(), input).unwrap_or_else(|output| panic!("{output}"))
    };
    let lines = |numbers: std::ops::Range<u32>| numbers.map(|n| format!("{n}:{n}\n")).collect::<String>();
    run(&cluster, 1, "topic create orders -p 6", "");
    catch_up(&cluster);
    run(&cluster, 2, "produce orders -K :", &lines(0..300));
    assert_eq!(sorted(&run(&cluster, 0, "consume orders -e", "")), (0..300).collect::<Vec<_>>());
    let described = json(&run(&cluster, 0, "topic describe orders --json", ""));
    let partitions = described[0]["partitions"].as_array().unwrap();
    assert!(partitions.iter().all(|partition| partition["in_sync"].as_array().unwrap().len() == 3), "{described}");
    assert!((1..=3).all(|id| partitions.iter().filter(|partition| partition["leader"] == id).count() == 2), "{described}");

    // The names are in different partitions of the offsets topic, so every node coordinates some.
    let groups = ["a", "b", "c", "d"];
    for (i, group) in groups.iter().enumerate() {
        assert_eq!(sorted(&run(&cluster, i % 3, &format!("consume orders -g {group} -e"), "")).len(), 300);
    }
    for node in 0..3 {
        run(&cluster, node, &format!("produce made-{node} --create"), "1\n");
        catch_up(&cluster);
        assert_eq!(run(&cluster, node, &format!("consume made-{node} -e"), ""), "1\n");
    }

    let dead = cluster.leader("__consumer_offsets", 1);
    let alive = (dead + 1) % 3;
    cluster.kill(&[dead]);
    assert_eq!(json(&run(&cluster, alive, "group list --json", "")).as_array().unwrap().len(), groups.len());
    run(&cluster, alive, "produce orders -K :", &lines(300..400));
    for group in groups {
        assert_eq!(json(&run(&cluster, alive, &format!("group describe {group} --json"), ""))[0]["total_lag"], 100);
        assert_eq!(sorted(&run(&cluster, alive, &format!("consume orders -g {group} -e"), "")), (300..400).collect::<Vec<_>>());
    }
    let described = json(&run(&cluster, alive, "topic describe orders --json", ""));
    assert_eq!(described[0]["partitions"][0]["offline"].as_array().unwrap().len(), 1, "{described}");
    run(&cluster, alive, "group reset a -o earliest --execute", "");
    assert_eq!(sorted(&run(&cluster, alive, "consume orders -g a -e", "")).len(), 400);
    run(&cluster, alive, "group delete b", "");
    run(&cluster, alive, "topic delete made-0", "");

    cluster.spawn(dead);
    cluster.wait_until_whole();
    assert_eq!(json(&run(&cluster, dead, "group list --json", "")).as_array().unwrap().len(), groups.len() - 1);
    assert!(!run(&cluster, dead, "topic list", "").contains("made-0"));
}
