//! `Negotiation`: a TLS handshake as bytes in and bytes out. Sans-I/O; it may move to another thread.
//!
//! rustls sees one record at a time, and none after the handshake's last: those are for the [`Session`].

use bytes::{Buf, BytesMut};
use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus};
use rustls::{CommonState, Error, InvalidMessage};

use super::keys::{Keys, Schedule};
use super::records::{Records, record_bytes};
use super::socket::Session;
use crate::limits::HANDSHAKE_MESSAGE_BYTES_MAX;
use crate::tls::Beginning;

/// See the module documentation.
pub struct Negotiation {
    connection: Beginning,
    /// Received bytes. rustls keeps the parts of an unfinished message in the first `seen` of them.
    pub incoming: BytesMut,
    seen: usize,
    /// Bytes to send.
    pub outgoing: BytesMut,
}

impl Negotiation {
    /// Begins; a client has its first message to send.
    pub fn new(connection: Beginning) -> Result<Box<Negotiation>, Error> {
        let mut negotiation = Box::new(Negotiation { connection, incoming: BytesMut::new(), seen: 0, outgoing: BytesMut::new() });
        while negotiation.advance()? {}
        Ok(negotiation)
    }

    fn state(&self) -> &CommonState {
        match &self.connection {
            Beginning::Client(client) => client,
            Beginning::Server(server) => server,
        }
    }

    /// Whether both ends have their keys, once `outgoing` is sent.
    pub fn is_done(&self) -> bool {
        !self.state().is_handshaking()
    }

    /// Whether [`Negotiation::process`] has something to do.
    pub(crate) fn has_record(&self) -> bool {
        record_bytes(&self.incoming[self.seen..]).is_some()
    }

    /// Processes the whole records, which may take a millisecond. After an error `outgoing` has the alert.
    pub fn process(&mut self) -> Result<(), Error> {
        let outcome = self.process_records();
        while self.state().wants_write() && self.advance() == Ok(true) {}
        outcome
    }

    fn process_records(&mut self) -> Result<(), Error> {
        while let Some(len) = record_bytes(&self.incoming[self.seen..]).filter(|_| !self.is_done()) {
            self.seen += len;
            if self.seen > HANDSHAKE_MESSAGE_BYTES_MAX {
                return Err(InvalidMessage::HandshakePayloadTooLarge.into());
            }
            while self.advance()? {}
        }
        Ok(())
    }

    /// One step of rustls; false if it waits for the other end.
    fn advance(&mut self) -> Result<bool, Error> {
        let seen = &mut self.incoming[..self.seen];
        let (discard, outcome) = match &mut self.connection {
            Beginning::Client(client) => follow(client.process_tls_records(seen), &mut self.outgoing),
            Beginning::Server(server) => follow(server.process_tls_records(seen), &mut self.outgoing),
        };
        self.incoming.advance(discard);
        self.seen -= discard;
        outcome
    }

    /// What follows the handshake.
    pub(crate) fn into_session(self) -> Result<Box<Session>, Error> {
        if self.seen > 0 {
            return Err(InvalidMessage::TrailingData("handshake").into());
        }
        let certificate = self.state().peer_certificates().and_then(|chain| chain.first()).map(|der| der.to_vec());
        let keys = match self.connection {
            Beginning::Client(client) => client_keys(client),
            Beginning::Server(server) => server_keys(server),
        }?;
        Ok(Session::new(Records::new(keys), certificate, BytesMut::from(&self.incoming[..])))
    }
}

fn client_keys(client: UnbufferedClientConnection) -> Result<Keys, Error> {
    let (secrets, schedule) = client.dangerous_into_kernel_connection()?;
    Keys::new(secrets, Schedule::Client(schedule))
}

fn server_keys(server: UnbufferedServerConnection) -> Result<Keys, Error> {
    let (secrets, schedule) = server.dangerous_into_kernel_connection()?;
    Keys::new(secrets, Schedule::Server(schedule))
}

/// Does what rustls asks for. Returns the number of bytes that it is done with, and whether it has more to do.
fn follow<Data>(status: UnbufferedStatus<'_, '_, Data>, outgoing: &mut BytesMut) -> (usize, Result<bool, Error>) {
    let outcome = status.state.and_then(|state| match state {
        ConnectionState::EncodeTlsData(record) => encode(record, outgoing).map(|()| true).map_err(|why| Error::General(why.to_string())),
        ConnectionState::TransmitTlsData(records) => {
            records.done();
            Ok(true)
        }
        ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => Ok(false),
        _ => Err(Error::HandshakeNotComplete),
    });
    (status.discard, outcome)
}

fn encode<Data>(mut record: EncodeTlsData<'_, Data>, outgoing: &mut BytesMut) -> Result<(), EncodeError> {
    let at = outgoing.len();
    match record.encode(&mut []) {
        Err(EncodeError::InsufficientSize(size)) => outgoing.resize(at + size.required_size, 0),
        other => return other.map(drop),
    }
    record.encode(&mut outgoing[at..]).map(drop)
}
