//! What a search says when it finds nothing, and how many records it says it has read.

use crate::visitor::Node;

const NO_MATCH: &str = "No record matches";

#[test]
fn an_empty_result_claims_only_what_the_search_has_shown() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    node.run("topic create t -p 2", "");
    node.run("produce t -p 0", "{\"n\":1,\"a\":{\"city\":\"\\u6771\\u4eac\"}}\n{\"n\":2}\n");
    let search = |query: &str| visitor.get(&format!("/records?topic=t&{query}"));
    search("match=json&q=n%3E2").is(200, NO_MATCH);
    search("q=%E6%9D%B1").is(200, "1 record found after reading 2 records");
    visitor.get("/record?topic=t&partition=0&offset=0").is(200, "&quot;東京&quot;");
    let says = |query: &str, status, words| assert!(!search(query).is(status, words).0.contains(NO_MATCH), "{query}");
    says("match=json&q=n%3D1%2C2", 400, "not a plain value");
    says("match=json&q=m%3D1", 200, "has <code>m</code>");
    says("match=json&q=city%3D%E6%9D%B1%E4%BA%AC", 200, "No exact match");
    says("q=n%3D2", 200, "1 record would match with JSON field");
    says("q=city&partitions=1", 200, "this part of the topic");
    says("q=city&from=offset&at=1", 200, "this part of the topic");
    says("q=absent&cursor=0.1", 200, "No further match");
    node.run(r"produce t -p 1 -f %v{hex}\n", "0000000007e807\n");
    says("q=absent", 200, "partition=1&amp;offset=0&amp;topic-id=");
    says("match=json&q=n%3E2", 200, "Cannot tell");
    search("match=json&q=n%3D2").is(200, "1 record found").is(200, "1 record could not be searched");

    node.run("produce huge --create -z zstd", "x".repeat(17 << 20));
    visitor.get("/records?topic=huge&q=x").is(200, "Cannot tell").is(200, "coreline consume huge");
}

#[test]
fn records_that_are_fetched_twice_count_once() {
    let node = Node::start(&[]);
    // Reading backwards gives up a window of more than 4 MiB, and later reads its records again.
    let lines: String = (0..23).map(|n| format!("{}{n}\n", "x".repeat(if n % 2 == 0 { 500_000 } else { 9 }))).collect();
    node.run("produce t --create", lines);
    let page = node.visitor().get("/records?topic=t&q=x22&cursor=0.23");
    let read: usize = page.all("after reading ", " ")[0].parse().unwrap();
    // On a slow host the first step ends early.
    assert!(read == 23 || read < 23 && page.0.contains("Continue"), "{read}");
}

#[test]
fn the_steps_of_a_search_add_up_to_one_claim() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    // Values make the steps end, and only the short keys are searched.
    node.run(
        "produce t --create -z zstd -K :",
        "first:\n".to_owned() + &(0..100).map(|n| format!("{n}:{}\n", "x".repeat(100_000))).collect::<String>(),
    );
    let last_step = |query: &str| {
        let mut page = visitor.get(&format!("/records?topic=t&from=oldest&in=key&quick=1&{query}")).is(200, "Continue").is(200, " %)");
        while let Some(next) = page.all("rel=\"next\" href=\"", "\"").pop() {
            page = visitor.get(&next);
        }
        page.is(200, "after reading 101 records")
    };
    last_step("match=regex&q=absent").is(200, NO_MATCH);
    last_step("match=regex&q=first%7C99").is(200, "2 records found").is(200, "list=0.0_0.100");
    // Only the first step meets a record that comes close.
    last_step("match=regex&q=FIRST").is(200, "No exact match").is(200, "offset=0&amp;topic-id=").is(200, "\">Open it");
    visitor.get("/records?topic=t&q=x&cursor=0.1&sofar=1.2").is(400, "damaged");
}

#[test]
fn a_search_by_key_reads_few_partitions_and_says_so() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    node.run("topic create t -p 8", "");
    node.run("produce t -K :", (0..160).map(|n| format!("key-{n}:{n}\n")).collect::<String>());
    let search = |query: &str| visitor.get(&format!("/records?topic=t&match=key&{query}"));
    let page = search("q=key-7").is(200, "Only partition ");
    assert_eq!(page.values(), ["7"]);
    assert!(page.all("after reading ", " ")[0].parse::<usize>().unwrap() < 60);
    assert!(!search("q=absent").is(200, "No match in the key's partition").is(200, "home=all").0.contains(NO_MATCH));
    search("q=absent&home=all").is(200, NO_MATCH).is(200, "after reading 160 records");
    node.run("topic add-partitions t --to 9", "");
    assert_eq!(search("q=key-7").is(200, "All partitions are read").values(), ["7"]);
}
