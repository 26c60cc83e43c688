//! What connections may cost before they are authenticated. `CORELINE_HANDSHAKES=5000` makes the crowd as large as the default allows.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use coreline_testkit::waiting::uninterrupted;
use coreline_testkit::{PATIENCE, connect, dir, frame, machine, needs, read_frame};
use socket2::{Domain, Socket, Type};

use super::certificates::Authority;
use super::server;
use super::stream::{self, coreline, produce};

/// Connects from the loopback address 127.0.0.`host`.
fn connect_from(host: u8, to: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).unwrap();
    socket.connect(&to.into()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.set_tcp_nodelay(true).unwrap();
    socket.into()
}

fn is_answered(stream: &mut (impl Read + Write)) -> bool {
    stream.write_all(&frame(18, 0, 1, &[])).is_ok() && read_frame(stream).is_some()
}

fn is_closed(mut stream: &TcpStream) -> bool {
    uninterrupted(|| stream.read(&mut [0])).map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |read| read == 0)
}

#[test]
fn strangers_have_few_places_little_time_and_small_frames() {
    needs!("openssl");
    let (data, authority) = (dir(), Authority::new("ca"));
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    // 64 places, 32 for one address.
    let broker = server::start(data.path(), &[("TLS", "SSL"), ("LOGIN", "SASL_PLAINTEXT")], &[&keystore, "max.connections=256"]);
    let (tls, login, config) =
        (server::address(&broker, "TLS"), server::address(&broker, "LOGIN"), stream::config(&authority.truststore(), None));

    let mut large = connect_from(9, login);
    large.write_all(&70_000i32.to_be_bytes()).unwrap();
    assert!(is_closed(&large));
    broker.log.wait_for("a frame of 70000 bytes before the login").unwrap();
    let mut known = stream::over(connect(tls), &config);
    assert!(is_answered(&mut known));

    let began = Instant::now();
    let mut halfway = connect_from(4, tls);
    halfway.write_all(&[22, 3, 1, 2, 0, 1]).unwrap();
    let mut silent: Vec<_> = (0..32).map(|_| connect_from(2, login)).collect();
    assert!(silent.iter_mut().all(is_answered));
    assert!(is_closed(&connect_from(2, login)));
    broker.log.wait_for("this address has 32 connections that are not authenticated yet").unwrap();
    silent.extend((0..31).map(|_| connect_from(3, login)));
    assert!(silent[32..].iter_mut().all(is_answered));
    // All places are taken. Those who are in notice nothing, and the next one waits until a stranger's time is over.
    assert!(is_answered(&mut known) && is_answered(&mut connect(broker.addr)));
    assert!(is_answered(&mut stream::over(connect(tls), &config)) && began.elapsed() >= Duration::from_secs(9));
    assert!(is_closed(&halfway) && silent.iter().all(is_closed) && is_answered(&mut known));
    broker.log.wait_for("the TLS handshake took too long").unwrap();
    broker.log.wait_for("the client did not log in within 10 s").unwrap();
    broker.log.wait_for("127.0.0.3:").unwrap();
    assert_eq!(broker.log.text().matches("127.0.0.3:").count(), 1, "one line for an address");
    broker.stop();
}

/// The size of a crowd in a measurement. It needs as many descriptors.
fn measured_crowd() -> Option<usize> {
    std::env::var("CORELINE_HANDSHAKES").ok().map(|count| count.parse().unwrap())
}

