//! The console of one node shows and drains the others, and goes on when one of them dies.

use coreline_testkit::nodes::Cluster;

use crate::CORELINE;
use crate::visitor::Visitor;

#[test]
fn one_console_serves_three_nodes_through_the_loss_of_one() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let (visitor, id) = (Visitor::of(&cluster.log(0)), cluster.id(2));
    visitor.change("create-topic", "topic=t&partitions=3").is(200, "No records here");
    (0..3).for_each(|n| drop(visitor.change("produce", &format!("topic=t&partition={n}&value={n}")).is(200, "Sent to")));
    cluster.wait_until_whole();
    visitor.change("drain-node", &format!("node={id}")).is(200, "safe to stop").is(200, &format!("resume-node?node={id}"));
    let shows_load = |page: String| if page.contains("Busiest shard") { Ok(()) } else { Err(page) };
    cluster.wait_for("the load of the nodes", |_| shows_load(visitor.get("/balance").0));
    cluster.kill(&[2]);
    cluster.wait_for("the overview to name the dead node", |_| {
        let page = visitor.get("/").0;
        if ["is not healthy", "is down", "2 of 3"].iter().all(|part| page.contains(part)) { Ok(()) } else { Err(page) }
    });
    assert_eq!(visitor.get("/records?topic=t").values(), ["2", "1", "0"]);
    visitor.get("/topics").is(200, "under-replicated");
    visitor.get("/latency").is(200, &format!("Node {id} is left out"));
}
