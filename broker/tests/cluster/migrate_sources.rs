//! `coreline migrate` from sources that answer otherwise than Coreline does. A relay before a Coreline edits its responses.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use coreline_testkit::client::text;
use coreline_testkit::frames;
use coreline_wire::ErrorCode;
use coreline_wire::record::Batches;
use coreline_wire::record::batch::patch_crc;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, DescribeAclsResponse, DescribeClusterResponse, DescribeConfigsResponse, FetchRequest, FetchResponse,
    ListOffsetsResponse, MetadataResponse, RequestHeader, ResponseHeader,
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
    /// Fetches lack the batch at this offset.
    hides: Option<i64>,
    /// The record at this offset has another value.
    alters: Option<i64>,
    /// The batch at this offset has message format 1.
    has_old_format_at: Option<i64>,
    /// A fetch ends before offset 5, or begins there and lacks another batch than the last one did. Counts the latter.
    wavers: Option<i64>,
    /// It lists so many further topics, each with a thousand partitions.
    boasts: usize,
    /// As Kafka does, it hides the settings of its authorizer, and does not tell a client its name.
    is_reticent: bool,
}

struct Relayed {
    side: Side,
    manner: Arc<Mutex<Manner>>,
    address: String,
}

impl Relayed {
    fn start() -> Relayed {
        Relayed::start_with("")
    }

    fn start_with(options: &str) -> Relayed {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let side = Side::start(&format!("--set advertised.listeners=PLAINTEXT://{address} {options}"));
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
        let edited = manner.lock().unwrap().edit(request, response);
        send(&mut client, &edited)?;
    }
}

impl Manner {
    fn edit(&mut self, mut request: Bytes, response: Bytes) -> Bytes {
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
            Ok(ApiKey::Metadata) if self.boasts > 0 => edited(response, version, |answer: &mut MetadataResponse| {
                let Some(real) = answer.topics.first().cloned() else { return };
                let partitions = Vec::from_iter((0..1000).map(|index| MetadataResponsePartition::default().with_partition_index(index)));
                let topic =
                    |number: usize| real.clone().with_name(Some(text(&format!("t{number}")).into())).with_partitions(partitions.clone());
                answer.topics.extend((0..self.boasts).map(topic));
            }),
            Ok(ApiKey::DescribeConfigs) if self.is_reticent => edited(response, version, |answer: &mut DescribeConfigsResponse| {
                let all = answer.results.iter_mut().flat_map(|result| &mut result.configs);
                for row in all.filter(|row| ["super.users", "allow.everyone.if.no.acl.found"].contains(&row.name.as_str())) {
                    row.value = None;
                    row.is_sensitive = true;
                }
            }),
            Ok(ApiKey::DescribeCluster) if self.is_reticent => {
                edited(response, version, |answer: &mut DescribeClusterResponse| answer.unknown_tagged_fields.clear())
            }
            _ => response,
        }
    }

    fn edit_batches(&mut self, records: &Bytes) -> Bytes {
        let mut batches =
            Vec::from_iter(Batches::new(records.clone()).flatten().map(|(header, raw)| (header.base_offset, raw.bytes().to_vec())));
        match &mut self.wavers {
            Some(_) if batches[0].0 < 5 => batches.retain(|(offset, _)| *offset < 5),
            Some(fetches) if batches[0].0 == 5 => {
                *fetches += 1;
                batches.retain(|(offset, _)| *offset != 6 + *fetches % 3);
            }
            _ => {}
        }
        batches.retain(|(offset, _)| Some(*offset) != self.hides);
        for (offset, bytes) in &mut batches {
            if Some(*offset) == self.alters {
                // Only the number of headers follows the value.
                *bytes.iter_mut().nth_back(1).unwrap() ^= 1;
                patch_crc(bytes);
            }
            if Some(*offset) == self.has_old_format_at {
                bytes[16] = 1;
            }
        }
        batches.into_iter().flat_map(|(_, bytes)| bytes).collect()
    }

    fn edit_fetch(&mut self, wait_ms: i32, answer: &mut FetchResponse) {
        for data in answer.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let Some(records) = data.records.as_mut().filter(|records| !records.is_empty()) else { continue };
            *records = self.edit_batches(records);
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
    source.move_to(&target, "--dry-run").fails_with(1, &["the source's authorizer does not list its ACLs", "--without-acls"]);
    source.move_to(&target, &format!("{CUTOVER} --without-acls --fence acl")).fails(1, "nothing was changed");
    let warnings = ["does not tell the sizes", "does not list its quotas"];
    source.move_to(&target, &format!("{CUTOVER} --without-acls --verify")).fails_with(0, &warnings);
    assert_eq!(target.ok("consume t -e"), "kept\n");
    assert!(target.ok("quota list").contains("ann"), "a quota that is not listed is not removed");
    assert!(!target.ok("topic list --internal").contains("__remote_log_metadata"));
}

