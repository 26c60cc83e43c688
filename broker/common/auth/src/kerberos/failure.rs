//! `Failure`: why Kerberos has refused, sorted by what an operator has to mend. Pure.

use std::fmt;

use nix::errno::Errno;

/// A cause, and the library's words for it. These name principals and versions of keys, but never hold a key or a ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of trouble.
    pub cause: Cause,
    /// What else is known.
    pub detail: String,
}

/// The kinds of trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The clocks of client, KDC and broker differ by more than `clockskew`.
    Clock,
    /// The ticket has expired.
    Expired,
    /// The authenticator was seen before.
    Replay,
    /// The keytab has no key of the ticket's version.
    KeyVersion,
    /// The key is not the one that the KDC has.
    WrongKey,
    /// The ticket is for another service, or the KDC does not know the service.
    Service,
    /// The keytab has no key of the ticket's type.
    Keytab,
    /// This host cannot use its keytab or its replay cache, or lacks memory or file descriptors.
    Host,
    /// The client has no ticket.
    NoTicket,
    /// No KDC answers.
    NoKdc,
    /// The message is not what Kerberos sends.
    Malformed,
    /// Anything else.
    Other,
}

impl Failure {
    pub(super) fn new(cause: Cause, detail: impl Into<String>) -> Failure {
        Failure { cause, detail: detail.into() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl Cause {
    /// From the two status codes of a call.
    pub(super) fn of_status(major: u32, minor: u32) -> Cause {
        let routine_error = (major >> 16) & 0xff;
        // The numbers below 128 are those of RFC 4120, 7.5.9.
        match (minor.wrapping_sub(KERBEROS_ERRORS), routine_error) {
            (33 | 37, _) => Cause::Clock,
            (32, _) | (_, CREDENTIALS_EXPIRED) => Cause::Expired,
            (34, _) => Cause::Replay,
            (44, _) => Cause::KeyVersion,
            (24 | 31, _) => Cause::WrongKey,
            (7 | 35, _) => Cause::Service,
            (45, _) => Cause::Keytab,
            (KDC_UNREACHABLE, _) => Cause::NoKdc,
            (NOT_IN_CACHE | NO_CACHE_FILE, _) => Cause::NoTicket,
            (REPLAY_CACHE_FIRST..=REPLAY_CACHE_LAST, _) => Cause::Host,
            // A number of the operating system. The library uses EINVAL for bad input too.
            _ if (1..ERRORS_OF_TABLE).contains(&minor) && minor != Errno::EINVAL as u32 => Cause::Host,
            (39 | 40, _) | (_, BAD_MECHANISM | BAD_SIGNATURE | DEFECTIVE_TOKEN) => Cause::Malformed,
            // The library gives no reason for a request that it cannot decode.
            (_, FAILURE) if minor == 0 => Cause::Malformed,
            _ if minor.wrapping_sub(ASN1_ERRORS) < ERRORS_OF_TABLE => Cause::Malformed,
            _ => Cause::Other,
        }
    }
}

/// Where the library's tables of minor codes begin, and their size.
const KERBEROS_ERRORS: u32 = 0x96c7_3a00;
const ASN1_ERRORS: u32 = 0x6eda_3600;
const ERRORS_OF_TABLE: u32 = 256;
/// The library's own codes in the first of these.
const NOT_IN_CACHE: u32 = 141;
const KDC_UNREACHABLE: u32 = 156;
const REPLAY_CACHE_FIRST: u32 = 167;
const REPLAY_CACHE_LAST: u32 = 175;
const NO_CACHE_FILE: u32 = 195;
/// Routine errors of RFC 2744, 3.9.1.
const BAD_MECHANISM: u32 = 1;
const BAD_SIGNATURE: u32 = 6;
const DEFECTIVE_TOKEN: u32 = 9;
const CREDENTIALS_EXPIRED: u32 = 11;
const FAILURE: u32 = 13;
