//! Tests of the log from a shard's requests to the answer of a search.

use coreline_health::explain::log::{End, Kind, NodeLog, Question};
use coreline_health::latency::{Api, Scope};
use coreline_wire::{TopicId, TopicPartition};
use proptest::prelude::*;

use super::book::Book;
use super::files::{FILE_BYTES, FILES_MAX, Files};
use super::gather::{add, judge};
use super::groups::{Group, Groups};
use super::search::Search;
use super::spans::{Span, SpanSet};
use super::*;
use crate::stage::{Stage, StageStamps};

const ORDERS: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };

fn stamps(stage: Stage, ms: u64) -> StageStamps {
    let mut stamps = StageStamps::start(1_000_000);
    stamps.mark(stage, 1_000_000 + ms * 1_000);
    stamps
}

fn answered<'a>(stamps: &'a StageStamps, spans: &'a Spans, client: &'a str, port: u16) -> Answered<'a> {
    Answered {
        api: Api::Produce,
        stamps,
        spans,
        shard: 0,
        muted: None,
        client_id: Some(client),
        user: "u",
        peer: ([10, 0, 0, 1], port).into(),
    }
}

/// What a shard passes on after slow requests, each with a client id, a port and an offset.
fn gathered(requests: impl IntoIterator<Item = (String, u16, i64)>, at_ms: i64) -> Vec<Group> {
    let (mut groups, stamps) = (Groups::default(), stamps(Stage::Flush, 50));
    for (client, port, offset) in requests {
        let mut spans = Spans::default();
        spans.add(ORDERS, offset, offset + 1, true);
        let request = answered(&stamps, &spans, &client, port);
        let (kind, stage_us) = judge(&request, 20_000).unwrap();
        add(&mut groups, &request, kind, stage_us, at_ms);
    }
    groups.0.iter_mut().for_each(|group| group.name_topics(|_| Some("orders".into())));
    groups.0
}

fn book() -> Book {
    Book::new(Rules { threshold: Threshold::Learned, nodes: vec![1] }, 0)
}

fn search(text: &[u8], offset: i64) -> NodeLog {
    let scope = Scope { topic: Some("orders".into()), client: None };
    let question = Question { from_ms: 0, until_ms: 0, scope, partition: Some(0), offset: Some(offset) };
    let mut search = Search::new(question, Some(ORDERS.topic.to_string()));
    text.split(|byte| *byte == b'\n').for_each(|line| search.read(line));
    search.end()
}

#[test]
fn what_a_quota_intends_is_not_slow() {
    let (spans, mut throttled, in_socket) = (Spans::default(), stamps(Stage::Flush, 1), stamps(Stage::OrderWait, 900));
    throttled.throttle(900);
    let kind = |stamps, muted| judge(&Answered { muted, ..answered(stamps, &spans, "c", 1) }, 20_000).map(|(kind, _)| kind);
    let muted = |until_us| Some(Muted { from_us: 0, until_us });
    assert_eq!([kind(&throttled, None), kind(&in_socket, muted(1_899_000))], [Some(Kind::Throttled); 2]);
    assert_eq!([kind(&in_socket, None), kind(&in_socket, muted(500_000))], [Some(Kind::Slow); 2]);
    let sampled = [1_899_000, 500_000].map(|until_us| Muted { from_us: 0, until_us }.charge(&in_socket));
    assert_eq!(sampled.map(|stamps| (stamps.is_mostly_throttled(), stamps.active_us())), [(true, 900_000), (false, 900_000)]);
    let long_poll = stamps(Stage::Park, 500);
    assert_eq!(kind(&long_poll, None), None);
}

#[test]
fn neither_many_requests_nor_many_ids_crowd_another_client_out() {
    let floods: [fn(i64) -> (String, u16, i64); 2] = [|n| ("flood".into(), n as u16, 2 * n), |n| (n.to_string(), 1, 2 * n)];
    for flood in floods {
        let groups = gathered((0..5_000).map(flood).chain([("shop".into(), 60_000, 77)]), 100);
        let shop = groups.last().unwrap().entry();
        assert_eq!((shop.slowest.client.as_deref(), shop.requests), (Some("shop"), 1));
        assert!(groups.len() <= 18 && groups.iter().map(|group| group.times.requests).sum::<u32>() == 5_001);
    }
    let each_its_own = gathered((0..5_000).map(|n| (n.to_string(), n as u16, n)), 100);
    assert_eq!((each_its_own.len(), each_its_own[96].entry().slowest.user), (97, None));
}