#[test]
fn strangers_that_send_all_they_may_hold_a_bounded_memory_beside_a_producer() {
    needs!("openssl");
    if !machine::allows_open_files(2048) {
        return;
    }
    let count = measured_crowd().unwrap_or(500);
    let (data, authority) = (dir(), Authority::new("ca"));
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let broker = server::start(data.path(), &[("TLS", "SSL"), ("LOGIN", "SASL_PLAINTEXT")], &[&keystore, "authorization.mode=off"]);
    coreline(data.path(), &format!("topic create t -b {}", broker.addr)).unwrap();
    let mut producer = connect(broker.addr);
    let mut resident_after_a_record = || {
        produce(&mut producer, "t", &[7; 1000]);
        broker.metric("process_resident_memory_bytes") as usize
    };
    let before = resident_after_a_record();
    // The largest request and the largest TLS message, each without its last bytes.
    let request = [&65_536i32.to_be_bytes()[..], &[0; 65_000]].concat();
    let hello = [&[1, 0, 0xff, 0][..], &[0; 64_000]].concat();
    let hello = hello.chunks(16_000).flat_map(|part| [&[22, 3, 1][..], &(part.len() as u16).to_be_bytes(), part].concat()).collect();
    let kinds: [(SocketAddr, Vec<u8>); 2] = [(server::address(&broker, "LOGIN"), request), (server::address(&broker, "TLS"), hello)];
    let (mut crowd, mut peak) = (Vec::new(), 0);
    for (number, (address, bytes)) in (0..count).zip(kinds.iter().cycle()) {
        crowd.push(connect_from(2 + (number % 50) as u8, *address));
        crowd[number].write_all(bytes).unwrap();
        if number % 100 == 99 {
            peak = peak.max(resident_after_a_record());
        }
    }
    writeln!(std::io::stderr(), "{count} strangers with 64 KB each: resident {} MB, then {} MB", before / 1_000_000, peak / 1_000_000)
        .unwrap();
    assert!(peak < before + count * 160_000 + 32_000_000, "{before} bytes, then {peak}");
    broker.stop();
}

#[test]
fn a_crowd_of_handshakes_is_served_beside_a_producer() {
    needs!("openssl");
    if !machine::allows_open_files(2048) {
        return;
    }
    let measured = measured_crowd();
    let count = measured.unwrap_or(300);
    let (data, authority) = (dir(), Authority::new("ca"));
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let broker = server::start(data.path(), &[("TLS", "SSL")], &[&keystore]);
    let (at, config) = (server::address(&broker, "TLS"), stream::config(&authority.truststore(), None));
    coreline(data.path(), &format!("topic create t -b {}", broker.addr)).unwrap();
    let mut producer = stream::over(connect(at), &config);
    let mut p99_until = |is_over: &dyn Fn(usize) -> bool| {
        let mut times = Vec::new();
        while times.is_empty() || !is_over(times.len()) {
            let began = Instant::now();
            produce(&mut producer, "t", &[7; 1000]);
            times.push(began.elapsed());
            std::thread::sleep(Duration::from_millis(1));
        }
        times.sort();
        times[times.len() * 99 / 100]
    };
    let quiet = p99_until(&|sent| sent >= count.min(2000));
    let began = Instant::now();
    let resident = || broker.metric("process_resident_memory_bytes") / 1e6;
    let before = resident();
    let (crowded, at_peak) = std::thread::scope(|scope| {
        let crowd = scope.spawn(|| {
            // In a measurement the crowd stands for other machines and gives way. On a busy machine it would miss its 10 s that way.
            (0..4).filter(|_| measured.is_some()).for_each(|_| coreline_dataplane::sys::lower_this_thread());
            let begin = |i: usize| {
                let mut stream = stream::over(connect_from(2 + (i % 50) as u8, at), &config);
                stream.conn.write_tls(&mut stream.sock).unwrap();
                stream
            };
            // All have begun before the first one goes on.
            let mut all: Vec<_> = (0..count).map(begin).collect();
            let at_peak = resident();
            all.iter_mut().for_each(|stream| stream.write_all(&frame(18, 0, 1, &[])).unwrap());
            assert!(all.iter_mut().all(|stream| read_frame(stream).is_some()));
            (at_peak, all)
        });
        (p99_until(&|_| crowd.is_finished()), crowd.join().unwrap().0)
    });
    let figures = format!("producer's p99 {crowded:.1?}, quiet {quiet:.1?}; resident {before:.0} MB, then {at_peak:.0} MB");
    writeln!(std::io::stderr(), "{count} handshakes at once in {:.1?}: {figures}", began.elapsed()).unwrap();
    assert_eq!(broker.metric("coreline_tls_handshakes_total"), count as f64 + 1.0);
    broker.stop();
}
