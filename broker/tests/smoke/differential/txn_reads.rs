//! What readers see of open, committed and aborted transactions: Fetch and ListOffsets at both isolation levels.

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, FetchRequest};

use super::session::Session;
use super::txn_client::{Client, Protocol};

/// All of this file.
pub fn cases(session: &mut Session) {
    interleaved(session);
    waiting(session);
}

/// From every offset, and by every timestamp of a record.
fn look(client: &mut Client<'_>, first_ms: i64, when: &str) {
    let (_, end) = client.offset_at(7, 0, -1, 0);
    for offset in 0..=end + 1 {
        let told = client.read(0, offset, 1);
        client.record(&format!("{when}, read committed from {offset}"), &told);
    }
    let (all, producers) = (client.read(0, end - 1, 0), client.producers(0));
    client.record(&format!("{when}, read uncommitted"), &all);
    client.record(&format!("{when}, producers"), &producers);
    for isolation in [0, 1] {
        // The largest timestamp is that of a marker, if there is one.
        let found = [-1, -2, -3].map(|timestamp| client.offset_at(7, 0, timestamp, isolation));
        let found = found.map(|(code, offset)| if code == 0 { offset } else { -i64::from(code) });
        let by_time: Vec<i64> = (first_ms..=client.clock).map(|timestamp| client.offset_at(7, 0, timestamp, isolation).1).collect();
        client.record(
            &format!("{when}, offsets, isolation {isolation}"),
            &format!("latest and earliest {:?}, by time {by_time:?}", &found[..2]),
        );
        if !producers.contains("coordinator 0") {
            client.record(&format!("{when}, largest timestamp, isolation {isolation}"), &found[2].to_string());
        }
    }
}

fn interleaved(session: &mut Session) {
    let mut client = Client::new(session, "interleaved", 1);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|name| client.producer(name));
    let first_ms = client.clock;
    client.write_plain(0);
    client.write(&mut a, Protocol::Tv1, 0);
    client.write(&mut b, Protocol::Tv2, 0);
    client.write_plain(0);
    client.write(&mut a, Protocol::Tv1, 0);
    look(&mut client, first_ms, "two open");
    client.run(&mut b, &[Protocol::Tv2.end(false)]);
    client.write(&mut c, Protocol::Tv2, 0);
    look(&mut client, first_ms, "the later aborted");
    client.run(&mut a, &[Protocol::Tv1.end(true)]);
    look(&mut client, first_ms, "the earlier committed");
    client.write(&mut a, Protocol::Tv1, 0);
    client.write(&mut b, Protocol::Tv2, 0);
    client.run(&mut a, &[Protocol::Tv1.end(false)]);
    client.run(&mut c, &[Protocol::Tv2.end(false)]);
    client.write(&mut a, Protocol::Tv1, 0);
    client.run(&mut b, &[Protocol::Tv2.end(true)]);
    client.write_plain(0);
    look(&mut client, first_ms, "three aborted");
    for version in 4..=11 {
        let answer = client.call(version, &client.fetch_request(0, 5, 1));
        let (told, latest) = (client.tell_fetched(&answer), client.offset_at((version - 2).min(9), 0, -1, 1));
        client.record(&format!("Fetch v{version}"), &format!("{told}, latest {latest:?}"));
    }
    for offset in [0, 2, 5, 9] {
        let mut request = client.fetch_request(0, offset, 1);
        request.topics[0].partitions[0].partition_max_bytes = 1;
        let answer = client.call(12, &request);
        let told = client.tell_fetched(&answer);
        client.record(&format!("one batch from {offset}"), &told);
    }
    // Into an aborted transaction, then past the start of the open one.
    for offset in [7, 14] {
        let topic = DeleteRecordsTopic::default().with_name(client.session.topic("interleaved"));
        let topic = topic.with_partitions(vec![DeleteRecordsPartition::default().with_offset(offset)]);
        client.call(2, &DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000));
        let (told, latest) = (client.read(0, offset, 1), client.offset_at(7, 0, -1, 1));
        client.record(&format!("deleted before {offset}"), &format!("{told}, latest {latest:?}"));
    }
    client.run(&mut a, &[Protocol::Tv1.end(false)]);
    let told = client.read(0, 14, 1);
    client.record("aborted after its records were deleted", &told);
}

/// A fetch that waits is answered by the marker, not by records that it may not see.
fn waiting(session: &mut Session) {
    let mut client = Client::new(session, "waiting", 1);
    let mut producer = client.producer("awaited");
    for (case, offset, commit) in [("commit", 0, true), ("abort", 3, false)] {
        let request = client.fetch_request(0, offset, 1).with_max_wait_ms(9000);
        client.session.send(12, &request);
        client.session.switch();
        client.write(&mut producer, Protocol::Tv2, 0);
        client.write_plain(0);
        client.run(&mut producer, &[Protocol::Tv2.end(commit)]);
        client.session.switch();
        let answer = client.session.receive::<FetchRequest>(12).unwrap();
        let told = client.tell_fetched(&answer);
        client.record(case, &told);
    }
    client.write(&mut producer, Protocol::Tv2, 0);
    let first = client.call(12, &client.fetch_request(0, 6, 1).with_session_epoch(0));
    let next = |epoch| FetchRequest::default().with_isolation_level(1).with_session_id(first.session_id).with_session_epoch(epoch);
    let unchanged = client.call(12, &next(1));
    client.run(&mut producer, &[Protocol::Tv2.end(false)]);
    let ended = client.call(12, &next(2));
    let told = [&first, &unchanged, &ended].map(|answer| client.tell_fetched(answer));
    client.record("a session", &told.join("; "));
}
