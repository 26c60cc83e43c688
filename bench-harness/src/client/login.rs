//! `Login`: when a connection logs in with SASL, and the frames for it. The caller sends and receives them.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use coreline_client::access::{Dialogue, Step};
use coreline_wire::ApiKey;
use kafka_protocol::protocol::Decodable;

use super::access::{Access, login_failure};
use super::request::encode;

/// Of both requests. Kafka has it since 2.2.
const VERSION: i16 = 1;
/// No other request has a negative one.
const CORRELATION: i32 = -2;

/// The logins of one connection.
#[derive(Debug)]
pub(super) struct Login {
    dialogue: Dialogue,
    /// The request that waits for its answer, and when the login began.
    asked: Option<(ApiKey, u64)>,
    due_ns: u64,
}

impl Login {
    /// The logins of a new connection, if it has any.
    pub(super) fn of(access: &Access, address: SocketAddr) -> Option<Box<Login>> {
        let dialogue = access.protection().login.as_ref()?.to(&access.host(address));
        Some(Box::new(Login { dialogue, asked: None, due_ns: 0 }))
    }

    /// The request that begins a login, if one has to come before the next request.
    pub(super) fn begin_if_due(&mut self, now_ns: u64) -> io::Result<Option<BytesMut>> {
        if self.is_under_way() || now_ns < self.due_ns {
            return Ok(None);
        }
        self.asked = Some((ApiKey::SaslHandshake, now_ns));
        encode(VERSION, CORRELATION, &self.dialogue.handshake()).map(Some)
    }

    /// No other request may be sent meanwhile.
    pub(super) fn is_under_way(&self) -> bool {
        self.asked.is_some()
    }

    /// False for the answers to earlier requests, which arrive first.
    pub(super) fn awaits(&self, frame: &[u8]) -> bool {
        self.is_under_way() && frame.starts_with(&CORRELATION.to_be_bytes())
    }

    /// Takes an answer and returns the next request; none when the login is complete. A refusal is `PermissionDenied`.
    pub(super) fn take(&mut self, frame: &[u8]) -> io::Result<Option<BytesMut>> {
        let Some(((api, began_ns), body)) = self.asked.zip(frame.strip_prefix(&CORRELATION.to_be_bytes())) else {
            return Err(io::Error::new(ErrorKind::InvalidData, "a response to another request"));
        };
        let step = if api == ApiKey::SaslHandshake { self.dialogue.begin(&decode(body)?) } else { self.dialogue.hear(&decode(body)?) };
        match step.map_err(|why| login_failure(&why))? {
            Step::Say(request) => {
                self.asked = Some((ApiKey::SaslAuthenticate, began_ns));
                encode(VERSION, CORRELATION, &request).map(Some)
            }
            Step::Done(again_after) => {
                let after_ns = again_after.and_then(|after| u64::try_from(after.as_nanos()).ok()).unwrap_or(u64::MAX);
                (self.asked, self.due_ns) = (None, began_ns.saturating_add(after_ns));
                Ok(None)
            }
        }
    }
}

fn decode<T: Decodable>(body: &[u8]) -> io::Result<T> {
    T::decode(&mut Bytes::copy_from_slice(body), VERSION).map_err(|error| io::Error::new(ErrorKind::InvalidData, format!("login: {error}")))
}
