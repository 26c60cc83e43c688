//! Downloads that are larger than the console's memory, of all pages, as CSV, and that cannot be completed.

use std::io::{Read, Write};

use coreline_testkit as testkit;

use crate::visitor::{Node, Page};

/// The file; `None` if the response was cut off.
fn file(page: Page) -> Option<String> {
    let page = page.is(200, "attachment");
    let (head, mut rest) = page.0.split_once("\r\n\r\n")?;
    if !head.contains("transfer-encoding: chunked") {
        return Some(rest.to_owned());
    }
    let mut file = String::new();
    loop {
        let (size, after) = rest.split_once("\r\n")?;
        match usize::from_str_radix(size, 16).unwrap() {
            0 => return Some(file),
            size => {
                file.push_str(after.get(..size)?);
                rest = after.get(size + 2..)?;
            }
        }
    }
}

#[test]
fn a_download_may_be_larger_than_the_memory_of_the_console() {
    let node = Node::start(&["message.max.bytes=12000000"]);
    let visitor = node.visitor();
    // Each byte becomes `\u0001`, so this is 66 MB of JSON.
    node.run("produce t --create", format!("{}\nlast\n", "\u{1}".repeat(11_000_000)));

    // A browser that takes nothing holds up neither pages nor other downloads.
    let mut stalled = testkit::connect(visitor.address);
    stalled.write_all(b"GET /records/export?topic=t&format=csv HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    stalled.read_exact(&mut [0; 100]).unwrap();
    visitor.get("/topics").is(200, "topic=t");
    assert!(file(visitor.get("/records/download?topic=t&list=0.1")).unwrap().contains("last"));

    let lines = file(visitor.get("/records/download?topic=t&list=0.0_0.1")).unwrap();
    let value = lines.split("\"value\":\"").nth(1).unwrap().split('"').next().unwrap();
    assert!(value == r"\u0001".repeat(11_000_000) && lines.ends_with("\"value\":\"last\",\"headers\":[]}\n"));
}

#[test]
fn all_pages_are_downloaded_as_json_or_csv() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    node.run("topic create t -p 2", "");
    let lines: String = (0..900).map(|n| format!("{} {{\"n\":{n}}}\n", n % 2)).collect();
    node.run(r"produce t -f %p\x20%v\n", lines);
    let links = |query: &str| visitor.get(&format!("/records?topic=t{query}")).all("href=\"/records/export", "\"");
    let get = |link: &str| file(visitor.get(&format!("/records/export{link}"))).unwrap();
    let [all_json, all_csv, listed_csv] = links("").try_into().unwrap();
    assert_eq!(get(&all_json), node.run("consume t -p 0 -e --json", "") + &node.run("consume t -p 1 -e --json", ""));
    assert_eq!([get(&listed_csv), get(&all_csv)].map(|csv| csv.lines().count()), [51, 901]);
    assert_eq!(get(&links("&match=json&q=n%3E%3D700&partitions=1&cursor=1.440")[0]).lines().count(), 100);
    let found = visitor.get("/records?topic=t&q=n").is(200, "50 records on this page").is(200, "More may match");
    assert!(found.0.find("Download all").unwrap() < found.0.find("Download page").unwrap());
    visitor.get("/records/export?topic=t&match=json&q=n%3D1%2C2").is(400, "not a plain value");

    let odd =
        r#"{"key":"=A1","value":"a \"b\",\nc","timestamp":"2026-01-02T03:04:05Z","headers":{"h":"ä"}} {"key_base64":"/w==","value":null}"#;
    node.run("produce odd --create -f json", odd);
    let csv = get("?topic=odd&format=csv");
    let first =
        "0,0,2026-01-02T03:04:05.000Z,\"'=A1\",\"a \"\"b\"\",\nc\",\"[{\"\"name\"\":\"\"h\"\",\"\"value\"\":\"\"ä\"\"}]\",text,text\r\n";
    assert!(csv.starts_with("\u{feff}partition,offset,") && csv.contains(first) && csv.ends_with(",\"/w==\",,,base64,null\r\n"), "{csv}");
}

#[test]
fn a_download_that_cannot_be_completed_never_looks_complete() {
    let node = Node::start(&[]);
    let visitor = node.visitor();
    node.run("produce t --create -z zstd", format!("{}\n{}\n", "a".repeat(900_000), "b".repeat(17 << 20)));
    visitor.get("/records/export?topic=t&from=offset&at=1").is(409, "coreline consume");
    for address in ["/records/export?topic=t", "/records/download?topic=t&list=0.0_0.7"] {
        assert!(file(visitor.get(address)).is_none(), "{address}");
    }
}
