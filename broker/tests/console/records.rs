//! Finding records: pages, searches, transactions, large batches, and what a wrong input is told.

use coreline_testkit::sockets::Sockets;
use coreline_testkit::transactor::Transactor;

use crate::lists::wait_for;
use crate::visitor::{Node, Visitor};

/// The values of all pages.
fn found(visitor: &Visitor, query: &str) -> Vec<String> {
    let (mut next, mut values) = (Some(format!("/records?topic=t&{query}")), Vec::new());
    while let Some(address) = next {
        let page = visitor.get(&address).is(200, "");
        assert!(page.values().len() <= 50);
        values.extend(page.values());
        next = page.all("rel=\"next\" href=\"", "\"").pop();
    }
    values
}

#[test]
fn pages_and_searches_have_each_record_once_and_in_order() {
    let node = Node::start(&[]);
    let (visitor, value) = (node.visitor(), |n: i64| format!("{{\"a\":{{\"id\":{}}}}}", i64::MAX - n));
    visitor.change("create-topic", "topic=t&partitions=3&settings=retention.ms+%3D+-1").is(200, "no limit");
    let lines: String = (0..130).map(|n| format!("{};{};Käse-{n};{}\n", 1_700_000_000_000 + n, n % 3, value(n))).collect();
    node.run(r"produce t -z lz4 -H via=test -f %T;%p;%k;%v\n", lines);
    for (query, wanted) in [
        ("", (0..130).rev().collect()),
        ("from=oldest&in=headers&q=via%3Dtest", (0..130).collect()),
        ("from=time&at=1700000000127", vec![127, 128, 129]),
        ("from=offset&at=42&partitions=0,2", vec![126, 128, 129]),
        ("from=offset&at=9223372036854775807", vec![]),
        ("q=K%C3%84SE-77", vec![77]),
        ("q=se-77&in=value", vec![]),
        ("match=regex&in=key&q=-1%5Cd9$", vec![129, 119, 109]),
        ("match=json&q=a.id%3D9223372036854775806", vec![1]),
    ] {
        assert_eq!(found(&visitor, query), wanted.into_iter().map(value).collect::<Vec<_>>(), "{query}");
    }
    visitor.get("/records/download?topic=t&list=1.0_1.1").is(200, &node.run("consume t -p 1 -o 0 -n 2 --json", ""));
    visitor.change("trim-topic", "topic=t&offset=-1&confirm=t").is(200, "| coreline topic trim t --from-file=-");
    assert_eq!(found(&visitor, ""), [129, 128, 127].map(value));
    visitor.change("produce", "topic=t&partition=0&coding=hex&key=00&value=ff+0d0a&headers=h%3D1").is(200, "offset <bdi>44");
    visitor.change("resend", "topic=t&partition=0&offset=44&target=t&into=1").is(200, "partition <bdi>1");
    assert!(node.run("consume t -p 1 -o -1 -n 1 --json", "").contains(r#""value_base64":"/w0K","headers":[{"name":"h","value":"1"}]"#));
    assert_eq!(node.run("group list", ""), "");
}

#[test]
fn the_newest_records_are_found_behind_markers_and_aborted_ones() {
    let (node, sockets) = (Node::start(&[]), Sockets::new());
    let visitor = node.visitor();
    sockets.addresses.lock().unwrap().push(node.broker.addr.to_string());
    node.run("produce t --create -v kept", "");
    let mut producer = Transactor::start(&sockets, "stuck", true, 600_000).unwrap();
    (0..60).for_each(|_| producer.write("t", 0, "dropped").unwrap());
    visitor.get("/records?topic=t").is(200, "An open transaction holds back");
    assert!(found(&visitor, "isolation=all&from=oldest")[1].contains(">held back<"));
    visitor.get("/").is(200, "abort-transaction?id=stuck");
    visitor.change("abort-transaction", "id=stuck&confirm=stuck").is(200, "No transaction is open");
    assert_eq!((found(&visitor, ""), found(&visitor, "isolation=all").len()), (vec!["kept".to_owned()], 61));
    node.run("produce t -v later", "");
    let are_aborted = Vec::from_iter(found(&visitor, "isolation=all").iter().map(|value| value.contains(">aborted<")));
    assert_eq!(are_aborted, [&[false][..], &[true; 60], &[false]].concat());
    assert!(!visitor.get("/record?topic=t&partition=0&offset=30").is(200, "was aborted").0.contains("Resend"));
    visitor.get("/record?topic=t&partition=0&offset=62").is(200, "Resend");
    visitor.get("/record?topic=t&partition=0&offset=61").is(404, "marker");
}

#[test]
fn large_values_are_cut_and_huge_batches_are_passed_over() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    let lines = format!("{}end\n{}\nlast\n", "a".repeat(3 << 20), "b".repeat(17 << 20));
    node.run("produce t --create -z zstd", lines);
    let list = visitor.get("/records?topic=t&from=oldest").is(200, "coreline consume t -p 0 -o 1:2");
    let one = visitor.get("/record?topic=t&partition=0&offset=0").is(200, "Only the first 16 KiB");
    assert!(list.0.len() < 20_000 && one.0.len() < 30_000 && found(&visitor, "").len() == 2);
    visitor.get("/record/download?topic=t&partition=0&offset=0").is(200, "content-length: 3145731").is(200, "attachment");
    visitor.get("/record?topic=t&partition=0&offset=1").is(503, "too large");
    node.run("produce t -z zstd -f json", format!(r#"{{"value":"v","headers":[{}"",null]}}"#, r#""",null,"#.repeat(450_000)));
    visitor.get("/record?topic=t&partition=0&offset=3").is(503, "too large");
}

#[test]
fn a_wrong_input_is_explained_and_changes_nothing() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    node.run("produce t --create -v one --timestamp -3h", "");
    for group in ["a*", "ab"] {
        node.run(&format!("group reset {group} --to 0 --topic t --execute"), "");
    }
    // A page that is slow leaves out ages, and the next one goes on with them.
    wait_for("the age of the lag", || visitor.get("/topic/readers?topic=t").is(200, "").0.contains(">3 h<").then_some(()));
    for (path, status, part) in [
        ("/records?topic=absent", 404, "does not exist"),
        ("/records?topic=t&match=regex&q=(", 400, "unclosed group"),
        ("/records?topic=t&match=json&q=id", 400, "FIELD=VALUE"),
        ("/records?topic=t&from=time&at=noon", 400, "is not a time"),
        ("/records?topic=t&from=offset&at=99999999999999999999", 400, "is not an offset"),
        ("/records?topic=t&partitions=0-5", 400, "only 0 to 0"),
        ("/records?topic=t&from=time&at=-PT9999999999999999999S9999999999999999999S", 400, "is not a time"),
        ("/records?topic=t&cursor=x", 400, "damaged"),
        ("/record?topic=t&partition=0&offset=9223372036854775807", 404, "no record"),
        ("/topics?page=-1", 400, "whole number"),
        ("/group?group=%3Cb%3E", 404, "'&lt;b&gt;' does not exist"),
        ("/latency?at=9223372036854775807", 404, "15 minutes"),
        ("/change/delete-topic?topic=t&confirm=t", 200, "to confirm"),
    ] {
        visitor.get(path).is(status, part);
    }
    for (name, fields, part) in [
        ("create-topic", "topic=a+b", "INVALID_TOPIC"),
        ("create-topic", "topic=n&settings=a%3Db%0Aretention", "Line 2"),
        ("set-setting", "topic=t&setting=retention.ms&value=soon", "INVALID_CONFIG"),
        ("produce", "topic=t&coding=hex&value=f", "not hex"),
        ("create-topic", &format!("topic={}", "n".repeat(40_000)), "at most 32767 bytes"),
        ("produce", "topic=absent&value=v", "does not exist"),
        ("delete-topic", "topic=*&confirm=*", "not the name"),
        ("delete-topic", "topic=--help&confirm=--help", "does not exist"),
        ("trim-topic", "topic=t&offset=end", "to confirm"),
        ("reset-group", "group=ab&position=5", "Move to"),
        ("reset-group", "group=new&to=end", "name topics with “Only this topic”"),
        ("create-topic", "topic=t", "; change it with <code>"),
        ("grant", "user=u", "Only the command in a terminal has <code>--allow</code>"),
        ("create-user", "user=u&password=a&again=b", "differ"),
    ] {
        visitor.change(name, fields).is(400, part);
    }
    assert_eq!((node.run("topic list", "").lines().count(), found(&visitor, "").len()), (2, 1));
    assert_eq!(visitor.change("delete-group", "group=a*&confirm=a*").all("/group?group=", "\""), ["ab"]);
}

#[test]
fn a_record_of_many_megabytes_is_resent_and_one_that_never_fits_is_refused_for_good() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    node.run("topic create t copy -p 1 -c max.message.bytes=30000000", "");
    node.run("topic create small -p 1", "");
    let resend = |offset: usize, target: &str| visitor.change("resend", &format!("topic=t&partition=0&offset={offset}&target={target}"));
    // As JSON, each of these bytes takes six.
    let value = "\u{1}".repeat(12 << 20);
    for (offset, codec) in ["none", "zstd"].into_iter().enumerate() {
        node.run(&format!("produce t -k key -H name=header -z {codec}"), &value);
        resend(offset, "copy").is(200, "partition <bdi>0");
    }
    assert!(node.run("consume copy -e -f %k,%v;", "") == format!("key,{value};").repeat(2));
    resend(0, "small").is(400, "MESSAGE_TOO_LARGE");
    node.run("produce t", "v".repeat(18 << 20));
    resend(2, "copy").is(413, "18.0 MiB is too large for the console to resend");
}
