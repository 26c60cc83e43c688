//! `coreline produce` with several requests in flight, through a proxy that counts them and lets chosen ones fail.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::spawn;
use std::time::Instant;

use bytes::Bytes;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::waiting::wait_until;
use coreline_testkit::{self as testkit, Broker, read_frame};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use serde_json::Value;
use tempfile::TempDir;

use crate::CORELINE;

/// What happens to a Produce request.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The broker never sees it, and all its batches get this error.
    Refused(ErrorCode),
    /// The broker stores it, but the client gets this error.
    Stored(ErrorCode),
    /// The broker stores so many requests from this one on, and the connection ends without a response.
    Cut(usize),
}

/// The Produce requests of one command.
#[derive(Default)]
struct Traffic {
    /// By the number of the request. Each but that of the first strikes when five requests are in flight.
    faults: BTreeMap<usize, Fault>,
    taken: usize,
    in_flight_max: usize,
}

struct Stage {
    broker: Broker,
    traffic: Arc<Mutex<Traffic>>,
    data: TempDir,
}

impl Stage {
    fn start() -> Stage {
        let (listener, data) = (TcpListener::bind("127.0.0.1:0").unwrap(), testkit::dir());
        let advertised = format!("advertised.listeners=PLAINTEXT://{}", listener.local_addr().unwrap());
        let broker = Broker::start(CORELINE, &data.path().join("data"), &["--shards", "1", "--set", &advertised]);
        let (traffic, at) = (Arc::<Mutex<Traffic>>::default(), broker.addr);
        let shared = Arc::clone(&traffic);
        spawn(move || {
            for client in listener.incoming().flatten() {
                let traffic = Arc::clone(&shared);
                spawn(move || relay(client, at, &traffic));
            }
        });
        Stage { broker, traffic, data }
    }

    fn run(&self, line: &str) -> Ran {
        cli::run(CORELINE, self.broker.addr, &Vec::from_iter(line.split(' ')), "")
    }

    /// Sends the numbers below `records` to a new topic, with 50 keys.
    fn produce(&self, topic: &str, partitions: usize, records: usize, options: &str, faults: &[(usize, Fault)]) -> Ran {
        self.run(&format!("topic create {topic} -p {partitions}")).ok();
        let file = self.data.path().join("input");
        std::fs::write(&file, String::from_iter((0..records).map(|n| format!("{}:{n}\n", n % 50)))).unwrap();
        *self.traffic.lock().unwrap() = Traffic { faults: faults.iter().copied().collect(), ..Traffic::default() };
        self.run(&format!("produce {topic} -K : --json --file {} {options}", file.display()))
    }

    /// The numbers in a topic, sorted. Each partition must have its own in order.
    fn stored(&self, topic: &str) -> Vec<usize> {
        let mut partitions: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for line in self.run(&format!(r"consume {topic} -e -f %p:%v\n")).ok().lines() {
            let (partition, number) = line.split_once(':').unwrap();
            partitions.entry(partition.to_owned()).or_default().push(number.parse().unwrap());
        }
        assert!(partitions.values().all(|numbers| numbers.is_sorted()), "{partitions:?}");
        let mut all = Vec::from_iter(partitions.into_values().flatten());
        all.sort_unstable();
        all
    }
}

/// Passes on one request after the other, while a thread reads ahead.
fn relay(mut client: TcpStream, broker: SocketAddr, traffic: &Mutex<Traffic>) {
    let (mut broker, mut requests) = (testkit::connect(broker), client.try_clone().unwrap());
    client.set_nodelay(true).unwrap();
    let (sender, receiver) = mpsc::channel();
    spawn(move || while read_frame(&mut requests).is_some_and(|frame| sender.send(frame).is_ok()) {});
    let sized = |frame: &[u8]| [&(frame.len() as u32).to_be_bytes()[..], frame].concat();
    let mut ask = |request: &[u8]| {
        broker.write_all(&sized(request)).unwrap();
        read_frame(&mut broker).unwrap()
    };
    let mut waiting = Vec::new();
    while let Some(request) = waiting.first().cloned().or_else(|| receiver.recv().ok().inspect(|first| waiting.push(first.clone()))) {
        let (mut fault, mut number) = (None, 0);
        let is_produce = request.starts_with(&[0, 0]);
        if is_produce {
            let mut traffic = traffic.lock().unwrap();
            number = traffic.taken;
            (fault, traffic.taken) = (traffic.faults.remove(&number), number + 1);
        }
        wait_until("five requests in flight", || {
            waiting.extend(receiver.try_iter());
            fault.is_none() || number == 0 || waiting.len() >= 5
        });
        let response = match fault {
            None => ask(&request),
            Some(Fault::Refused(code)) => failure(request, code),
            Some(Fault::Stored(code)) => (ask(&request), failure(request, code)).1,
            Some(Fault::Cut(stored)) => {
                waiting[..stored].iter().for_each(|request| drop(ask(request)));
                return drop(client.shutdown(Shutdown::Both));
            }
        };
        waiting.extend(receiver.try_iter());
        let mut traffic = traffic.lock().unwrap();
        traffic.in_flight_max = traffic.in_flight_max.max(if is_produce { waiting.len() } else { 0 });
        waiting.remove(0);
        let _ = client.write_all(&sized(&response));
    }
}

