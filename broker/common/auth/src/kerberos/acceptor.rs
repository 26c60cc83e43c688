//! `Acceptor`: the broker's side of a login. It reads the keytab for each ticket, so a new key counts at once. It never asks the KDC.
//!
//! For a named principal the library would try only the key of the ticket's version, which keytabs for Active Directory often get wrong.
//! Without a name it tries every key. So it gets no name, and a copy of the keytab in memory with only the keys of the service.

use std::fmt;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::sys::memfd::{MFdFlags, memfd_create};

use super::failure::{Cause, Failure};
use super::library::{Context, Credential, Library, Usage};
use super::{NO_LAYER, allows_no_layer, keytab, keytab_path, readable_keytab};

/// The tag with which the first message of every GSSAPI mechanism begins (RFC 2743, 3.1).
const FIRST_MESSAGE_TAG: u8 = 0x60;
const KEYTAB_BYTES_MAX: u64 = 16 << 20;

/// Whose tickets are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Service {
    /// Those for this principal.
    Principal(String),
    /// Those for this service on any host that the keytab has a key for.
    OnAnyHost(String),
}

/// See the module documentation.
pub struct Acceptor {
    library: Library,
    service: Service,
    keytab: String,
    replay_cache: String,
}

/// A login whose ticket is valid. The client has yet to show that it has the ticket's session key for this very connection.
pub struct Offered {
    context: Context,
    client: String,
    /// The offer of security layers, while the client has only been sent the broker's proof.
    unsent: Option<Vec<u8>>,
}

impl Acceptor {
    /// Loads the library, and checks that the keytab has a key. The file `replay_cache` is created at the first login.
    pub fn new(service: Service, keytab: &str, replay_cache: &Path) -> Result<Acceptor, Failure> {
        let library = Library::load()?;
        let replay_cache = format!("file2:{}", replay_cache.display());
        let acceptor = Acceptor { library, service, keytab: keytab.to_owned(), replay_cache };
        acceptor.credential()?;
        Ok(acceptor)
    }

    /// `default_realm` of `krb5.conf`, else the realm of the service's principal.
    pub fn default_realm(&self) -> Option<String> {
        self.library.default_realm().or_else(|| match &self.service {
            Service::Principal(name) => name.rsplit_once('@').map(|(_, realm)| realm.to_owned()),
            Service::OnAnyHost(_) => None,
        })
    }

    /// Checks the client's first message, and returns the answer to it.
    pub fn accept(&self, message: &[u8]) -> Result<(Vec<u8>, Offered), Failure> {
        let malformed = || Failure::new(Cause::Malformed, "");
        if message.first() != Some(&FIRST_MESSAGE_TAG) {
            return Err(malformed());
        }
        let (credential, _keys) = self.credential()?;
        let mut context = self.library.context();
        // The library's words for a malformed message add nothing.
        let plainer = |failure: Failure| if failure.cause == Cause::Malformed { malformed() } else { failure };
        let (is_complete, proof) = context.accept(&credential, message).map_err(plainer)?;
        // Kerberos needs one message, unless that is of another type or in the style of DCE.
        if !is_complete {
            return Err(malformed());
        }
        let (client, _) = context.principals()?;
        let offer = context.sign(&NO_LAYER)?;
        let (answer, unsent) = if proof.is_empty() { (offer, None) } else { (proof, Some(offer)) };
        Ok((answer, Offered { context, client, unsent }))
    }

    /// The credential reads the file, which must stay open.
    fn credential(&self) -> Result<(Credential, File), Failure> {
        readable_keytab(&self.keytab)?;
        let in_keytab = |why: &dyn fmt::Display| Failure::new(Cause::Host, format!("{}: {why}", self.keytab));
        let mut all = Vec::new();
        let read = File::open(keytab_path(&self.keytab)).and_then(|file| file.take(KEYTAB_BYTES_MAX).read_to_end(&mut all));
        read.map_err(|error| in_keytab(&error))?;
        let wanted = match &self.service {
            Service::Principal(name) if name.contains('@') => name.clone(),
            Service::Principal(name) => format!("{name}@{}", self.default_realm().ok_or_else(|| in_keytab(&"no default realm is known"))?),
            Service::OnAnyHost(name) => format!("{name}/"),
        };
        // Java and Active Directory ignore the case.
        let is_wanted = |name: &str| match self.service {
            Service::Principal(_) => name.eq_ignore_ascii_case(&wanted),
            Service::OnAnyHost(_) => name.get(..wanted.len()).is_some_and(|first| first.eq_ignore_ascii_case(&wanted)),
        };
        let own = keytab::only(&all, is_wanted).ok_or_else(|| in_keytab(&format!("there is no key for {wanted}")))?;
        let mut copy =
            File::from(memfd_create("keytab", MFdFlags::MFD_CLOEXEC).map_err(|error| in_keytab(&format!("memfd_create: {error}")))?);
        copy.write_all(&own).map_err(|error| in_keytab(&error))?;
        let name = format!("FILE:/proc/self/fd/{}", copy.as_raw_fd());
        let store = [(c"keytab", name.as_str()), (c"rcache", self.replay_cache.as_str())];
        Ok((self.library.credential(None, Usage::Accept, &store).map_err(|failure| in_keytab(&failure))?, copy))
    }
}

impl Offered {
    /// The principal that the ticket names.
    pub fn client(&self) -> &str {
        &self.client
    }

    /// The answer to the client's next message, unless that is its last one. Does not block.
    pub fn take_offer(&mut self) -> Option<Vec<u8>> {
        self.unsent.take()
    }

    /// Checks the client's last message. As in Kafka, an authorization id in it is ignored: the ticket alone says who the client is.
    /// Returns the end of the ticket in seconds since 1970, if the library tells it.
    pub fn finish(mut self, message: &[u8]) -> Result<Option<u32>, Failure> {
        match allows_no_layer(&self.context.verify(message)?) {
            true => Ok(self.context.into_end()),
            false => Err(Failure::new(Cause::Other, "the client asks for a SASL security layer; use TLS instead")),
        }
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.service.fmt(f)
    }
}

impl fmt::Debug for Offered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.fmt(f)
    }
}
