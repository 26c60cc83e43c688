//! `Records`: a TLS connection after its handshake, as bytes in and bytes out. Sans-I/O.
//!
//! Alerts and changes of keys are dealt with here; renegotiation is declined and ends the connection. After the first error nothing more
//! is opened or sealed.

use std::collections::VecDeque;

use bytes::{Buf, BytesMut};
use rustls::{AlertDescription, ContentType, Error, InvalidMessage};

use super::keys::Keys;
use crate::limits::{TLS_IDLE_RECORDS_EARNED_MAX, TLS_IDLE_RECORDS_MAX, TLS_STEP_BYTES};
use crate::spare;

pub(super) const HEADER_BYTES: usize = 5;
pub(super) const PLAIN_BYTES_MAX: usize = 16 * 1024;
/// Shorter parts of the data are copied together into a record of this size; longer ones are encrypted from where they lie.
const GATHERED_BYTES: usize = 4096;
/// Largest record of TLS 1.2, which allows more than 1.3.
const RECORD_BYTES_MAX: usize = HEADER_BYTES + PLAIN_BYTES_MAX + 2048;
const WARNING: u8 = 1;
const FATAL: u8 = 2;
/// A KeyUpdate up to its last byte, which says whether the other end shall change its key too.
const KEY_UPDATE: [u8; 4] = [24, 0, 0, 1];
/// The KeyUpdate that this end sends.
pub(super) const NEW_KEY: [u8; 5] = [24, 0, 0, 1, 0];
const NEW_SESSION_TICKET: u8 = 4;

/// The size of the first record if it is complete. Of one that is too long the header is enough to refuse it.
pub(super) fn record_bytes(bytes: &[u8]) -> Option<usize> {
    let [_, _, _, high, low] = *bytes.first_chunk()?;
    match HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])) {
        len if len > RECORD_BYTES_MAX => Some(HEADER_BYTES),
        len => (len <= bytes.len()).then_some(len),
    }
}

/// See the module documentation.
pub(super) struct Records {
    pub(super) keys: Keys,
    /// Sealed records, to be sent in this order.
    pub(super) outgoing: VecDeque<Vec<u8>>,
    /// The beginning of a KeyUpdate that is spread over records.
    key_update: Vec<u8>,
    owes_key_update: bool,
    /// Records since the last one with data.
    idle_records: u32,
    /// Records without data that do not count, because this end has sent as many.
    excused_records: u32,
    has_heard_goodbye: bool,
    has_said_goodbye: bool,
    failure: Option<Error>,
}

impl Records {
    pub(super) fn new(keys: Keys) -> Records {
        Records {
            keys,
            outgoing: VecDeque::new(),
            key_update: Vec::new(),
            owes_key_update: false,
            idle_records: 0,
            excused_records: 0,
            has_heard_goodbye: false,
            has_said_goodbye: false,
            failure: None,
        }
    }

    /// Whether nothing more comes: the other end has said so, or the connection has failed.
    pub(super) fn is_over(&self) -> bool {
        self.has_heard_goodbye || self.failure.is_some()
    }

    /// Takes records from the front of `incoming` up to the first with data; `None` if there is no such record. Appends the data to `out`
    /// if they fit there and are no more than `most` bytes, and returns them otherwise.
    pub(super) fn open(&mut self, incoming: &mut BytesMut, out: &mut BytesMut, most: usize) -> Result<Option<BytesMut>, Error> {
        while let Some(len) = record_bytes(incoming).filter(|_| !self.is_over()) {
            let (room, data_bytes) = self.keys.room_for(len);
            let fits = room <= out.capacity() - out.len() && data_bytes <= most;
            let mut apart = if fits { BytesMut::new() } else { spare::buffer(room) };
            let to = if fits { &mut *out } else { &mut apart };
            let start = to.len();
            let has_data = self.open_one(&incoming[..len], to);
            incoming.advance(len);
            match has_data {
                Ok(true) => return Ok(Some(apart)),
                Ok(false) => {}
                Err(error) => self.fail(error),
            }
            to.truncate(start);
        }
        self.failure.clone().map_or(Ok(None), Err)
    }

    /// Whether what it appends to `out` are data.
    fn open_one(&mut self, record: &[u8], out: &mut BytesMut) -> Result<bool, Error> {
        let (&[typ, _, _, high, low], body) = record.split_first_chunk().ok_or(Error::DecryptError)?;
        if body.len() != usize::from(u16::from_be_bytes([high, low])) {
            return Err(Error::PeerSentOversizedRecord);
        }
        // The cipher of TLS 1.3 does not cover the type on the outside.
        if self.keys.is_tls13() && ContentType::from(typ) != ContentType::ApplicationData {
            return Err(unexpected(typ.into()));
        }
        let start = out.len();
        match (self.keys.open(record, out)?, &out[start..]) {
            (ContentType::Handshake, part @ [_, ..]) if self.keys.is_tls13() => self.handshake(part)?,
            (typ, _) if !self.key_update.is_empty() => return Err(unexpected(typ)),
            (ContentType::ApplicationData, []) => {}
            (ContentType::ApplicationData, _) => {
                self.idle_records = 0;
                return Ok(true);
            }
            (ContentType::Alert, &[level, description]) => self.alert(level, description.into())?,
            (ContentType::Handshake, [_, ..]) => {
                self.end_with(WARNING, AlertDescription::NoRenegotiation);
                return Err(Error::General("renegotiation is not supported".into()));
            }
            (typ, _) => return Err(unexpected(typ)),
        }
        match self.excused_records.checked_sub(1) {
            Some(left) => self.excused_records = left,
            None => self.idle_records += 1,
        }
        if self.idle_records > TLS_IDLE_RECORDS_MAX {
            return Err(Error::General(format!("more than {TLS_IDLE_RECORDS_MAX} records in a row without data")));
        }
        Ok(false)
    }

