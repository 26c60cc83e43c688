//! The keys of a connection after its handshake: a cipher and a record number for each direction. Sans-I/O.
//!
//! rustls derives new keys. A number is used once with its key.

use bytes::BytesMut;
use rustls::client::ClientConnectionData;
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{ContentType, Error, ExtractedSecrets, SupportedCipherSuite};

use super::cipher::Cipher;
use super::records::PLAIN_BYTES_MAX;

/// Full records that a key has left when it counts as worn: 4 GiB, for the answers to the requests that have begun.
const RECORDS_SPARED: u64 = 1 << 18;
/// What a record costs a key besides its data, generously.
const RECORD_WEAR_BYTES: usize = 64;

/// What derives the next keys.
pub(super) enum Schedule {
    Client(KernelConnection<ClientConnectionData>),
    Server(KernelConnection<ServerConnectionData>),
}

/// See the module documentation.
pub(super) struct Keys {
    schedule: Schedule,
    suite: SupportedCipherSuite,
    sealer: Cipher,
    sealed: u64,
    /// What has been encrypted with the key.
    worn_bytes: u64,
    /// From the bytes of this many full records on, the key is worn.
    pub(super) sealed_max: u64,
    opener: Cipher,
    opened: u64,
}

impl Keys {
    pub(super) fn new(secrets: ExtractedSecrets, schedule: Schedule) -> Result<Keys, Error> {
        let suite = match &schedule {
            Schedule::Client(client) => client.negotiated_cipher_suite(),
            Schedule::Server(server) => server.negotiated_cipher_suite(),
        };
        let limit = match suite {
            SupportedCipherSuite::Tls12(suite) => suite.common.confidentiality_limit,
            SupportedCipherSuite::Tls13(suite) => suite.common.confidentiality_limit,
        };
        let ExtractedSecrets { tx: (sealed, ours), rx: (opened, theirs) } = secrets;
        let (sealer, opener) = (Cipher::new(&ours, suite.tls13().is_some())?, Cipher::new(&theirs, suite.tls13().is_some())?);
        Ok(Keys { schedule, suite, sealer, sealed, worn_bytes: 0, sealed_max: limit.saturating_sub(RECORDS_SPARED), opener, opened })
    }

    pub(super) fn is_tls13(&self) -> bool {
        matches!(self.suite, SupportedCipherSuite::Tls13(_))
    }

    pub(super) fn is_client(&self) -> bool {
        matches!(self.schedule, Schedule::Client(_))
    }

    /// Whether the own key has sealed nearly as much as its cipher allows.
    pub(super) fn is_worn(&self) -> bool {
        self.worn_bytes / PLAIN_BYTES_MAX as u64 >= self.sealed_max
    }

    /// Whether the own key is worn and cannot be changed, so that the connection has to end when its requests are answered.
    pub(super) fn is_spent(&self) -> bool {
        !self.is_tls13() && self.is_worn()
    }

    /// Whether a worn key has also used what was spared for those answers.
    pub(super) fn is_used_up(&self) -> bool {
        self.worn_bytes / PLAIN_BYTES_MAX as u64 >= self.sealed_max.saturating_add(RECORDS_SPARED)
    }

    /// Counts a record with this many bytes. A cipher's limit is one of bytes, given in records of full size.
    pub(super) fn wear(&mut self, bytes: usize) {
        self.worn_bytes = self.worn_bytes.saturating_add((bytes + RECORD_WEAR_BYTES) as u64);
    }

    /// The next record to send, with its header.
    pub(super) fn seal(&mut self, typ: ContentType, data: &[u8]) -> Result<Vec<u8>, Error> {
        self.wear(data.len());
        self.sealer.seal(next(&mut self.sealed)?, typ, data)
    }

    /// See [`Cipher::room_for`].
    pub(super) fn room_for(&self, record_bytes: usize) -> (usize, usize) {
        self.opener.room_for(record_bytes)
    }

    /// Opens the next received record: see [`Cipher::open`].
    pub(super) fn open(&mut self, record: &[u8], out: &mut BytesMut) -> Result<ContentType, Error> {
        self.opener.open(next(&mut self.opened)?, record, out)
    }

    /// Moves on to the next own key.
    pub(super) fn renew_ours(&mut self) -> Result<(), Error> {
        let (number, secrets) = match &mut self.schedule {
            Schedule::Client(client) => client.update_tx_secret(),
            Schedule::Server(server) => server.update_tx_secret(),
        }?;
        (self.sealer, self.sealed, self.worn_bytes) = (Cipher::new(&secrets, self.is_tls13())?, number, 0);
        Ok(())
    }

    /// Moves on to the next key of the other end.
    pub(super) fn renew_theirs(&mut self) -> Result<(), Error> {
        let (number, secrets) = match &mut self.schedule {
            Schedule::Client(client) => client.update_rx_secret(),
            Schedule::Server(server) => server.update_rx_secret(),
        }?;
        (self.opener, self.opened) = (Cipher::new(&secrets, self.is_tls13())?, number);
        Ok(())
    }
}

fn next(count: &mut u64) -> Result<u64, Error> {
    let number = *count;
    *count = number.checked_add(1).ok_or_else(|| Error::General("the numbers of records are used up".into()))?;
    Ok(number)
}
