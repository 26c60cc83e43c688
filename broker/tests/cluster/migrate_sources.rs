//! `coreline migrate` from sources that answer otherwise than Coreline does. A relay before a Coreline edits its responses.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use coreline_testkit::frames;
use coreline_wire::ErrorCode;
use coreline_wire::record::Batches;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, DescribeAclsResponse, FetchRequest, FetchResponse, ListOffsetsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use crate::migrate::{CUTOVER, Side, numbers};

/// How the source behaves.
#[derive(Clone, Copy, Default)]
struct Manner {
    /// A fetch that waits less than this gets no records, and this high watermark if any.
    slow: Option<(i32, Option<i64>)>,
    /// No fetch gets the records from this offset on.
    withholds_from: Option<i64>,
    /// The time index does not know them either, as if compaction had removed them.
    has_forgotten: bool,
    /// It lists no ACLs, quotas or sizes.
    is_managed: bool,
}

struct Relayed {
    side: Side,
    manner: Arc<Mutex<Manner>>,
    address: String,
}

impl Relayed {
    fn start() -> Relayed {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let side = Side::start(&format!("--set advertised.listeners=PLAINTEXT://{address}"));
        let manner = Arc::new(Mutex::new(Manner::default()));
        let broker = side.broker.addr;
        let shared = Arc::clone(&manner);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let manner = Arc::clone(&shared);
                std::thread::spawn(move || relay(client, TcpStream::connect(broker).ok()?, &manner));
            }
        });
        Relayed { side, manner, address }
    }

    fn behave(&self, manner: Manner) {
        *self.manner.lock().unwrap() = manner;
    }

    /// Ten records with keys, each in its own batch, and each newer than the one before.
    fn fill(&self, topic: &str) {
        for number in 0..10 {
            self.side.ok(&format!("produce {topic} -k {number} -v {number}"));
        }
    }

    fn move_to(&self, target: &Side, options: &str) -> coreline_testkit::cli::Ran {
        target.feed(&format!("migrate --from {} {options}", self.address), "")
    }
}

fn relay(mut client: TcpStream, mut broker: TcpStream, manner: &Mutex<Manner>) -> Option<()> {
    let send = |stream: &mut TcpStream, frame: &[u8]| stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat()).ok();
    loop {
        let request = Bytes::from(frames::read_frame(&mut client)?);
        send(&mut broker, &request)?;
        let response = Bytes::from(frames::read_frame(&mut broker)?);
        let manner = *manner.lock().unwrap();
        send(&mut client, &manner.edit(request, response))?;
    }
}

impl Manner {
    fn edit(self, mut request: Bytes, response: Bytes) -> Bytes {
        let version = i16::from_be_bytes([request[2], request[3]]);
        match ApiKey::try_from(i16::from_be_bytes([request[0], request[1]])) {
            Ok(ApiKey::Fetch) => {
                RequestHeader::decode(&mut request, FetchRequest::header_version(version)).unwrap();
                let wait_ms = FetchRequest::decode(&mut request, version).unwrap().max_wait_ms;
                edited(response, version, |answer| self.edit_fetch(wait_ms, answer))
            }
            Ok(ApiKey::ListOffsets) if self.has_forgotten => edited(response, version, |answer: &mut ListOffsetsResponse| {
                let all = answer.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                for found in all.filter(|found| found.timestamp >= 0 && Some(found.offset) >= self.withholds_from) {
                    found.offset = -1;
                    found.timestamp = -1;
                }
            }),
            Ok(ApiKey::ApiVersions) if self.is_managed && response[4..6] == [0, 0] => {
                edited(response, version, |answer: &mut ApiVersionsResponse| {
                    answer
                        .api_keys
                        .retain(|api| ![ApiKey::DescribeLogDirs as i16, ApiKey::DescribeClientQuotas as i16].contains(&api.api_key));
                })
            }
            Ok(ApiKey::DescribeAcls) if self.is_managed => edited(response, version, |answer: &mut DescribeAclsResponse| {
                *answer = DescribeAclsResponse::default().with_error_code(ErrorCode::UnknownServerError.code());
            }),
            _ => response,
        }
    }

    fn edit_fetch(self, wait_ms: i32, answer: &mut FetchResponse) {
        for data in answer.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let Some(records) = data.records.as_mut().filter(|records| !records.is_empty()) else { continue };
            if let Some(first) = self.withholds_from {
                let headers = Batches::new(records.clone()).flatten().map(|(header, _)| header);
                records.truncate(headers.take_while(|header| header.base_offset < first).map(|header| header.size_bytes()).sum());
            }
            if let Some((_, high_watermark)) = self.slow.filter(|(needed_ms, _)| wait_ms < *needed_ms) {
                records.clear();
                data.high_watermark = high_watermark.unwrap_or(data.high_watermark);
            }
        }
    }
}

