//! `Realm`: a KDC with the brokers' principal, and the commands and brokers of a test in its folder.

use std::net::{SocketAddr, TcpListener};
use std::ops::{Deref, DerefMut};
use std::process::Command;

use bytes::Bytes;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::kdc::{Kdc, SERVICE};
use coreline_testkit::{self as testkit, Broker};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use super::server;
use super::talker::{Talker, sized};
use crate::CORELINE;

/// The listener with GSSAPI.
pub(crate) const LISTENER: &str = "KRB";
pub(crate) const HOUR_SECONDS: u64 = 3600;

/// A client setting for a busy host.
pub(crate) const PATIENT: &str = "default.api.timeout.ms=200000\n";

pub(crate) struct Realm(Kdc);

impl Realm {
    /// Each user gets a keytab and `NAME.properties`, with a dash for a slash.
    pub(crate) fn start(name: &'static str, ticket_seconds: u64, users: &[&str]) -> Option<Realm> {
        let realm = Realm(Kdc::start(name, ticket_seconds)?);
        realm.add(SERVICE);
        for user in users {
            realm.add(user);
            realm.write(&format!("{}.properties", user.replace('/', "-")), &(realm.client_properties(user) + PATIENT));
        }
        Some(realm)
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        std::fs::write(self.path(file), text).unwrap();
    }

    /// The command for a broker with its data in `name`. Its listener [`LISTENER`] has GSSAPI and SCRAM; `lines` go into its file.
    pub(crate) fn broker_command(&self, name: &str, protocol: &str, lines: &str) -> Command {
        let own = format!(
            "sasl.enabled.mechanisms=GSSAPI,SCRAM-SHA-512\nsuper.users=User:root\noffsets.topic.num.partitions=2\n\
             group.initial.rebalance.delay.ms=0\n{}\n",
            testkit::broker::SMALL_JOURNAL
        );
        let keys = if lines.contains("sasl.jaas.config") { String::new() } else { self.server_properties("krb") };
        self.write(&format!("{name}-server.properties"), &format!("{own}{keys}{lines}"));
        let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,{LISTENER}://localhost:0");
        let mut command = server::command(&self.path(name), &[(LISTENER, protocol)], &[&listeners]);
        command.args(["--config", &format!("{name}-server.properties")]).envs(self.environment()).current_dir(self.path(""));
        command
    }

    /// Starts such a broker without TLS.
    pub(crate) fn broker(&self, name: &str, lines: &str) -> Broker {
        Broker::run(self.broker_command(name, "SASL_PLAINTEXT", lines))
    }

    /// The command line against a port of `localhost`.
    pub(crate) fn client(&self, port: u16, line: &str) -> Command {
        let mut command = cli::command(CORELINE, format!("localhost:{port}"), &Vec::from_iter(line.split_whitespace()));
        command.envs(self.environment()).current_dir(self.path(""));
        command
    }

    /// Runs it against a broker's listener with GSSAPI.
    pub(crate) fn run(&self, broker: &Broker, line: &str) -> Ran {
        self.feed(broker, line, "")
    }

    pub(crate) fn feed(&self, broker: &Broker, line: &str, input: &str) -> Ran {
        cli::feed(&mut self.client(address(broker).port(), line), input.as_bytes())
    }

    /// The first message of a login with these options, which no broker has seen.
    pub(crate) fn unused_token(&self, options: &str) -> Vec<u8> {
        self.intercept(options, |first, _| first)
    }

    /// Lets the command line log in at this test. `work` gets its first message, and a way to answer and to get the next one.
    pub(crate) fn intercept<T>(&self, options: &str, work: impl FnOnce(Vec<u8>, &mut dyn FnMut(Vec<u8>) -> Vec<u8>) -> T) -> T {
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut command = self.client(port.local_addr().unwrap().port(), &format!("topic list {options}"));
        let process = testkit::process::Ended(command.spawn().unwrap());
        let mut client = Intercepted { process, talker: Talker(port.accept().unwrap().0), header: RequestHeader::default() };
        let sasl = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate].map(|key| ApiVersion::default().with_api_key(key as i16));
        client.read::<ApiVersionsRequest>();
        client.answer(&ApiVersionsResponse::default().with_api_keys(sasl.map(|api| api.with_max_version(1)).into()));
        client.read::<SaslHandshakeRequest>();
        client.answer(&SaslHandshakeResponse::default());
        let first = client.read::<SaslAuthenticateRequest>().auth_bytes.into();
        work(first, &mut |answer| {
            client.answer(&SaslAuthenticateResponse::default().with_auth_bytes(answer.into()));
            client.read::<SaslAuthenticateRequest>().auth_bytes.into()
        })
    }
}

impl Deref for Realm {
    type Target = Kdc;

    fn deref(&self) -> &Kdc {
        &self.0
    }
}

impl DerefMut for Realm {
    fn deref_mut(&mut self) -> &mut Kdc {
        &mut self.0
    }
}

/// The connection of a client to the test, and the header of its last request.
struct Intercepted {
    process: testkit::process::Ended,
    talker: Talker,
    header: RequestHeader,
}

impl Intercepted {
    fn read<R: Decodable + HeaderVersion>(&mut self) -> R {
        let Some(mut frame) = testkit::read_frame(&mut self.talker.0).map(Bytes::from) else {
            panic!("the client has given up: {:?}", self.process.0.stderr.take().map(std::io::read_to_string));
        };
        let version = i16::from_be_bytes([frame[2], frame[3]]);
        self.header = RequestHeader::decode(&mut frame, R::header_version(version)).unwrap();
        R::decode(&mut frame, version).unwrap()
    }

    /// None of these responses has a flexible header.
    fn answer(&mut self, response: &impl Encodable) {
        let mut frame = self.header.correlation_id.to_be_bytes().to_vec();
        response.encode(&mut frame, self.header.request_api_version).unwrap();
        self.talker.write(&sized(&frame));
    }
}

/// The address of a broker's listener with GSSAPI.
pub(crate) fn address(broker: &Broker) -> SocketAddr {
    server::address(broker, LISTENER)
}
