//! The keys of a connection after its handshake: a cipher and a record number for each direction. Sans-I/O.
//!
//! rustls opens records and derives new keys. A number is used once with its key.

use rustls::client::ClientConnectionData;
use rustls::crypto::cipher::{AeadKey, InboundOpaqueMessage, InboundPlainMessage, Iv, MessageDecrypter};
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{ConnectionTrafficSecrets, ContentType, Error, ExtractedSecrets, SupportedCipherSuite};

use super::sealer::Sealer;

/// Records that a key has left when it counts as worn: enough for one step of sending and the last messages.
const RECORDS_SPARED: u64 = 64;

/// What derives the next keys.
pub(super) enum Schedule {
    Client(KernelConnection<ClientConnectionData>),
    Server(KernelConnection<ServerConnectionData>),
}

/// See the module documentation.
pub(super) struct Keys {
    schedule: Schedule,
    suite: SupportedCipherSuite,
    sealer: Sealer,
    sealed: u64,
    /// From this number of sealed records on, the key is worn.
    pub(super) sealed_max: u64,
    opener: Box<dyn MessageDecrypter>,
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
        let (sealer, opener) = (Sealer::new(ours, suite.tls13().is_some())?, opener(suite, theirs)?);
        Ok(Keys { schedule, suite, sealer, sealed, sealed_max: limit.saturating_sub(RECORDS_SPARED), opener, opened })
    }

    pub(super) fn is_tls13(&self) -> bool {
        matches!(self.suite, SupportedCipherSuite::Tls13(_))
    }

    pub(super) fn is_client(&self) -> bool {
        matches!(self.schedule, Schedule::Client(_))
    }

    /// Whether the own key has sealed nearly as much as its cipher allows.
    pub(super) fn is_worn(&self) -> bool {
        self.sealed >= self.sealed_max
    }

    /// The next record to send, with its header.
    pub(super) fn seal(&mut self, typ: ContentType, data: &[u8]) -> Result<Vec<u8>, Error> {
        self.sealer.seal(next(&mut self.sealed)?, typ, data)
    }

    /// Opens the next received record in place.
    pub(super) fn open<'a>(&mut self, record: InboundOpaqueMessage<'a>) -> Result<InboundPlainMessage<'a>, Error> {
        self.opener.decrypt(record, next(&mut self.opened)?)
    }

    /// Moves on to the next own key.
    pub(super) fn renew_ours(&mut self) -> Result<(), Error> {
        let (number, secrets) = match &mut self.schedule {
            Schedule::Client(client) => client.update_tx_secret(),
            Schedule::Server(server) => server.update_tx_secret(),
        }?;
        (self.sealer, self.sealed) = (Sealer::new(secrets, self.is_tls13())?, number);
        Ok(())
    }

    /// Moves on to the next key of the other end.
    pub(super) fn renew_theirs(&mut self) -> Result<(), Error> {
        let (number, secrets) = match &mut self.schedule {
            Schedule::Client(client) => client.update_rx_secret(),
            Schedule::Server(server) => server.update_rx_secret(),
        }?;
        (self.opener, self.opened) = (opener(self.suite, secrets)?, number);
        Ok(())
    }
}

fn next(count: &mut u64) -> Result<u64, Error> {
    let number = *count;
    *count = number.checked_add(1).ok_or_else(|| Error::General("the numbers of records are used up".into()))?;
    Ok(number)
}

fn key_and_iv(secrets: ConnectionTrafficSecrets) -> Result<(AeadKey, Iv), Error> {
    use ConnectionTrafficSecrets::{Aes128Gcm, Aes256Gcm, Chacha20Poly1305};
    match secrets {
        Aes128Gcm { key, iv } | Aes256Gcm { key, iv } | Chacha20Poly1305 { key, iv } => Ok((key, iv)),
        _ => Err(Error::General("a cipher without a key and an IV".into())),
    }
}

fn opener(suite: SupportedCipherSuite, secrets: ConnectionTrafficSecrets) -> Result<Box<dyn MessageDecrypter>, Error> {
    let (key, iv) = key_and_iv(secrets)?;
    Ok(match suite {
        SupportedCipherSuite::Tls13(suite) => suite.aead_alg.decrypter(key, iv),
        SupportedCipherSuite::Tls12(suite) => suite.aead_alg.decrypter(key, &iv.as_ref()[..suite.aead_alg.key_block_shape().fixed_iv_len]),
    })
}
