//! A share group from its first record to its deletion: on the command line, in the console and in the metrics.

use coreline_testkit::cli;

use crate::CORELINE;
use crate::visitor::Node;

#[test]
fn a_share_group_is_read_shown_reset_and_deleted() {
    let node = Node::start(&["share.coordinator.state.topic.num.partitions=2", "offsets.topic.num.partitions=2"]);
    let (visitor, run) = (node.visitor(), |line: &str| node.run(line, ""));
    let refuses = |line: &str, code, why| cli::run(CORELINE, node.broker.addr, &Vec::from_iter(line.split(' ')), "").fails(code, why);
    run("topic create jobs -p 1");
    node.run("produce jobs", (0..10).map(|n| format!("{n}\n")).collect::<String>());
    run("group reset workers --share -t jobs --to 1 --execute");
    // More often than the delivery limit: the rest of the batch must not be acquired.
    (1..7).for_each(|n| assert_eq!(run("consume jobs -g workers --share -n 1"), format!("{n}\n")));
    assert!(run("group describe workers").contains("Empty, share, 0 members, assignor simple, coordinator 1, total lag 3"));
    assert!(node.broker.http("GET /metrics HTTP/1.1").1.contains("kafka_consumergroup_lag{consumergroup=\"workers\",topic=\"jobs\"} 3\n"));
    visitor.get("/group?group=workers").is(200, "Start offset").is(200, "at=7");
    assert_eq!(run("consume jobs -g workers --share -e"), "7\n8\n9\n");
    run("group reset workers --shift -2 --execute");
    assert_eq!(run("consume jobs -g workers --share -e"), "8\n9\n");

    refuses("consume jobs -g workers", 1, "--share for a share group");
    refuses("consume jobs -g workers --share -o earliest", 2, "group reset");
    refuses("offsets delete workers jobs:0", 2, "whole topics");
    run("offsets commit readers jobs:0=1");
    refuses("consume jobs -g readers --share", 1, "another type");

    assert_eq!(run("consume jobs -g late --share -e"), "");
    run("config set group workers share.auto.offset.reset=earliest");
    for forget in ["offsets delete workers jobs", "group delete workers"] {
        run(forget);
        assert_eq!(run("consume jobs -g workers --share -n 2"), "0\n1\n", "{forget}");
    }
    run("topic delete jobs");
    run("group delete workers late readers");
    assert_eq!(run("group list"), "");
}