#[test]
fn allowing_for_earlier_compaction_hides_no_real_difference() {
    let source = Relayed::start();
    let target = Side::start("");
    source.side.ok("topic create whole holed");
    source.fill("whole");
    source.move_to(&target, "--once --topic whole").ok();
    let verify = |topic: &str| source.move_to(&target, &format!("--verify --topic {topic}"));
    source.behave(Manner { hides: Some(3), ..Manner::default() });
    verify("whole").fails(1, "the key of offset 3 does not have the same last value");
    source.behave(Manner { alters: Some(3), ..Manner::default() });
    verify("whole").fails(1, "the batch at offset 3 differs");

    // A later value of its key explains a record that the source lacks, but not one that the target lacks.
    source.fill("holed");
    source.side.ok("produce holed -k 3 -v later");
    source.side.ok("produce whole -k 3 -v later");
    source.behave(Manner { hides: Some(3), ..Manner::default() });
    source.move_to(&target, "--once --verify").ok();
    source.behave(Manner::default());
    verify("holed").fails(1, "the batch at offset 3 is only on the source");
}

#[test]
fn old_message_formats_are_refused_before_anything_is_copied() {
    let source = Relayed::start();
    let target = Side::start("");
    source.side.ok("topic create a b c");
    // Its first batch fills a response.
    source.side.feed("produce a", &"v".repeat(300_000)).ok();
    source.fill("c");
    source.side.ok("topic trim c -o 2");
    source.behave(Manner { has_old_format_at: Some(2), ..Manner::default() });
    for options in ["--dry-run", "--once", CUTOVER] {
        source
            .move_to(&target, options)
            .fails_with(1, &["topic 'c' partition 0", "offset 2 has message format 0 or 1", "nothing was changed"]);
    }
    assert_eq!(target.ok("topic list"), "");
    source.side.ok("topic trim c -o 3");
    source.move_to(&target, "--once").ok();

    source.side.ok("produce c -v old");
    source.behave(Manner { has_old_format_at: Some(10), ..Manner::default() });
    source.move_to(&target, "--dry-run").fails(1, "offset 10 has message format 0 or 1");

    // After a downgrade of the format, the old records are the newest.
    source.side.ok("produce c -v older");
    source.behave(Manner { has_old_format_at: Some(11), ..Manner::default() });
    source.move_to(&target, "--dry-run").fails(1, "offset 11 has message format 0 or 1");
}

#[test]
fn more_partitions_than_the_target_may_have_are_refused_by_the_dry_run() {
    assert_eq!(coreline_transfer::capacity::PARTITIONS_MAX, coreline_controller::decision::ControllerLimits::default().partitions_max);
    let source = Relayed::start();
    let target = Side::start("");
    source.side.ok("topic create t");
    target.ok("topic create own -p 3");
    source.behave(Manner { boasts: coreline_transfer::capacity::PARTITIONS_MAX / 1000, ..Manner::default() });
    source.move_to(&target, "--dry-run --timeout 2m").fails(1, "nothing was changed, because the cluster would have 1000005 partitions");
    source.behave(Manner::default());
    let small = Side::start("--set cluster.max.partitions=3");
    small.ok("topic create own -p 2");
    source.move_to(&small, "--dry-run --timeout 2m").fails(1, "its limit is 3");
}

#[test]
fn a_source_that_hides_its_super_users_gets_a_fence_only_from_a_proven_one() {
    for (super_user, proven) in [("root", Err("would shut out this command too")), ("ANONYMOUS", Ok(()))] {
        let source = Relayed::start_with(&format!("--set allow.everyone.if.no.acl.found=true --set super.users=User:{super_user}"));
        let target = Side::start("");
        for line in ["topic create t", "acl mode report", "acl add ANONYMOUS --admin", "acl mode on"] {
            source.side.ok(line);
        }
        source.behave(Manner { is_reticent: true, ..Manner::default() });
        let fenced = format!("{CUTOVER} --without-acls --fence acl --topic t");
        source.move_to(&target, &format!("{fenced} --dry-run")).fails(1, "does not tell whether User:ANONYMOUS is one");
        source.side.ok("acl add anybody --deny read --topic unused");
        for dry_run in ["--dry-run", ""] {
            let ran = source.move_to(&target, &format!("{fenced} {dry_run}"));
            match proven {
                Ok(()) => drop(ran.ok()),
                Err(why) => drop(ran.fails_with(1, &[why, "nothing was changed"])),
            }
        }
    }
}

#[test]
fn a_backup_whose_comparisons_all_fail_says_so_until_a_later_one_succeeds() {
    let source = Relayed::start();
    let place = coreline_testkit::dir();
    let place = place.path().display();
    source.side.ok("topic create t");
    source.fill("t");
    source.behave(Manner { wavers: Some(0), ..Manner::default() });
    let warning = "backup 1 could not be shown to agree with t-0";
    source.side.feed(&format!("backup create {place}"), "").fails_with(1, &[warning, "it is stored"]);
    assert_eq!(source.manner.lock().unwrap().wavers, Some(8), "four copies and four comparisons");
    source.behave(Manner::default());
    let (restore, warning) = (format!("backup restore {place} -t t --as doubtful"), warning.replace("t-0", "doubtful-0"));
    source.side.feed(&restore, "").fails_with(1, &[&warning, "nothing was changed"]);
    source.side.feed(&format!("{restore} --allow-unproven"), "").fails_with(0, &[&warning]);

    for line in [format!("backup create {place} -t t"), format!("backup restore {place} -t t --as sound")] {
        let said = source.side.feed(&line, "").fails_with(0, &[]);
        assert!(!said.contains("could not be shown"), "{said}");
    }
    assert_eq!(source.side.ok("consume sound -e"), numbers(10));
}