#[test]
fn a_client_that_is_always_slow_takes_little_of_the_log_and_its_records_are_still_found() {
    let mut book = book();
    for quarter in 0..4 * 3_600 {
        let at_ms = 1_000 + quarter * 250;
        let shop = (quarter == 9_000).then(|| ("shop".to_owned(), 2, 1 << 40));
        gathered((0..2).map(|n| ("flood".to_owned(), 1, 2 * quarter + n)).chain(shop), at_ms).into_iter().for_each(|group| book.add(group));
        if quarter % 240 == 239 {
            book.tick(at_ms);
        }
    }
    assert!(book.text.len() < 250_000, "{} bytes in an hour", book.text.len());
    let [shop, flood] = [1 << 40, 20_000].map(|offset| search(book.text.as_bytes(), offset).entries.remove(0));
    assert_eq!((shop.requests, shop.slowest.client.as_deref()), (1, Some("shop")));
    assert!(flood.requests > 400 && flood.topics[0].spans[0].is_exact);
}

#[test]
fn a_period_vouches_only_with_all_its_lines() {
    let mut book = book();
    gathered([("shop".into(), 1, 7)], 100).into_iter().for_each(|group| book.add(group));
    book.end_period(End::Stop, 200);
    let whole = book.text.clone().into_bytes();
    assert_eq!(search(&whole, 7).periods.len(), 1);
    for at in 0..whole.len() - 1 {
        let mut flipped = whole.clone();
        flipped[at] ^= 0x41;
        assert!(
            [&flipped[..], &whole[..at], &whole[at + 9.min(whole.len() - at)..]].iter().all(|text| search(text, 7).periods.is_empty()),
            "{at}"
        );
    }
    book.lose();
    book.end_period(End::Stop, 300);
    assert_eq!(search(book.text.as_bytes(), 7).periods.len(), 1);
}

#[test]
fn the_threshold_follows_what_is_usual_and_not_an_incident() {
    let mut book = book();
    let mut after = |times: &[(u64, u32)]| {
        book.count_usual(times);
        book.tick(0);
        book.threshold_us()
    };
    assert_eq!([after(&[(30_000, 10)]), after(&[(30_000, 9_000)]), after(&[(900_000, 2_000)])], [20_000, 150_000, 150_000].map(Some));
}

#[test]
fn the_files_are_bounded_and_a_strange_one_is_passed_over() {
    let data = tempfile::tempdir().unwrap();
    let mut files = Files::new(data.path());
    assert!(files.append("early\n").is_err() && !files.folder().exists(), "no data directory");
    std::fs::write(data.path().join("meta.a"), "").unwrap();
    files.append("oldest\n").unwrap();
    nix::unistd::mkfifo(&files.folder().join("00000001.slow"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    for number in 2..2 + FILES_MAX {
        files.append("newer\n").unwrap();
        let file = std::fs::File::options().append(true).open(files.folder().join(format!("{number:08}.slow"))).unwrap();
        file.set_len(FILE_BYTES).unwrap();
    }
    let mut lines = Vec::new();
    files.read(|line| lines.extend((line.len() < 10).then(|| String::from_utf8_lossy(line).into_owned())));
    assert_eq!((lines, std::fs::read_dir(files.folder()).unwrap().count()), (vec!["newer\n".to_owned(); FILES_MAX], FILES_MAX));
}

proptest! {
    #[test]
    fn a_set_has_every_offset_and_calls_no_other_exact(added in prop::collection::vec((0..3, 0..400i64, 1..5i64), 0..200)) {
        let mut set = SpanSet::default();
        for &(partition, from, len) in &added {
            set.add(Span { partition: TopicPartition { partition, ..ORDERS }, from, end: from + len, is_exact: true });
        }
        prop_assert!(set.len() <= 27);
        let spans: Vec<Span> = set.iter().collect();
        for (partition, offset) in (0..3).flat_map(|partition| (0..405).map(move |offset| (partition, offset))) {
            let is_added = added.iter().any(|&(own, from, len)| own == partition && (from..from + len).contains(&offset));
            let having = spans.iter().filter(|span| span.partition.partition == partition && (span.from..span.end).contains(&offset));
            let found = having.map(|span| span.is_exact).max();
            prop_assert!(found != Some(!is_added) || is_added, "a stranger is called exact");
            prop_assert!(found.is_some() || !is_added, "one is missing");
        }
    }
}
