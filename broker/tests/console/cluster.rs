//! The console of one node shows and drains the others, and goes on when one of them dies.

use coreline_testkit::nodes::Cluster;
use coreline_testkit::probe::free_port;

use crate::CORELINE;
use crate::visitor::Visitor;

#[test]
fn one_console_serves_three_nodes_through_the_loss_of_one() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let (visitor, id) = (Visitor::of(&cluster.log(0)), cluster.id(2));
    visitor.change("create-topic", "topic=t&partitions=3").is(200, "created");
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

    let other = cluster.id(1);
    cluster.kill(&[1]);
    let page = cluster.wait_for("the overview to lack a majority", |_| {
        let page = visitor.get("/").0;
        if page.contains("the metadata quorum has no leader") { Ok(page) } else { Err(page) }
    });
    assert!(
        page.matches(&format!("node {other} does not answer")).count() <= 1 && page.contains("Controller</dt><dd><bdi>none<"),
        "{page}"
    );
}

#[test]
fn lists_have_what_the_other_nodes_tell_and_name_the_one_that_cannot_be_reached() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let (visitor, id) = (Visitor::of(&cluster.log(0)), cluster.id(2));
    let run = |cluster: &Cluster, line: &str| cluster.try_coreline(0, &Vec::from_iter(line.split(' ')), "");
    run(&cluster, "topic create t -p 3").unwrap();
    (0..4).for_each(|group| drop(cluster.wait_for("a commit", |cluster| run(cluster, &format!("offsets commit shop-{group} t:0=0")))));
    let ready = |cluster: &Cluster| run(cluster, &format!("ready {}", cluster.admin_address(2)));
    cluster.stop(2);
    assert!(ready(&cluster).is_err_and(|said| said.contains("no answer")));
    cluster.arguments.extend(["--advertise".to_owned(), format!("127.0.0.1:{}", free_port())]);
    cluster.spawn(2);
    cluster.wait_for("its start", ready);
    let lacks = |said: String, parts: [&str; 2]| if parts.iter().all(|part| said.contains(part)) { Ok(()) } else { Err(said) };
    cluster.wait_for("the page", |_| lacks(visitor.get("/groups").0, ["shop-", &format!("The groups of node {id} are left out")]));
    cluster.wait_for("the node to lead again", |cluster| {
        run(cluster, "cluster elect")?;
        lacks(visitor.get("/records?topic=t").0, ["No record could be read", &format!("The records of node {id} are left out")])
    });
    let pages = Vec::from_iter((0..3).map(|partition| visitor.get(&format!("/record?topic=t&partition={partition}&offset=0")).0));
    lacks(pages.concat(), [&format!("Node {id} does not answer"), "data-refresh=\"5000\" data-failed"]).unwrap();
    for (line, part) in [("group list", "shop-"), ("cluster logdirs", "data-0")] {
        let said = |cluster: &Cluster| run(cluster, &format!("{line} --timeout 2s")).err().unwrap_or_default();
        cluster.wait_for(line, |cluster| lacks(said(cluster), [part, &format!("node {id} is left out")]));
    }
}
