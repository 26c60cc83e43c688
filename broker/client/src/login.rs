//! Carries out a SASL login on an open connection.

use std::time::Duration;

use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::ClientError;
use super::connection::Connection;
use super::dialogue::{Dialogue, Step};
use super::sasl::Sasl;

/// Logs in, and returns the time until the next login if the session has an end. Each answer may take `wait`.
pub(super) fn log_in(connection: &mut Connection, sasl: Sasl, wait: Duration) -> Result<Option<Duration>, ClientError> {
    let mut dialogue = Dialogue::new(sasl);
    let sent = connection.send(|_| dialogue.handshake())?;
    let mut step = dialogue.begin(&connection.receive::<SaslHandshakeRequest>(sent, wait)?);
    loop {
        let sent = match step.map_err(|why| ClientError::Login { at: connection.address().to_owned(), why })? {
            Step::Say(request) => connection.send(|_| request)?,
            Step::Done(again_after) => return Ok(again_after),
        };
        step = dialogue.hear(&connection.receive::<SaslAuthenticateRequest>(sent, wait)?);
    }
}
