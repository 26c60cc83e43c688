//! Sorted lists, the page of a node, the history of rates and lags, and the latency of one topic or client.

use coreline_testkit::cli;
use coreline_testkit::waiting::wait_until;
use serde_json::Value;

use crate::CORELINE;
use crate::visitor::{Node, Page, SECURED};

#[track_caller]
pub(crate) fn wait_for(what: &str, mut attempt: impl FnMut() -> Option<()>) {
    wait_until(what, || attempt().is_some());
}

fn names(page: &Page, path: &str) -> Vec<String> {
    page.all(&format!("<tr><td class=\"name\"><a href=\"{path}="), "\"")
}

#[test]
fn lists_are_sorted_over_all_their_pages() {
    let node = Node::start(&["offsets.topic.num.partitions=1"]);
    let visitor = node.visitor();
    node.run(&format!("topic create {} -p 1", Vec::from_iter((10..65).map(|n| format!("t{n}"))).join(" ")), "");
    node.run("topic create wide -p 3", "");
    node.run("produce t63", "x".repeat(90_000));
    node.run("produce t12", "x\n".repeat(900));
    let topics = |query: &str| names(&visitor.get(&format!("/topics?{query}")).is(200, "aria-sort"), "/records?topic");
    assert_eq!(topics("sort=size")[..3], ["t63", "t12", "t10"]);
    assert_eq!(topics("sort=size&order=up&page=2")[4..], ["t12", "t63"]);
    assert_eq!([&topics("sort=partitions")[0], &topics("order=down")[0], &topics("")[0]], ["wide", "wide", "t10"]);
    // A rate lasts 3 s at least, so a slow host may need another try.
    wait_for("the busiest topic to come first", || {
        node.run("produce t64 -v x", "");
        node.run("consume t63 -e", "");
        (topics("sort=read")[0] == "t63" && topics("sort=written&q=t6")[..2].contains(&"t64".to_owned())).then_some(())
    });
    visitor.get("/topics?sort=age").is(400, "no choice");

    for n in 10..62 {
        node.run(&format!("offsets commit g{n} t12:0={}", if n == 61 { 5 } else { 800 + n }), "");
    }
    let groups = |query: &str| names(&visitor.get(&format!("/groups?{query}")), "/group?group");
    assert_eq!(groups("sort=lag")[..2], ["g61", "g10"]);
    assert_eq!(groups("sort=lag&order=up")[0], "g60");
    assert_eq!(names(&visitor.get("/topic/readers?topic=t12&sort=lag"), "/group?group")[0], "g61");
}

#[test]
fn nodes_keep_rates_and_lags_before_anybody_looks_and_show_them_by_rights() {
    let node = Node::start(SECURED);
    node.add_user("admin", "--admin");
    node.add_user("reader", "--consume t --group g");
    node.run("produce t --create", "x\n".repeat(700));
    node.run("produce hidden --create -v x", "");
    node.run("offsets commit g t:0=200 hidden:0=0", "");
    let (admin, reader) = (node.logged_in("admin"), node.logged_in("reader"));
    wait_for("a point of the lag", || reader.get("/group?group=g").is(200, "peak 500").0.matches(": 500</title>").nth(1).map(drop));
    node.run("offsets commit g t:0=700", "");
    let page = reader.get("/group?group=g").is(200, "<strong>0</strong><small>peak 500");
    assert!(!page.0.contains("<bdi>hidden"));
    wait_for("a point of the rate", || {
        let points = reader.get("/topic/traffic?topic=t").is(200, "Traffic").all("<title>", "</title>");
        let written: Vec<_> = points.iter().filter(|title| title.ends_with("B/s")).collect();
        written[..written.len() / 2 - 1].iter().any(|title| !title.ends_with(": 0 B/s")).then_some(())
    });

    let id: Value = serde_json::from_str(&node.run("cluster info --json", "")).unwrap();
    admin.get("/").is(200, id["cluster_id"].as_str().unwrap()).is(200, "/node?node=1");
    admin.get("/node?node=1").is(200, env!("CARGO_PKG_VERSION")).is(200, "Traffic");
    admin.get("/node/settings?node=1&q=super.users").is(200, "User:ANONYMOUS");
    admin.get("/node/partitions?node=1&q=hid").is(200, "topic=hidden");
    admin.get("/node?node=7").is(404, "no node 7");
    for page in ["/node?node=1", "/node/settings?node=1", "/topic/traffic?topic=hidden"] {
        assert_eq!(reader.get(page).status(), 403, "{page}");
    }
}

#[test]
fn latency_is_counted_for_one_topic_or_client_once_it_is_asked_for() {
    let node = Node::start(SECURED);
    node.add_user("admin", "--admin");
    node.run("topic create a b -p 1", "");
    let produce = |topic: &str, client: &str| node.run(&format!("produce {topic} -v x -X client.id={client}"), "");
    produce("a", "early");
    let visitor = node.logged_in("admin");
    visitor.get("/latency?topic=a").is(200, "No Produce requests").is(200, "The figures begin at").is(200, "client=early");
    assert!(!visitor.get("/latency?client=shop").is(200, "--client shop").0.contains("client=early"));
    visitor.get("/latency?client=shop&topic=b").is(200, "--topic b --client shop");
    for (topic, client) in [("a", "shop"), ("a", "other"), ("a", "other"), ("b", "shop")] {
        produce(topic, client);
    }
    let requests = |options: &str| {
        let printed: Value = serde_json::from_str(&node.run(&format!("cluster latency --api produce --json{options}"), "")).unwrap();
        printed["reports"][0]["requests"].as_u64().unwrap()
    };
    assert_eq!(["", " --topic a", " --client shop", " --client shop -t b"].map(requests), [5, 3, 2, 1]);
    assert!(node.run("cluster latency --api produce -t a", "").contains("for topic 'a'"));
    cli::run(CORELINE, node.broker.addr, &["cluster", "latency", "-t", "absent"], "").fails(1, "no such topic");

    node.add_user("watcher", "--consume a --group g");
    node.run("acl add watcher --allow describe --cluster", "");
    node.run_as("watcher", "cluster latency -t a").ok();
    node.run_as("watcher", "cluster latency -t b").fails(1, "Describe on the topic");
    node.run_as("watcher", "cluster latency --client shop").fails(1, "name a topic too");
}
