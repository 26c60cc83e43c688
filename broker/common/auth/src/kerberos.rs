//! SASL/GSSAPI (RFC 4752) for both sides. Kerberos itself is the system's library, which is loaded at the first use.
//!
//! ```text
//!  client                          broker
//!  ticket and authenticator  -->
//!                            <--   proof that it has the service's key   (only if the client asks for it)
//!  nothing                   -->
//!                            <--   signed: the security layers on offer
//!  signed: the chosen one    -->
//! ```
//! As in Kafka, the only layer is "none": TLS protects the records. Every call may block on files, and a client's also on the KDC.

mod acceptor;
mod failure;
mod initiator;
mod keytab;
#[allow(unsafe_code, reason = "calls a C library")]
mod library;

pub use acceptor::{Acceptor, Offered, Service};
pub use failure::{Cause, Failure};
pub use initiator::{Attempt, Initiator, TicketSource};

/// The name of the mechanism in SaslHandshake and in the settings.
pub const MECHANISM: &str = "GSSAPI";

/// The bit for "no security layer", and the largest protected message, which is 0 without one (RFC 4752, 3.1).
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Whether the signed message of the other side has the bit for "no security layer".
fn allows_no_layer(message: &[u8]) -> bool {
    message.first_chunk::<4>().is_some_and(|[layers, ..]| layers & NO_LAYER[0] != 0)
}

/// The path of a keytab, which Java and MIT Kerberos also take with a prefix.
pub fn keytab_path(name: &str) -> &str {
    ["file://", "file:", "FILE:", "WRFILE:"].into_iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name)
}

/// The library's name for a keytab that can be read. Its own errors would call any other file an empty keytab.
fn readable_keytab(name: &str) -> Result<String, Failure> {
    /// The first byte of all versions of the format.
    const MARK: u8 = 5;
    let path = keytab_path(name);
    let mut first = [0];
    let read = std::fs::File::open(path).and_then(|mut file| std::io::Read::read(&mut file, &mut first));
    match read {
        Ok(1) if first == [MARK] => Ok(format!("FILE:{path}")),
        Ok(_) => Err(Failure::new(Cause::Host, format!("{path} is not a keytab"))),
        Err(error) => Err(Failure::new(Cause::Host, format!("cannot read the keytab {path}: {error}"))),
    }
}
