//! Big requests that arrive in pieces, with TLS and without. The broker asks to be woken only for their rest.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use coreline_testkit::{Broker, connect, dir, needs};

use super::certificates::Authority;
use super::server;
use super::stream::{self, coreline, produce};

/// Sends what is written before the next read, and pauses at these distances from its end.
struct Halting {
    socket: TcpStream,
    written: Vec<u8>,
    stops: Vec<usize>,
    pause: Duration,
}

impl Write for Halting {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.written.write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Halting {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let written = std::mem::take(&mut self.written);
        let mut at = 0;
        for end in self.stops.iter().filter_map(|stop| written.len().checked_sub(*stop)) {
            self.socket.write_all(&written[std::mem::replace(&mut at, end)..end])?;
            sleep(self.pause);
        }
        self.socket.write_all(&written[at..])?;
        self.socket.read(into)
    }
}

/// Runs a test on a connection without TLS and on one with it; it gets a function that produces a record of some size.
fn both(settings: &[&str], variables: &[(&str, &str)], stops: &[usize], pause: Duration, test: impl Fn(&mut dyn FnMut(usize))) {
    let (data, authority) = (dir(), Authority::new("ca"));
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let mut command = server::command(data.path(), &[("TLS", "SSL")], &[settings, &[&keystore]].concat());
    command.envs(variables.iter().copied());
    let broker = Broker::run(command);
    coreline(data.path(), &format!("topic create t -b {}", broker.addr)).unwrap();
    let halting = |address| {
        let socket = connect(address);
        socket.set_nodelay(true).unwrap();
        Halting { socket, written: Vec::new(), stops: stops.to_vec(), pause }
    };
    let mut offsets = 0..;
    let mut plain = halting(broker.addr);
    test(&mut |len| assert_eq!(Some(produce(&mut plain, "t", &vec![7; len])), offsets.next()));
    let client = rustls::ClientConnection::new(stream::config(&authority.truststore(), None), "localhost".try_into().unwrap()).unwrap();
    let mut tls = rustls::StreamOwned::new(client, halting(server::address(&broker, "TLS")));
    test(&mut |len| assert_eq!(Some(produce(&mut tls, "t", &vec![7; len])), offsets.next()));
    broker.stop();
}

#[test]
fn the_last_byte_of_a_big_request_wakes_the_broker() {
    needs!("openssl");
    // The first pause is inside a record of TLS. Without its sweep, a broker that waits for too many bytes never answers.
    both(&["log.durability.class=memory"], &[("CORELINE_NO_SWEEP", "1")], &[40_000, 1], Duration::from_millis(5), |produce| {
        for len in [50_000, 64_000, 300_000, 900_000].repeat(2) {
            produce(len);
            produce(10);
        }
    });
}

#[test]
fn a_slow_client_is_not_idle_although_it_wakes_nobody() {
    needs!("openssl");
    let stops: Vec<usize> = (1..=60).rev().map(|step| 100_000 + 100 * step).collect();
    both(&["connections.max.idle.ms=4000"], &[], &stops, Duration::from_millis(100), |produce| produce(200_000));
}
