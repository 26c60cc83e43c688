//! What the console refuses: requests of other sites, too much at once, and settings that would open it to everybody.

use std::io::{Read, Write};
use std::net::TcpListener;

use coreline_testkit::{self as testkit, cli};

use crate::CORELINE;
use crate::visitor::Node;

#[test]
fn other_sites_can_neither_read_nor_change() {
    let node = Node::start(&["console.host.names=kafka.example"]);
    let visitor = node.visitor();
    visitor.send("GET /topics", "Host: other.example", "").is(403, "console.host.names");
    visitor.send("GET /topics", "Host: kafka.example:8443", "").is(200, "policy: default-src 'self'; frame-ancestors 'none'");
    let fields = format!("topic=t&token={}", visitor.get("/change/create-topic").token());
    let create = |origin: &str, fields: &str| visitor.send("POST /change/create-topic", &format!("Host: localhost{origin}"), fields);
    create("\r\nOrigin: http://other.example", &fields).is(403, "Origin");
    create("", &fields).is(403, "Origin");
    create("\r\nOrigin: http://localhost", "topic=t").is(403, "earlier session");
    assert_eq!(node.run("topic list", ""), "");
    create("\r\nOrigin: http://localhost", &fields).is(303, "topic=t");
}

#[test]
fn too_much_is_refused_while_probes_are_answered() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    let mut silent: Vec<_> = (0..64).map(|_| testkit::connect(visitor.address)).collect();
    silent[0].write_all(b"GET / HT").unwrap();
    visitor.get("/").is(503, "64 connections");
    assert_eq!(node.broker.http("GET /ready HTTP/1.1").0, 200);
    silent.iter_mut().for_each(|stream| assert!(stream.read_to_end(&mut Vec::new()).is_ok()));
    visitor.change("produce", &"v".repeat(2 << 20)).is(413, "2 MiB");
    visitor.send("GET /", &format!("Host: {}", "h".repeat(200 << 10)), "").is(431, "");

    // A quota keeps the searches running.
    node.run("produce t --create", "some hay\n".repeat(20_000));
    node.run("quota set --client-id coreline-console consumer_byte_rate=1", "");
    let (done, results) = std::sync::mpsc::channel();
    for (visitor, done) in (0..3).map(|_| (node.visitor(), done.clone())) {
        std::thread::spawn(move || done.send(visitor.get("/records?topic=t&q=needle")).is_ok());
    }
    results.recv().unwrap().is(503, "2 searches");
    visitor.get("/topics").is(200, "topic=t");
}

#[test]
fn settings_that_cannot_work_or_are_too_open_stop_the_start() {
    let check = |settings: &[&str]| {
        let words: Vec<&str> = ["config", "--no-check"].into_iter().chain(settings.iter().flat_map(|setting| ["--set", setting])).collect();
        cli::run(CORELINE, "", &words, "")
    };
    let (open, sasl) = ("console.listen=0.0.0.0:9645", "listeners=SASL_PLAINTEXT://127.0.0.1:9092");
    check(&[open]).fails(2, "add CONSOLE to insecure.listeners");
    check(&[open, sasl]).fails(2, "needs TLS");
    check(&[open, sasl, "admin.ssl.keystore.location=k"]).ok();
    check(&[open, "insecure.listeners=CONSOLE"]).ok();
    check(&["console.listen=no"]).fails(2, "or off");
    check(&["console.listener=INSIDE"]).fails(2, "only PLAINTEXT");
    check(&["console.listen=127.0.0.1:9644"]).fails(2, "also the port of admin.listen");
    check(&["admin.listen=127.0.0.1:9645"]).ok();
    let by_certificate = ["listeners=SSL://127.0.0.1:9092", "ssl.client.auth=required", "console.listen=127.0.0.1:1"];
    check(&by_certificate[..2]).ok();
    check(&by_certificate).fails(2, "requires client certificates");

    let (taken, data) = (TcpListener::bind("127.0.0.1:0").unwrap(), testkit::dir());
    let line = format!("--listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --console-listen {}", taken.local_addr().unwrap());
    let (_, said) = testkit::refused(CORELINE, &line.split(' ').collect::<Vec<_>>(), |command| _ = command.current_dir(&data));
    assert!(said.concat().contains("console.listen: cannot listen"), "{said:?}");
    assert!(!Node::start(&["console.listen=off"]).broker.log.text().contains("console on"));
}

#[test]
fn two_brokers_with_the_default_port_both_have_a_console() {
    let nodes = [(); 2].map(|()| Node::start(&[&format!("listeners=127.0.0.1:{}", testkit::probe::free_port())]));
    nodes.iter().for_each(|node| drop(node.visitor().get("/").is(200, &node.broker.addr.to_string())));
}