/// A response with this error for each partition.
fn failure(request: Vec<u8>, code: ErrorCode) -> Vec<u8> {
    let (version, mut request) = (i16::from_be_bytes([request[2], request[3]]), Bytes::from(request));
    let header = RequestHeader::decode(&mut request, ProduceRequest::header_version(version)).unwrap();
    let topics = ProduceRequest::decode(&mut request, version).unwrap().topic_data.into_iter().map(|topic| {
        let failed = PartitionProduceResponse::default().with_error_code(code.code());
        let partitions = topic.partition_data.iter().map(|data| failed.clone().with_index(data.index)).collect();
        TopicProduceResponse::default().with_name(topic.name).with_partition_responses(partitions)
    });
    let (header, mut frame) = (ResponseHeader::default().with_correlation_id(header.correlation_id), Vec::new());
    header.encode(&mut frame, ProduceResponse::header_version(version)).unwrap();
    ProduceResponse::default().with_responses(topics.collect()).encode(&mut frame, version).unwrap();
    frame
}

/// Rounds of 40 records, and no end of the linger, which would wait for all responses.
const SMALL: &str = "-X batch.num.messages=40 -X linger.ms=600000";

#[test]
fn five_requests_are_in_flight_and_no_failure_loses_repeats_or_reorders_a_record() {
    let stage = Stage::start();
    let moved = ErrorCode::NotLeaderOrFollower;
    let faults = [
        (0, Fault::Refused(moved)),
        (15, Fault::Refused(moved)),
        (30, Fault::Stored(moved)),
        (45, Fault::Cut(0)),
        (60, Fault::Cut(2)),
        (75, Fault::Cut(5)),
        (90, Fault::Refused(ErrorCode::UnknownProducerId)),
        (105, Fault::Stored(ErrorCode::RequestTimedOut)),
    ];
    for (topic, partitions) in [("one", 1), ("three", 3)] {
        let sent: Value = serde_json::from_str(&stage.produce(topic, partitions, 5000, SMALL, &faults).ok()).unwrap();
        assert_eq!((&sent["records"], &sent["read_to"]), (&5000.into(), &5000.into()));
        assert_eq!(stage.stored(topic), Vec::from_iter(0..5000));
        let traffic = stage.traffic.lock().unwrap();
        assert_eq!((traffic.faults.len(), traffic.in_flight_max), (0, 5));
    }

    // Without sequence numbers, only waiting keeps the order.
    stage.produce("plain", 1, 1000, &format!("{SMALL} --no-idempotence"), &faults[..1]).ok();
    assert_eq!(stage.stored("plain"), Vec::from_iter(0..1000));
    assert_eq!(stage.traffic.lock().unwrap().in_flight_max, 1);
}

#[test]
fn nothing_is_stored_behind_a_refused_batch_of_a_partition() {
    let stage = Stage::start();
    let ran = stage.produce("t", 2, 5000, SMALL, &[(10, Fault::Refused(ErrorCode::MessageTooLarge))]);
    ran.fails(1, "400 records were sent, up to line 400 of the input; another 240 records were not stored");
    assert_eq!(stage.stored("t"), Vec::from_iter(0..400));
}

#[test]
fn the_linger_does_not_end_while_input_waits() {
    let (stage, began) = (Stage::start(), Instant::now());
    let sent: Value = serde_json::from_str(&stage.produce("t", 10, 30_000, "-X linger.ms=0", &[]).ok()).unwrap();
    assert_eq!((&sent["records"], sent["placed"].as_array().unwrap().len()), (&30_000.into(), 10));
    // A slow host gets another request for each second.
    let requests = stage.traffic.lock().unwrap().taken;
    assert!(requests as u64 <= 1 + began.elapsed().as_secs(), "{requests} requests");
}
