//! Carries out a SASL login on an open connection.

use std::io;
use std::time::Duration;

use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::ClientError;
use super::connection::Connection;
use super::dialogue::{Dialogue, Step};

/// Logs in, and returns the time until the next login if the session has an end. Each answer may take `wait`.
pub(super) fn log_in(connection: &mut Connection, dialogue: &Dialogue, wait: Duration) -> Result<Option<Duration>, ClientError> {
    let at = connection.address().to_owned();
    let host = at.rsplit_once(':').map_or(&*at, |(host, _)| host).trim_matches(['[', ']']);
    let mut dialogue = dialogue.to(host);
    let sent = connection.send(|_| dialogue.handshake())?;
    let mut step = dialogue.begin(&connection.receive::<SaslHandshakeRequest>(sent, wait)?);
    loop {
        let sent = match step {
            Ok(Step::Say(request)) => connection.send(|_| request)?,
            Ok(Step::Done(again_after)) => return Ok(again_after),
            // Like a lost connection, this is tried again.
            Err(why) if dialogue.may_pass() => {
                return Err(ClientError::Io { at, error: io::Error::new(io::ErrorKind::PermissionDenied, why) });
            }
            Err(why) => return Err(ClientError::Login { at, why }),
        };
        step = dialogue.hear(&connection.receive::<SaslAuthenticateRequest>(sent, wait)?);
    }
}
