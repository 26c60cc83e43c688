//! Who may see which client and topic, and the page of clients in Chromium. Its steps are in `clients/browser/clients.js`.

use coreline_testkit::client::text;
use coreline_testkit::frames::{ask_as, connect};
use coreline_testkit::toolchain::{Recipe, prepare};
use coreline_testkit::{cli, needs};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest, TopicName};

use crate::CORELINE;
use crate::browser::{CHROMIUM, PLAYWRIGHT, drive, drive_with};
use crate::previews::PREVIEWS;
use crate::visitor::{Node, SECURED};

static CLIENTS: Recipe = Recipe { run: &["node", "./clients.js"], ..PLAYWRIGHT };
const MARKUP: &str = "<img src=x onerror=alert(1)>";

fn asking_for(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(topic))));
    MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false)
}

#[test]
fn a_person_finds_the_heaviest_client_and_its_connections() {
    needs!(CHROMIUM);
    let Some(program) = prepare(&CLIENTS) else { return };
    let node = Node::start(&[]);
    node.run("topic create orders clicks", "");
    node.run("produce orders -X client.id=shop", format!("{}\n", "x".repeat(100_000)).repeat(5));
    node.run("produce clicks -X client.id=tracker", "x\n");
    let (mut stream, request) = (node.broker.connect(), asking_for(MARKUP));
    // The storm lasts as long as the browser, however slow that is.
    std::thread::scope(|scope| {
        let browser = scope.spawn(|| drive(&program, &node));
        while !browser.is_finished() {
            (0..20).for_each(|_| drop(ask_as(&mut stream, MARKUP, 9, &request)));
            coreline_testkit::sockets::sleep(std::time::Duration::from_millis(100));
        }
    });
}

#[test]
fn the_list_needs_describe_on_the_cluster_and_names_only_topics_that_may_be_described() {
    let node = Node::start(SECURED);
    node.run("topic create open payroll", "");
    ["open", "payroll"].into_iter().for_each(|topic| drop(node.run(&format!("produce {topic} -X client.id=writer"), "x\n")));
    node.run("produce payroll -X client.id=connector-payroll", "x\n");
    ask_as(&mut node.broker.connect(), "asker", 9, &asking_for("payroll-2"));
    ask_as(&mut node.broker.connect(), "other", 9, &asking_for("open-2"));
    node.add_user("watcher", "--consume open --group g");
    node.run("acl add watcher --allow describe --topic open-2", "");
    node.run_as("watcher", "client list").fails(1, "Describe on the cluster");
    node.logged_in("watcher").get("/clients").is(403, "Describe on the cluster").is(403, "Go to Topics");

    node.run("acl add watcher --allow describe --cluster", "");
    let page = node.logged_in("watcher").get("/clients").0;
    for shown in [node.run_as("watcher", "client list").ok(), node.run_as("watcher", "client list --json").ok(), page] {
        assert!(["writer", "open", "UNKNOWN_TOPIC"].iter().all(|part| shown.contains(part)) && !shown.contains("payroll"), "{shown}");
        assert!(!shown.contains("asker") && shown.contains("You may not describe all topics"), "{shown}");
    }
    node.run_as("watcher", "client list -t payroll").fails(1, "Describe on the topic");
    assert!(node.run("client list", "").contains("payroll-2"));
    let own = cli::run(CORELINE, node.broker.addr, &["client", "list", "--of-user", "User:watcher"], "").ok();
    assert!(own.contains("coreline-console") && !own.contains("writer"), "{own}");
}

#[test]
fn a_client_that_has_gone_opens_and_an_unfinished_login_is_no_second_client() {
    needs!(CHROMIUM);
    let Some(program) = prepare(&PREVIEWS) else { return };
    let node = Node::start(&[SECURED, &["console.listener=PLAINTEXT"]].concat());
    node.add_user("alice", "--admin");
    node.run_as("alice", "produce t --create -v x -X client.id=till").ok();
    let secured = node.broker.log.wait_for("listener SASL_PLAINTEXT on ").unwrap().trim().parse().unwrap();
    for client_id in ["till", "stranger"] {
        ask_as(&mut connect(secured), client_id, 0, &ApiVersionsRequest::default());
    }
    drive_with(&program, &node.visitor(), &[CORELINE, &node.broker.addr.to_string(), "clients"]);
}
