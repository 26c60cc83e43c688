//! A client that logs in message by message, and a shell for the command line.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use coreline_cli::scram::Hash;
use coreline_testkit::{self as testkit, frames};
use kafka_protocol::messages::{MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use kafka_protocol::protocol::Request;

use crate::CORELINE;

/// The lifetime of a session in milliseconds, or the error code.
pub(crate) type LoggedIn = Result<i64, i16>;

/// A connection without TLS.
pub(crate) struct Talker(pub(crate) TcpStream);

/// A frame with its size.
pub(crate) fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// The frame of a request.
pub(crate) fn framed<R: Request>(version: i16, request: &R) -> Vec<u8> {
    frames::framed("test", 1, version, request)
}

pub(crate) fn handshake(mechanism: &'static str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(mechanism.into())
}

pub(crate) fn message(bytes: impl AsRef<[u8]>) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(Bytes::copy_from_slice(bytes.as_ref()))
}

/// The last message of SCRAM for a first one without its header, and the broker's answer to that.
pub(crate) fn scram_proof(hash: Hash, password: &str, first: &str, challenge: &[u8]) -> String {
    let challenge = std::str::from_utf8(challenge).unwrap();
    let [nonce, salt, rounds] = [0, 1, 2].map(|i| &challenge.split(',').nth(i).unwrap()[2..]);
    let key = hash.client_key(&hash.salted(password.as_bytes(), &STANDARD.decode(salt).unwrap(), rounds.parse().unwrap()));
    let messages = format!("{first},{challenge},c=biws,r={nonce}");
    format!("c=biws,r={nonce},p={}", STANDARD.encode(hash.mask(&key, &hash.stored_key(&key), messages.as_bytes())))
}

impl Talker {
    pub(crate) fn to(address: SocketAddr) -> Talker {
        Talker(testkit::connect(address))
    }

    /// A closed connection shows at the next read.
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        let _ = self.0.write_all(bytes);
    }

    /// `None` if the connection is closed.
    pub(crate) fn receive<R: Request>(&mut self, version: i16) -> Option<R::Response> {
        Some(frames::decoded::<R>(testkit::read_frame(&mut self.0)?.into(), version))
    }

    pub(crate) fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.write(&framed(version, request));
        self.receive::<R>(version).expect("an answer")
    }

    /// Whether an ordinary request is answered.
    pub(crate) fn is_served(&mut self) -> bool {
        self.write(&framed(4, &MetadataRequest::default()));
        self.receive::<MetadataRequest>(4).is_some()
    }

    /// Waits for the broker to close the connection; false if an answer comes instead.
    pub(crate) fn is_closed(&mut self) -> bool {
        testkit::read_frame(&mut self.0).is_none()
    }

    pub(crate) fn say(&mut self, bytes: impl AsRef<[u8]>) -> Result<SaslAuthenticateResponse, i16> {
        let answer = self.call(2, &message(bytes));
        if answer.error_code == 0 { Ok(answer) } else { Err(answer.error_code) }
    }

    /// The handshake and the first message.
    pub(crate) fn begin(&mut self, mechanism: &'static str, first: impl AsRef<[u8]>) -> Result<SaslAuthenticateResponse, i16> {
        match self.call(1, &handshake(mechanism)).error_code {
            0 => self.say(first),
            code => Err(code),
        }
    }

    pub(crate) fn plain(&mut self, user: &str, password: &str) -> LoggedIn {
        self.begin("PLAIN", format!("\0{user}\0{password}")).map(|answer| answer.session_lifetime_ms)
    }

    pub(crate) fn bearer(&mut self, token: &str) -> LoggedIn {
        self.begin("OAUTHBEARER", format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}")).map(|answer| answer.session_lifetime_ms)
    }

    pub(crate) fn scram(&mut self, hash: Hash, user: &str, password: &str) -> LoggedIn {
        self.scram_from(hash, &format!("n={user},r=nonce"), password)
    }

    pub(crate) fn token(&mut self, id: &str, hmac: &str) -> LoggedIn {
        self.scram_from(Hash::Sha512, &format!("n={id},r=nonce,tokenauth=true"), hmac)
    }

    fn scram_from(&mut self, hash: Hash, first: &str, password: &str) -> LoggedIn {
        let challenge = self.begin(hash.mechanism(), format!("n,,{first}"))?.auth_bytes;
        self.say(scram_proof(hash, password, first, &challenge)).map(|answer| answer.session_lifetime_ms)
    }
}

/// Runs a line of a shell in `home`, where `coreline` is the program under test: its output, or what it says when it fails.
pub(crate) fn shell(home: &Path, line: &str) -> Result<String, String> {
    let programs = Path::new(CORELINE).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new("bash");
    command.args(["-o", "pipefail", "-c", line]).current_dir(home).env("PATH", path).env("XDG_CONFIG_HOME", home).stdin(Stdio::null());
    let output = command.env_remove("CORELINE_BROKERS").env_remove("CORELINE_PROFILE").output().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Creates users through the socket of the broker in `home/d`. The password of NAME is `NAME-secret`, and `NAME.properties` logs in as it.
pub(crate) fn create_users(home: &Path, address: SocketAddr, users: &[&str]) {
    for arguments in users {
        let user = arguments.split(' ').next().unwrap();
        shell(home, &format!("echo {user}-secret | coreline user create {arguments} --local d")).unwrap();
        let jaas =
            format!("org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{user}\" password=\"{user}-secret\";");
        let text = format!(
            "bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={jaas}\n"
        );
        std::fs::write(home.join(format!("{user}.properties")), text).unwrap();
    }
}
