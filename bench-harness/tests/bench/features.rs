//! The delivery check with mixed sizes, keys, topics of their own, groups, transactions and a backlog, against a server that does things
//! wrong: what is planted must be found, and nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_bench::result::{Metric, RunResult};
use coreline_bench::run::run;
use coreline_bench::scenario::{Overrides, load};
use coreline_bench::target::Address;
use coreline_testkit::turn;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchHeader, Records};

use crate::fake::{Fake, Fault};

const MIXED: &str = "producers.value_mix=40:5,300:4,3000:1 producers.batch_bytes=4000 producers.linger_ms=5";
const OWN_TOPICS: &str = "topic.count=3 producers.per_topic=true producers.count=2 consumers.tail.assignment=group \
    consumers.tail.protocol=consumer consumers.tail.per_topic=true consumers.tail.commit_ms=0";
const SKEWED: &str = "producers.partitioner=keyed producers.key_bytes=8 producers.keys=20 producers.key_distribution=zipf";
const TRANSACTIONS: &str = "producers.transaction_records=50 consumers.tail.isolation=read_committed";

/// 600 records in a second. Lateness is no failure here: tests share their CPUs.
fn measure(fake: &Fake, set: &str) -> RunResult {
    let fixed = "generator.late_limit_us=10000000 generator.sent_share_min=0 generator.spin_us=0 drain_s=60 duration_s=1 load.rate=600";
    let set = fixed.split(' ').chain(set.split_whitespace()).map(str::to_owned).collect();
    let scenario = load("end-to-end", &Overrides { warmup_s: Some(0), set, ..Overrides::default() }).expect("a sound scenario");
    run(&scenario, &mut Address(fake.address()), &Arc::default(), &mut |_| {}).expect("measured")
}

#[test]
fn a_lost_and_a_doubled_batch_are_found_with_every_kind_of_load() {
    let _turn = turn::shared();
    let all = [MIXED, OWN_TOPICS, SKEWED, TRANSACTIONS].join(" ");
    for set in [MIXED, OWN_TOPICS, TRANSACTIONS, &all] {
        let set = &format!("topic.partitions=2 {set}");
        std::thread::scope(|scope| {
            for fault in [Fault::None, Fault::Lose(3), Fault::Double(3)] {
                scope.spawn(move || {
                    let result = measure(&Fake::start(fault), set);
                    let tail = &result.delivery.consumers[0];
                    let found = (tail.lost > 0, tail.duplicates > 0, tail.corrupt);
                    assert_eq!(found, (fault == Fault::Lose(3), fault == Fault::Double(3), 0), "{set}, {fault:?}: {tail:?}");
                    assert_eq!(result.verdict.valid, fault == Fault::None, "{set}, {fault:?}: {:?}", result.verdict);
                    assert_eq!((tail.expected, tail.received + tail.lost - tail.duplicates), (600, 600), "{set}, {fault:?}");
                    assert_eq!(result.latency(Metric::E2eResponse).map(|times| times.count()), Some(tail.received));
                    let bytes = |of: fn(&coreline_bench::result::Counts) -> u64| result.timeline.iter().map(|w| of(&w.counts)).sum::<u64>();
                    assert!(fault != Fault::None || bytes(|counts| counts.acked_bytes) == bytes(|counts| counts.received_bytes), "{set}");
                });
            }
        });
    }
}

#[test]
fn a_load_at_full_speed_accounts_for_every_record_of_mixed_sizes_and_of_transactions() {
    let _turn = turn::shared();
    for set in [MIXED.to_owned(), [MIXED, OWN_TOPICS, TRANSACTIONS].join(" "), [MIXED, SKEWED, TRANSACTIONS].join(" ")] {
        let result = measure(&Fake::start(Fault::None), &format!("{set} topic.partitions=2 load.rate=max"));
        assert!(result.verdict.valid && result.errors.is_empty(), "{set}: {:?}", result.verdict);
        assert_eq!(result.delivery.consumers[0].received, result.delivery.produced, "{set}");
    }
}