fn edited<R: Decodable + Encodable + HeaderVersion>(mut frame: Bytes, version: i16, edit: impl FnOnce(&mut R)) -> Bytes {
    let header = ResponseHeader::decode(&mut frame, R::header_version(version)).unwrap();
    let mut body = R::decode(&mut frame, version).unwrap();
    edit(&mut body);
    let mut new = BytesMut::new();
    header.encode(&mut new, R::header_version(version)).unwrap();
    body.encode(&mut new, version).unwrap();
    new.freeze()
}

#[test]
fn a_slow_source_is_given_time_by_the_copy_the_comparison_and_a_backup() {
    let source = Relayed::start();
    let target = Side::start("");
    for (topic, high_watermark) in [("told", None), ("untold", Some(-1))] {
        source.behave(Manner::default());
        source.side.ok(&format!("topic create {topic} -p 2"));
        source.side.feed(&format!("produce {topic} --batch-bytes 500"), &numbers(1000)).ok();
        source.behave(Manner { slow: Some((1000, high_watermark)), ..Manner::default() });
        source.move_to(&target, &format!("--once --verify --topic {topic}")).ok();
        assert_eq!(target.ok(&format!("consume {topic} -e")).lines().count(), 1000);
    }
    let place = coreline_testkit::dir();
    source.side.ok(&format!("backup create {}", place.path().display()));
    target.ok(&format!("backup restore {} --topic untold --as restored", place.path().display()));
    assert_eq!(target.ok("consume restored -e").lines().count(), 1000);
}

#[test]
fn records_that_the_source_withholds_are_never_taken_for_a_gap() {
    let source = Relayed::start();
    let target = Side::start("");
    source.side.ok("topic create plain");
    source.side.ok("topic create compacted -c cleanup.policy=compact");
    // In the first only the policy speaks against a gap, in the second only the time index.
    for (topic, has_forgotten) in [("plain", true), ("compacted", false)] {
        source.fill(topic);
        source.behave(Manner { withholds_from: Some(6), has_forgotten, ..Manner::default() });
        let line = format!("--topic {topic} --timeout 3s");
        let waiting = source.side.leave_for(target.broker.addr, &line);
        source.side.said(&format!("topic '{topic}' partition 0 at offset 6: OFFSET_NOT_AVAILABLE"));
        drop(waiting);
        let before = *source.manner.lock().unwrap();
        source.behave(Manner::default());
        source.move_to(&target, &format!("--once --topic {topic}")).ok();
        assert_eq!(target.ok(&format!("consume {topic} -e")), numbers(10));
        source.behave(before);
        source.move_to(&target, &format!("--verify {line}")).fails(1, "the source returns no records for offsets 6 to 9");
    }
}

#[test]
fn a_gap_at_the_end_is_named_and_a_comparison_does_not_take_it_on_trust() {
    let source = Relayed::start();
    let target = Side::start("");
    source.side.ok("topic create t -c cleanup.policy=compact");
    source.fill("t");
    source.behave(Manner { withholds_from: Some(6), has_forgotten: true, ..Manner::default() });
    let ran = source.move_to(&target, "--once --verify --timeout 3s");
    ran.fails_with(0, &["offsets 6 to 9 are skipped", "offsets 6 to 9 are not compared"]);
    assert!(ran.out.contains("4 offsets without records could not be compared"), "{}", ran.out);
    source.behave(Manner::default());
    source.move_to(&target, "--verify").fails(1, "the key of offset 6 does not have the same last value");
}

#[test]
fn a_source_that_lists_no_acls_quotas_or_sizes_is_copied_with_warnings() {
    let source = Relayed::start();
    let target = Side::start("");
    source.side.ok("topic create t __remote_log_metadata");
    source.side.ok("produce t -v kept");
    source.side.ok("quota set --user ann producer_byte_rate=1000");
    source.move_to(&target, "--once").ok();
    source.behave(Manner { is_managed: true, ..Manner::default() });
    source.move_to(&target, "--dry-run").fails_with(1, &["the source's authorizer does not list its rules", "--without-acls"]);
    source.move_to(&target, &format!("{CUTOVER} --without-acls --fence acl")).fails(1, "nothing was changed");
    let warnings = ["does not tell the sizes", "does not list its quotas"];
    source.move_to(&target, &format!("{CUTOVER} --without-acls --verify")).fails_with(0, &warnings);
    assert_eq!(target.ok("consume t -e"), "kept\n");
    assert!(target.ok("quota list").contains("ann"), "a quota that is not listed is not removed");
    assert!(!target.ok("topic list --internal").contains("__remote_log_metadata"));
}
