//! What the wire answers, request by request, against what Apache Kafka 4.4 answered to the same requests.
//!
//! The answers of Kafka are in `differential/kafka-4.4*.txt`, one file per part of the table, without its sentences. To record a part
//! again, start a Kafka 4.4 with one node and the settings of [`SETTINGS`] and [`KAFKA_ONLY`] on an empty directory and run its test with
//! `CORELINE_DIFFERENTIAL_TARGET=HOST:PORT`; `CORELINE_DIFFERENTIAL_OUTPUT=DIRECTORY` has the files elsewhere. Answers are masked: ids,
//! ports, times. What the broker does not advertise is skipped, and must stand in `allowed::NOT_SERVED`; what differs must stand in
//! the part's list there. `-- --nocapture` prints what was skipped, `CORELINE_DIFFERENTIAL_WORDS=1` the errors told in other words.
#![allow(clippy::print_stdout, unreachable_pub)]

mod allowed;
mod configs;
mod consumer_groups;
mod fetch;
mod golden;
mod group_admin;
mod group_odd;
mod groups;
mod hostile;
mod later;
mod log_reads;
mod metadata;
mod migration;
mod mixed;
mod odd;
mod produce;
mod queues;
mod quotas;
mod records;
mod resources;
mod session;
mod surface;
mod telemetry;
mod topics;
mod two_clients;
mod txn_admin;
mod txn_client;
mod txn_history;
mod txn_offsets;
mod txn_partitions;
mod txn_reads;
mod txn_states;
mod users;

use coreline_testkit as testkit;
use golden::{Part, Words};
use session::Session;

use crate::CORELINE;

/// Settings that both brokers run with, as `--set` takes them.
const SETTINGS: &[&str] = &["offsets.topic.num.partitions=8", "group.initial.rebalance.delay.ms=0"];

/// Settings of the Kafka that is recorded alone: answers of a rebalance come with the heartbeat that starts it, and transactions
/// time out without delay.
#[allow(dead_code)] // For whoever records.
const KAFKA_ONLY: &[&str] = &["group.consumer.assignment.interval.ms=0", "transaction.abort.timed.out.transaction.cleanup.interval.ms=20"];

/// Asks until there is an answer.
fn until<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    testkit::waiting::wait_for(what, || ask().ok_or("no answer"))
}

/// Records or compares one part of the table.
fn check(part: &Part, cases: impl Fn(&mut Session)) {
    check_on(&["1", "2"], part, cases);
}

/// The same with these numbers of shards.
fn check_on(shard_counts: &[&str], part: &Part, cases: impl Fn(&mut Session)) {
    if let Ok(target) = std::env::var("CORELINE_DIFFERENTIAL_TARGET") {
        let mut session = Session::new(target.parse().expect("HOST:PORT"), true);
        cases(&mut session);
        golden::write(part, &session);
        return;
    }
    for &shards in shard_counts {
        let dir = testkit::dir();
        let mut args = vec!["--shards", shards];
        for setting in SETTINGS {
            args.extend(["--set", setting]);
        }
        let broker = testkit::Broker::start(CORELINE, dir.path(), &args);
        let mut session = Session::new(broker.addr, false);
        cases(&mut session);
        golden::compare(part, &session, allowed::NOT_SERVED);
        if shards == "2" {
            hostile::replay(&broker, &session);
        }
        broker.stop();
    }
}

#[test]
fn the_log_and_its_topics_answer_what_kafka_answers() {
    check(&Part { file: "kafka-4.4.txt", allowed: allowed::LOG_AND_METADATA, words: Words::Exact }, |session| {
        metadata::versions(session);
        topics::cases(session);
        metadata::cases(session);
        produce::cases(session);
        fetch::cases(session);
        log_reads::cases(session);
        configs::cases(session);
        groups::cases(session);
        later::cases(session);
        two_clients::cases(session);
    });
}

#[test]
fn records_are_taken_and_refused_as_by_kafka() {
    check(&Part { file: "kafka-4.4-records.txt", allowed: allowed::RECORDS, words: Words::Exact }, records::cases);
}

#[test]
fn groups_answer_what_kafka_answers() {
    check(&Part { file: "kafka-4.4-groups.txt", allowed: allowed::GROUPS, words: Words::Exact }, |session| {
        groups::ready(session);
        group_admin::cases(session);
        group_odd::cases(session);
    });
}

#[test]
fn consumer_groups_answer_what_kafka_answers() {
    let part = Part { file: "kafka-4.4-consumer-groups.txt", allowed: allowed::CONSUMER_GROUPS, words: Words::Present };
    check(&part, |session| {
        groups::ready(session);
        consumer_groups::cases(session);
        migration::cases(session);
    });
}

#[test]
fn the_rest_for_operators_answers_what_kafka_answers() {
    check(&Part { file: "kafka-4.4-surface.txt", allowed: allowed::SURFACE, words: Words::Present }, |session| {
        surface::cases(session);
        resources::cases(session);
        odd::cases(session);
    });
}

#[test]
fn quotas_answer_what_kafka_answers() {
    check(&Part { file: "kafka-4.4-quotas.txt", allowed: &[], words: Words::Exact }, |session| {
        quotas::cases(session);
    });
}

#[test]
fn share_groups_answer_what_kafka_answers() {
    check(&Part { file: "kafka-4.4-queues.txt", allowed: &[], words: Words::Present }, queues::cases);
}

#[test]
fn users_are_answered_as_by_kafka() {
    check(&Part { file: "kafka-4.4-users.txt", allowed: &[], words: Words::Exact }, users::cases);
}

#[test]
fn telemetry_answers_what_kafka_answers() {
    check(&Part { file: "kafka-4.4-telemetry.txt", allowed: allowed::TELEMETRY, words: Words::Present }, |session| {
        telemetry::cases(session);
    });
}

#[test]
fn half_right_requests_get_what_kafka_answers() {
    check(&Part { file: "kafka-4.4-mixed.txt", allowed: allowed::MIXED, words: Words::Present }, mixed::cases);
}

#[test]
fn every_state_of_a_transaction_answers_as_in_kafka() {
    let part = Part { file: "kafka-4.4-transaction-states.txt", allowed: allowed::TRANSACTION_STATES, words: Words::Present };
    check_on(&["2"], &part, |session| {
        txn_states::table(session);
        txn_states::prepared(session);
    });
}

#[test]
fn transactions_are_written_read_and_described_as_in_kafka() {
    check(&Part { file: "kafka-4.4-transactions.txt", allowed: allowed::TRANSACTIONS, words: Words::Present }, |session| {
        txn_admin::cases(session);
        txn_partitions::cases(session);
        txn_reads::cases(session);
        txn_offsets::cases(session);
    });
}

/// A longer run: record and compare with `CORELINE_SEEDS=500` and `CORELINE_DIFFERENTIAL_OUTPUT`.
#[test]
fn random_transactions_end_as_in_kafka() {
    let part = Part { file: "kafka-4.4-transaction-histories.txt", allowed: &[], words: Words::Present };
    check_on(&["2"], &part, |session| testkit::seeds::seeds(12).for_each(|seed| txn_history::play(session, seed)));
}

#[test]
#[ignore = "long: four producers use up their 32,766 epochs"]
fn the_last_epoch_of_a_producer_ends_as_in_kafka() {
    check_on(
        &["1"],
        &Part { file: "kafka-4.4-transaction-epochs.txt", allowed: allowed::LAST_EPOCHS, words: Words::Present },
        txn_states::last_epochs,
    );
}