#[test]
fn records_without_acknowledgement_that_are_stored_late_are_not_lost() {
    let _turn = turn::shared();
    for (topics, fault, lost) in
        [("topic.count=1", Fault::Slow(4), false), ("topic.existing=old", Fault::Slow(4), false), ("drain_s=3", Fault::Lose(3), true)]
    {
        let fake = Fake::start(fault);
        fake.add_topic("old", 1);
        let result = measure(&fake, &format!("{topics} producers.acks=0 producers.idempotent=false producers.value_bytes=32 load.rate=50"));
        let tail = &result.delivery.consumers[0];
        assert_eq!((tail.caught_up, tail.lost > 0), (true, lost), "{topics}: {tail:?}");
    }
}

#[test]
fn a_server_that_delivers_aborted_records_as_committed_is_caught() {
    let _turn = turn::shared();
    let set = format!("{TRANSACTIONS} producers.transaction_abort_every=3 consumers.plain.copies=1 topic.partitions=2");
    let result = measure(&Fake::start(Fault::None), &set);
    let counts: Vec<_> = result.delivery.consumers.iter().map(|set| (set.received, set.aborted, set.lost, set.duplicates)).collect();
    assert_eq!(counts, [(400, 0, 0, 0), (400, 200, 0, 0)], "plain, tail");
    assert_eq!(result.verdict.reasons, ["tail: 200 records of aborted transactions were delivered"]);
}

#[test]
fn a_transaction_that_fails_is_given_up_whole_and_the_producer_goes_on() {
    let _turn = turn::shared();
    let result = measure(&Fake::start(Fault::Fence(2)), TRANSACTIONS);
    assert_eq!((result.delivery.produced, result.delivery.acked, result.delivery.failed), (600, 550, 50));
    assert_eq!((result.figures["transactions.committed"], result.figures["transactions.failed"]), (11.0, 1.0));
    assert_eq!(result.verdict.reasons, ["50 records were given up"]);
}

#[test]
fn consumers_pause_for_a_backlog_and_the_run_lasts_until_they_have_read_it() {
    let _turn = turn::shared();
    let result = measure(&Fake::start(Fault::None), "producers.value_bytes=100 backlog.bytes=100kB consumers.tail.max_wait_ms=10");
    assert!(result.verdict.valid && result.delivery.verified, "{:?}", result.verdict);
    let (build_s, drain_s) = (result.figures["backlog.build_s"], result.figures["backlog.drain_s"]);
    assert!(build_s >= 2.0 && result.measured.seconds >= build_s + drain_s, "{:?}", result.figures);
    // A fetch that was under way may still bring the first records.
    assert_eq!(result.timeline[1].counts.received, 0);
    assert_eq!(result.delivery.produced as f64, 600.0 * result.measured.seconds);
}

#[test]
fn existing_topics_of_different_sizes_stay_and_each_key_keeps_its_partition() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::None);
    fake.add_topic("small", 2);
    fake.add_topic("large", 5);
    let keyed = measure(&fake, &format!("topic.existing=small,large {SKEWED}"));
    assert!(keyed.title.contains("the topics small and large with 7 partitions"), "{}", keyed.title);
    for topic in ["small", "large"] {
        let mut places: BTreeMap<Vec<u8>, Vec<usize>> = BTreeMap::new();
        for (partition, batch) in fake.batches(topic).iter().enumerate().flat_map(|(i, all)| all.iter().map(move |batch| (i, batch))) {
            let count = BatchHeader::parse(batch).expect("a batch").record_count;
            for record in Records::new(&batch[HEADER_BYTES..], count).expect("records") {
                places.entry(record.expect("a record").key.expect("a key").to_vec()).or_default().push(partition);
            }
        }
        assert!(places.values().all(|partitions| partitions.iter().all(|partition| *partition == partitions[0])), "{places:?}");
        // The first of 20 keys has 28 % of the records.
        assert!(places.values().map(Vec::len).max() > Some(60) && places.len() > 10, "{places:?}");
    }
    let again = measure(&fake, "topic.existing=small,large consumers.tail.from=start producers.count=3");
    for (result, foreign) in [(keyed, 0), (again, 600)] {
        let tail = &result.delivery.consumers[0];
        assert!(result.verdict.valid && result.errors.is_empty(), "{:?}", result.verdict);
        assert_eq!((tail.received, tail.foreign), (600, foreign));
    }
    assert_eq!(fake.topics(), ["large", "small"]);
}
