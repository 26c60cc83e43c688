//! Old records over TLS: they arrive whole with every cipher, and their requests are timed like others.

use std::io::{Read, Write};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use coreline_testkit::speed::judge;
use coreline_testkit::waiting::uninterrupted;
use coreline_testkit::{Broker, connect, dir, frame, needs, read_frame};
use nix::sys::signal::Signal;

use super::certificates::Authority;
use super::server;
use super::stream::{self, coreline, eventually, produce};

const SUITES: [(&str, &str); 6] = [
    ("A", "TLS_AES_128_GCM_SHA256"),
    ("B", "TLS_AES_256_GCM_SHA384"),
    ("C", "TLS_CHACHA20_POLY1305_SHA256"),
    ("D", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
    ("E", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"),
    ("F", "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"),
];

/// A broker with a listener for each suite.
fn start(data: &Path, keystore: &str) -> Broker {
    let mut settings = vec![format!("ssl.keystore.location={keystore}")];
    settings.extend(SUITES.map(|(name, suite)| format!("listener.name.{}.ssl.cipher.suites={suite}", name.to_lowercase())));
    server::start(data, &SUITES.map(|(name, _)| (name, "SSL")), &settings.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Fetch v4 of partition 0 of `t`.
fn ask(stream: &mut impl Write, offset: i32, most: i32) {
    let numbers = |numbers: &[i32]| numbers.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<u8>>();
    let body = [numbers(&[-1, 0, 0, most]), vec![0], numbers(&[1]), b"\0\x01t".to_vec(), numbers(&[1, 0, 0, offset, most])].concat();
    stream.write_all(&frame(1, 4, 1, &body)).unwrap();
}

fn fetch(stream: &mut (impl Read + Write), offset: i32, most: i32) -> Vec<u8> {
    ask(stream, offset, most);
    read_frame(stream).expect("an answer")
}

#[test]
fn old_records_arrive_whole_with_every_cipher() {
    needs!("openssl");
    let (data, authority) = (dir(), Authority::new("ca"));
    let (keystore, config) = (authority.issue("server", "/CN=server").keystore, stream::config(&authority.truststore(), None));
    let open = |broker: &Broker, listener| stream::over(connect(server::address(broker, listener)), &config);
    let broker = start(data.path(), &keystore);
    coreline(data.path(), &format!("topic create t -b {}", broker.addr)).unwrap();
    let mut producer = broker.connect();
    for len in [1, 16_384, 300_001].into_iter().chain([1_000_000; 12]) {
        produce(&mut producer, "t", &(0..len).map(|i: u32| (i % 251) as u8).collect::<Vec<u8>>());
    }
    broker.stop();

    let broker = start(data.path(), &keystore);
    let (some, all) = (fetch(&mut broker.connect(), 0, 400_000), fetch(&mut broker.connect(), 0, 20_000_000));
    assert!(some.len() > 316_000 && all.len() > 12_000_000 && fetch(&mut open(&broker, "A"), 0, 400_000) == some);
    // Its socket is full from now on, which holds up nobody.
    let mut slow = open(&broker, "A");
    ask(&mut slow, 0, 20_000_000);
    uninterrupted(|| slow.sock.peek(&mut [0])).unwrap();
    for (listener, suite) in SUITES {
        let mut stream = open(&broker, listener);
        assert!(fetch(&mut stream, 0, 400_000) == some && fetch(&mut stream, 0, 400_000) == some, "{suite}");
        if stream.conn.refresh_traffic_keys().is_ok() {
            assert!(fetch(&mut stream, 0, 400_000) == some && fetch(&mut stream, 0, 400_000) == some, "{suite}");
        }
    }

    // A consumer that leaves in the middle of an answer is no fault.
    let mut leaving = open(&broker, "B");
    ask(&mut leaving, 0, 20_000_000);
    leaving.read_exact(&mut vec![0; 500_000]).unwrap();
    drop(leaving);
    let mut producer = open(&broker, "A");
    for _ in 0..3 {
        produce(&mut producer, "t", b"new");
        producer.conn.refresh_traffic_keys().unwrap();
    }
    assert_eq!(broker.metric("coreline_connections_closed_by_broker_total"), 0.0, "{}", broker.log.text());

    // Records from memory follow those from files, in more than one step.
    let mut caught_up = open(&broker, "A");
    assert_eq!(fetch(&mut caught_up, 0, 400_000).len(), some.len());
    let offset = produce(&mut producer, "t", &[5; 300_000]) as i32;
    assert!(fetch(&mut caught_up, offset, 400_000) == fetch(&mut broker.connect(), offset, 400_000));

    let address = broker.addr;
    let stopping = std::thread::spawn(|| broker.stop());
    eventually("the stop", || std::net::TcpStream::connect(address).is_err());
    assert!(read_frame(&mut slow).is_some_and(|answer| answer == all), "a stop completes the answer");
    stopping.join().unwrap();
}

#[test]
fn the_wait_in_the_socket_of_a_stopped_broker_counts_with_and_without_tls() {
    needs!("openssl");
    let (data, authority) = (dir(), Authority::new("ca"));
    let (keystore, config) = (authority.issue("server", "/CN=server").keystore, stream::config(&authority.truststore(), None));
    let broker = start(data.path(), &keystore);
    coreline(data.path(), &format!("topic create t -b {}", broker.addr)).unwrap();
    produce(&mut broker.connect(), "t", &[7; 300_000]);
    broker.stop();

    let broker = start(data.path(), &keystore);
    let open = || stream::over(connect(server::address(&broker, "A")), &config);
    waits_in_socket(&broker, &mut broker.connect());
    waits_in_socket(&broker, &mut open());
    let mut of_old_records = open();
    fetch(&mut of_old_records, 0, 400_000);
    waits_in_socket(&broker, &mut of_old_records);
}

/// A fetch at the end of the log is sent in the middle of a stop. Its time must begin then: neither with the stop, nor after it.
fn waits_in_socket(broker: &Broker, stream: &mut (impl Read + Write)) {
    const HALF_STOP: Duration = Duration::from_millis(200);
    /// Two ticks of the kernel, at their longest.
    const INEXACT: Duration = Duration::from_millis(20);
    let counted = || {
        let (_, metrics) = broker.http("GET /metrics HTTP/1.1");
        let sums = metrics.lines().filter(|line| line.starts_with("coreline_request_stage_seconds_sum"));
        let of_stage = sums.filter(|line| line.contains("\"Fetch\"") && line.contains("\"socket_wait\""));
        Duration::from_secs_f64(of_stage.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).fold(0.0, |sum, s| sum + s))
    };
    fetch(stream, 1, 1);
    let before = counted();
    // A stop in the middle of a task would be counted for that task.
    eventually("a broker that sleeps", || all_threads_are(broker, 'S'));
    broker.signal(Signal::SIGSTOP);
    eventually("the stop of all threads", || all_threads_are(broker, 'T'));
    sleep(HALF_STOP);
    let sent = Instant::now();
    ask(stream, 1, 1);
    sleep(HALF_STOP);
    broker.signal(Signal::SIGCONT);
    read_frame(stream).expect("an answer");
    let waited = counted().saturating_sub(before);
    assert!(waited <= sent.elapsed() + INEXACT, "{waited:?} in the socket, of {:?}", sent.elapsed());
    // On a busy host the stop may still hit a shard that waits for its CPU, which is another stage.
    judge("the part of a wait in the socket that is not counted", vec![HALF_STOP.saturating_sub(waited)], INEXACT);
}

/// Whether all threads are in this state of `/proc/PID/stat`.
fn all_threads_are(broker: &Broker, state: char) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
    let mut stats = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    stats.all(|stat| stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with(state)))
}