    /// A KeyUpdate must end its record, because the next one has another key. Tickets are of no use: sessions are not resumed.
    fn handshake(&mut self, part: &[u8]) -> Result<(), Error> {
        if self.keys.is_client() && self.key_update.is_empty() && part.starts_with(&[NEW_SESSION_TICKET]) {
            return Ok(());
        }
        self.key_update.extend_from_slice(part);
        match self.key_update.strip_prefix(&KEY_UPDATE) {
            _ if KEY_UPDATE.starts_with(&self.key_update) => Ok(()),
            Some(&[asks @ (0 | 1)]) => {
                self.owes_key_update |= asks == 1;
                self.key_update.clear();
                self.keys.renew_theirs()
            }
            _ => Err(InvalidMessage::InvalidKeyUpdate.into()),
        }
    }

    fn alert(&mut self, level: u8, description: AlertDescription) -> Result<(), Error> {
        match description {
            AlertDescription::CloseNotify => self.has_heard_goodbye = true,
            // Java says this before its goodbye.
            AlertDescription::UserCanceled if level == WARNING => {}
            _ if level == WARNING && !self.keys.is_tls13() => {}
            _ => return Err(Error::AlertReceived(description)),
        }
        Ok(())
    }

    /// Seals one step from the start of the data and returns the number of bytes taken. Fails after the last alert.
    pub(super) fn seal(&mut self, data: &[&[u8]]) -> Result<usize, Error> {
        if self.has_said_goodbye {
            return Err(self.failure.clone().unwrap_or_else(|| Error::General("the connection is closed".into())));
        }
        self.seal_step(data).inspect_err(|error| self.fail(error.clone()))
    }

    fn seal_step(&mut self, data: &[&[u8]]) -> Result<usize, Error> {
        if self.keys.is_used_up() {
            self.say_goodbye();
            return Err(Error::General("the key has reached the limit of its cipher, and TLS 1.2 cannot change it".into()));
        }
        if (self.owes_key_update || self.keys.is_worn()) && self.keys.is_tls13() {
            self.push(ContentType::Handshake, &NEW_KEY)?;
            self.owes_key_update = false;
            self.keys.renew_ours()?;
        }
        let (mut taken, mut gathered) = (0, Vec::new());
        for (index, part) in data.iter().enumerate() {
            let mut rest = &part[..part.len().min(TLS_STEP_BYTES - taken)];
            taken += rest.len();
            let is_last = index + 1 == data.len() || taken == TLS_STEP_BYTES;
            while !rest.is_empty() {
                let is_own_record = gathered.is_empty() && (is_last || rest.len() >= GATHERED_BYTES);
                let piece;
                (piece, rest) =
                    rest.split_at(rest.len().min(if is_own_record { PLAIN_BYTES_MAX } else { GATHERED_BYTES - gathered.len() }));
                if is_own_record {
                    self.push(ContentType::ApplicationData, piece)?;
                    continue;
                }
                gathered.reserve_exact(GATHERED_BYTES - gathered.len());
                gathered.extend_from_slice(piece);
                if gathered.len() == GATHERED_BYTES {
                    self.push(ContentType::ApplicationData, &gathered)?;
                    gathered.clear();
                }
            }
        }
        if !gathered.is_empty() {
            self.push(ContentType::ApplicationData, &gathered)?;
        }
        Ok(taken)
    }

    fn push(&mut self, typ: ContentType, payload: &[u8]) -> Result<(), Error> {
        self.outgoing.push_back(self.keys.seal(typ, payload)?);
        self.excused_records = (self.excused_records + 1).min(TLS_IDLE_RECORDS_EARNED_MAX);
        Ok(())
    }

    /// Tells the other end that nothing more is sent.
    pub(super) fn say_goodbye(&mut self) {
        self.end_with(WARNING, AlertDescription::CloseNotify);
    }

    fn fail(&mut self, error: Error) {
        match error {
            // Nothing more is sent, not even an alert.
            Error::AlertReceived(_) => self.has_said_goodbye = true,
            Error::DecryptError => self.end_with(FATAL, AlertDescription::BadRecordMac),
            Error::PeerSentOversizedRecord => self.end_with(FATAL, AlertDescription::RecordOverflow),
            _ => self.end_with(FATAL, AlertDescription::UnexpectedMessage),
        }
        self.failure = Some(error);
    }

    fn end_with(&mut self, level: u8, description: AlertDescription) {
        if !std::mem::replace(&mut self.has_said_goodbye, true) {
            // Without it the other end only learns less.
            let _ = self.push(ContentType::Alert, &[level, description.into()]);
        }
    }
}

fn unexpected(got_type: ContentType) -> Error {
    Error::InappropriateMessage { expect_types: vec![ContentType::ApplicationData], got_type }
}
