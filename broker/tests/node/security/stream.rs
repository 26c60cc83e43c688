//! Connections with TLS for tests that speak the protocol themselves, and the command line as a client.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use coreline_cli::tls::certificate::Certificate;
use coreline_cli::tls::pem::Pem;
use coreline_cli::tls::trust::Trust;
use coreline_testkit::{self as testkit, PATIENCE, frame, process, read_frame};
use coreline_wire::message::produce::{ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic};
use coreline_wire::record::BatchBuilder;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::CORELINE;

pub(crate) type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// A client that trusts the authorities of one file, and shows the certificate of another.
pub(crate) fn config(truststore: &str, keystore: Option<&str>) -> Arc<ClientConfig> {
    let identity = keystore.map(|path| Pem::read(path).unwrap()).map(|pem| pem.identity(&pem).unwrap());
    coreline_cli::tls::client_config(Trust::new(&Pem::read(truststore).unwrap()).unwrap(), identity).unwrap()
}

/// TLS on a socket; the handshake is part of the first read or write.
pub(crate) fn over(socket: TcpStream, config: &Arc<ClientConfig>) -> TlsStream {
    StreamOwned::new(ClientConnection::new(Arc::clone(config), "localhost".try_into().unwrap()).unwrap(), socket)
}

/// The subject of the certificate that a new connection is shown.
pub(crate) fn subject_at(address: SocketAddr, config: &Arc<ClientConfig>) -> String {
    let mut stream = over(testkit::connect(address), config);
    stream.conn.complete_io(&mut stream.sock).unwrap();
    Certificate::parse(&stream.conn.peer_certificates().unwrap()[0]).unwrap().subject_name().unwrap()
}

/// Produces a record to partition 0 and returns its offset.
pub(crate) fn produce(stream: &mut (impl Read + Write), topic: &str, value: &[u8]) -> i64 {
    let mut batch = BatchBuilder::new();
    batch.push(coreline_dataplane::time::now_ms(), None, Some(value), &[]);
    let partitions = vec![ProducePartition { index: 0, records: Some(batch.build().unwrap()) }];
    let topics = vec![ProduceTopic { name: topic.to_owned().into(), partitions, ..Default::default() }];
    let mut body = BytesMut::new();
    ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 60_000, topics }.encode(8, &mut body);
    stream.write_all(&frame(0, 8, 1, &body)).unwrap();
    let response = ProduceResponse::decode(&Bytes::from(read_frame(stream).expect("an answer")).slice(4..), 8).unwrap();
    let answer = &response.topics[0].partitions[0];
    assert_eq!(answer.error_code, coreline_wire::ErrorCode::None);
    answer.base_offset
}

/// Runs `coreline` with the words of a line, and with profiles in `home`: its output, or its error.
pub(crate) fn coreline(home: &std::path::Path, line: &str) -> Result<String, String> {
    let mut command = Command::new(CORELINE);
    command.args(line.split(' ')).env("XDG_CONFIG_HOME", home).env_remove("CORELINE_BROKERS").env_remove("CORELINE_PROFILE");
    let output = process::run(&mut command, PATIENCE).unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr) + &text(&output.stdout)) }
}

/// Waits until something is so that has no event to wait for.
pub(crate) fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = std::time::Instant::now();
    while !is_so() {
        assert!(began.elapsed() < PATIENCE, "it never happened: {what}");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}
