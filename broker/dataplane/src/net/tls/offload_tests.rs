//! The kernel's records against a client of rustls, with every cipher. `broker/tests/kernel_tls/run.sh` has a kernel for them.
#![allow(clippy::disallowed_methods, reason = "a test has no shards")]

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;

use bytes::BytesMut;
use nix::sys::sendfile::sendfile64;
use rustls::{AlertDescription, ClientConnection, ContentType, Error, SupportedCipherSuite};

use super::Session;
use super::offload::{self, Offload};
use super::records_tests::{open, seal};
use super::testing::{read, suites, with_rustls, written};
use crate::tls::kernel::KernelTls;

struct Ends {
    client: ClientConnection,
    theirs: TcpStream,
    server: Box<Session>,
    ours: TcpStream,
    offload: Offload,
}

fn kernel() -> Option<KernelTls> {
    KernelTls::probe().inspect_err(|why| coreline_testkit::machine::skipped(&format!("no TLS in this kernel: {why}"))).ok()
}

impl Ends {
    /// The first records are the broker's own.
    fn new(kernel: KernelTls, suite: SupportedCipherSuite) -> Ends {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (theirs, mut ours) = (TcpStream::connect(listener.local_addr().unwrap()).unwrap(), listener.accept().unwrap().0);
        theirs.set_read_timeout(Some(coreline_testkit::PATIENCE)).unwrap();
        ours.set_nodelay(true).and_then(|()| ours.set_nonblocking(true)).unwrap();
        socket2::SockRef::from(&ours).set_send_buffer_size(64 * 1024).unwrap();
        let (client, mut server) = with_rustls(suite, b"");
        let mut offload = Offload::new(Some(kernel), &server.records);
        server.records.seal(&[b"own"]).unwrap();
        offload.begin(ours.as_fd(), &mut server.records);
        assert!(!offload.has_begun(), "a sealed record would be encrypted again");
        ours.write_all(&seal(&mut server, b" records").unwrap()).unwrap();
        offload.begin(ours.as_fd(), &mut server.records);
        assert!(offload.has_begun(), "{suite:?}");
        assert!(server.records.keys.seal(ContentType::ApplicationData, b"x").is_err(), "it would repeat a nonce");
        let mut ends = Ends { client, theirs, server, ours, offload };
        assert_eq!(ends.receive(11).unwrap(), b"own records");
        ends
    }

    fn send(&mut self, data: &[u8]) -> std::io::Result<usize> {
        self.offload.send(self.ours.as_fd(), &mut self.server.records, || (&self.ours).write(data))
    }

    /// Reads at least once, and until there are this many bytes.
    fn receive(&mut self, len: usize) -> Result<Vec<u8>, Error> {
        let (mut data, mut bytes) = (Vec::new(), [0; 8192]);
        loop {
            let got = self.theirs.read(&mut bytes).unwrap();
            data.extend(read(&mut self.client, &bytes[..got])?);
            if data.len() >= len {
                return Ok(data);
            }
        }
    }

    fn ask_for_new_key(&mut self) {
        if self.client.refresh_traffic_keys().is_ok() {
            open(&mut self.server, &written(&mut self.client)).unwrap();
        }
    }
}

#[test]
fn memory_and_files_arrive_through_a_full_socket_and_changes_of_keys() {
    let Some(kernel) = kernel() else { return };
    let data: Vec<u8> = (0..1_500_000u32).map(|i| (i % 251) as u8).collect();
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&data).unwrap();
    for suite in suites() {
        let mut ends = Ends::new(kernel, suite);
        let (mut at, mut arrived, mut stalls) = (0, Vec::new(), 0);
        for step in 0..100_000 {
            let len = [70, 100_001, 16_384, 5, 131_072][step % 5].min(data.len() - at);
            let from_file = || Ok(sendfile64(&ends.ours, &file, Some(&mut (at as i64)), len)?);
            let sent = match step % 2 {
                _ if len == 0 => break,
                0 => ends.offload.send(ends.ours.as_fd(), &mut ends.server.records, from_file),
                _ => ends.send(&data[at..at + len]),
            };
            match sent {
                Ok(sent) => at += sent,
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::WouldBlock, "{suite:?}");
                    stalls += 1;
                    // The change meets the full socket.
                    ends.ask_for_new_key();
                    assert!(ends.send(&[]).map_or_else(|error| error.kind() == ErrorKind::WouldBlock, |sent| sent == 0));
                    // The kernel's last record may still wait for more data.
                    if let Some(whole) = at.checked_sub(arrived.len() + 16_384) {
                        arrived.extend(ends.receive(whole).unwrap());
                    }
                }
            }
        }
        if arrived.len() < at {
            arrived.extend(ends.receive(at - arrived.len()).unwrap());
        }
        assert!(arrived == data && stalls > 0, "{suite:?}: {} bytes, {stalls} stalls", arrived.len());
        assert_eq!(ends.offload == Offload::Spent, suite.tls13().is_some() && !kernel.renews_keys, "{suite:?}");
        ends.server.records.say_goodbye();
        offload::send_alert(ends.ours.as_fd(), &mut ends.server.records);
        while !ends.client.process_new_packets().unwrap().peer_has_closed() {
            assert_eq!(ends.receive(0).unwrap(), b"");
        }
        assert_eq!(ends.send(b"more").unwrap_err().kind(), ErrorKind::InvalidData);
    }
}

#[test]
fn a_worn_key_of_the_kernel_is_changed_or_spent() {
    let Some(kernel) = kernel() else { return };
    for suite in suites() {
        let mut ends = Ends::new(kernel, suite);
        ends.server.records.keys.sealed_max = 5;
        let mut worn = 0;
        for _ in 0..20 {
            assert_eq!(ends.send(&[7; 10_000]).unwrap(), 10_000);
            assert!(ends.receive(10_000).unwrap() == [7; 10_000]);
            worn += usize::from(ends.server.records.keys.is_worn());
        }
        let renews = suite.tls13().is_some() && kernel.renews_keys;
        assert_eq!(ends.offload == Offload::Spent, !renews, "{suite:?}");
        assert!(if renews { worn == 2 } else { worn == 12 }, "{suite:?}: {worn}");
    }
}

#[test]
fn the_alert_for_a_damaged_record_goes_through_the_kernel() {
    let Some(kernel) = kernel() else { return };
    for suite in suites() {
        let mut ends = Ends::new(kernel, suite);
        let mut damaged = BytesMut::from(&[&[23, 3, 3, 0, 40][..], &[0; 40]].concat()[..]);
        assert_eq!(ends.server.records.open(&mut damaged, &mut BytesMut::new(), 100), Err(Error::DecryptError));
        offload::send_alert(ends.ours.as_fd(), &mut ends.server.records);
        assert_eq!(ends.receive(1), Err(Error::AlertReceived(AlertDescription::BadRecordMac)), "{suite:?}");
    }
}
