//! `Initiator`: a client's side of its logins, from a ticket cache or a keytab. The broker always has to prove itself too.
//!
//! A ticket cache is read for each login, so `kinit` can renew it meanwhile. With a keytab the tickets are in memory, and the library gets
//! new ones when half of their time is over. If the KDC hangs then, the old ones are used for a while without asking it again.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::failure::{Cause, Failure};
use super::library::{Context, Credential, Library, Name, Usage};
use super::{NO_LAYER, allows_no_layer, readable_keytab};

/// A renewal that takes this long has met a KDC that does not answer.
const SLOW_RENEWAL: Duration = Duration::from_secs(3);
/// The time without a renewal after that. The library alone would make nearly every login wait.
const RENEWAL_PAUSE: Duration = Duration::from_secs(600);

/// Where a client's tickets come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TicketSource {
    /// The ticket cache of this name, or the default one (`KRB5CCNAME`).
    Cache(Option<String>),
    /// The KDC, with a key of this keytab.
    Keytab(String),
}

/// See the module documentation. Clones share their tickets.
#[derive(Clone)]
pub struct Initiator(Arc<Shared>);

struct Shared {
    library: Library,
    service: String,
    principal: Option<String>,
    source: TicketSource,
    /// The cache for the tickets of a keytab.
    memory_cache: String,
    /// Held while tickets are fetched, because the library empties the cache when it renews them. Other logins need the same KDC.
    tickets: Mutex<Tickets>,
}

#[derive(Default)]
struct Tickets {
    /// How often the memory cache was emptied.
    generation: u64,
    /// A broker has accepted one of this generation.
    have_worked: bool,
    /// The credential after a slow renewal, and when that began. Using it renews nothing.
    unrenewed: Option<(Arc<Credential>, Instant)>,
}

/// One login.
pub struct Attempt {
    initiator: Initiator,
    generation: u64,
    credential: Arc<Credential>,
    service: Name,
    context: Context,
    stage: Stage,
}

/// What the broker's next message is.
#[derive(Clone, Copy)]
enum Stage {
    Proof,
    Offer,
    Verdict,
}

impl Initiator {
    /// Loads the library. Without a principal, that is the owner of the cache or the first one in the keytab.
    pub fn new(service: &str, principal: Option<&str>, source: TicketSource) -> Result<Initiator, Failure> {
        static CACHES: AtomicU64 = AtomicU64::new(0);
        let library = Library::load()?;
        if let TicketSource::Keytab(keytab) = &source {
            readable_keytab(keytab)?;
        }
        Ok(Initiator(Arc::new(Shared {
            library,
            service: service.to_owned(),
            principal: principal.map(str::to_owned),
            source,
            memory_cache: format!("MEMORY:coreline-{}", CACHES.fetch_add(1, Ordering::Relaxed)),
            tickets: Mutex::default(),
        })))
    }

    /// Begins a login at the broker on this host, and returns the first message. Asks the KDC unless it has a ticket for that broker.
    pub fn begin(&self, host: &str) -> Result<(Vec<u8>, Attempt), Failure> {
        let mut tickets = self.tickets();
        if let Some((credential, since)) = tickets.unrenewed.take().filter(|(_, since)| since.elapsed() < RENEWAL_PAUSE)
            && let Ok(begun) = self.begin_with(Arc::clone(&credential), tickets.generation, host)
        {
            tickets.unrenewed = Some((credential, since));
            return Ok(begun);
        }
        let began = Instant::now();
        let credential = Arc::new(self.credential().map_err(|failure| self.advised(failure))?);
        if began.elapsed() >= SLOW_RENEWAL {
            tickets.unrenewed = Some((Arc::clone(&credential), began));
        }
        self.begin_with(credential, tickets.generation, host)
    }

    fn begin_with(&self, credential: Arc<Credential>, generation: u64, host: &str) -> Result<(Vec<u8>, Attempt), Failure> {
        let Shared { library, service, .. } = &*self.0;
        let for_service = |failure: Failure| {
            let detail = format!("no ticket for {service}/{host}: {failure}");
            self.advised(Failure::new(failure.cause, detail))
        };
        let begin = |name: Result<Name, Failure>| {
            let (name, mut context) = (name?, library.context());
            context.initiate(&credential, &name, &[]).map(|(_, message)| (name, context, message))
        };
        // The library looks the host up first, and may get another name. Java uses the given one. The empty realm is the KDC's choice.
        let as_given = |first: Failure| match first.cause {
            Cause::NoKdc => Err(first),
            _ => begin(library.principal(&format!("{service}/{}@", host.to_ascii_lowercase()))).map_err(|_| first),
        };
        let (service, context, message) = begin(library.service(service, host)).or_else(as_given).map_err(for_service)?;
        let attempt = Attempt { initiator: self.clone(), generation, credential, service, context, stage: Stage::Proof };
        Ok((message, attempt))
    }

    fn credential(&self) -> Result<Credential, Failure> {
        let Shared { library, principal, source, memory_cache, .. } = &*self.0;
        let name = principal.as_deref().map(|name| library.principal(name)).transpose()?;
        let acquire = |store: &[_]| library.credential(name.as_ref(), Usage::Initiate, store);
        match source {
            TicketSource::Cache(None) => acquire(&[]),
            TicketSource::Cache(Some(cache)) => acquire(&[(c"ccache", cache)]),
            TicketSource::Keytab(keytab) => {
                let keytab = readable_keytab(keytab)?;
                library.credential(name.as_ref(), Usage::Initiate, &[(c"client_keytab", &keytab), (c"ccache", memory_cache)])
            }
        }
    }

    /// Adds what the user can do about it.
    fn advised(&self, failure: Failure) -> Failure {
        let principal = self.0.principal.as_deref().unwrap_or("its first principal");
        let detail = match (failure.cause, &self.0.source) {
            (Cause::Service, _) => format!("{failure}; check sasl.kerberos.service.name, and name the broker as its principal does"),
            (Cause::Clock, _) => format!("{failure}; the clocks of this host and of the KDC differ"),
            (Cause::NoTicket | Cause::Expired, TicketSource::Cache(_)) => format!("{failure}; run kinit, or set sasl.kerberos.keytab"),
            // The library reports the empty cache, because it has found no key to fill it with.
            (Cause::NoTicket, TicketSource::Keytab(keytab)) => format!("the keytab {keytab} has no key for {principal}"),
            (Cause::WrongKey, TicketSource::Keytab(keytab)) => format!("{failure}; the key for {principal} in {keytab} is wrong or old"),
            _ => return failure,
        };
        Failure::new(failure.cause, detail)
    }

    fn tickets(&self) -> MutexGuard<'_, Tickets> {
        self.0.tickets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    /// Takes a message of the broker, and returns the next one for it; none when the login is complete.
    pub fn hear(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        let unproved = |why: &dyn fmt::Display| Failure::new(Cause::Other, format!("the broker did not prove that it has its key: {why}"));
        match self.stage {
            Stage::Proof => {
                let (is_proved, next) = self.context.initiate(&self.credential, &self.service, message).map_err(|why| unproved(&why))?;
                self.stage = is_proved.then_some(Stage::Offer).ok_or_else(|| unproved(&"its answer is not complete"))?;
                Ok(Some(next))
            }
            Stage::Offer => {
                if !allows_no_layer(&self.context.verify(message).map_err(|why| unproved(&why))?) {
                    return Err(Failure::new(Cause::Other, "the broker requires a SASL security layer, which Kafka does not have"));
                }
                self.stage = Stage::Verdict;
                self.context.sign(&NO_LAYER).map(Some)
            }
            Stage::Verdict => {
                let mut tickets = self.initiator.tickets();
                tickets.have_worked |= tickets.generation == self.generation;
                Ok(None)
            }
        }
    }

    /// Notes that the broker has refused. True if the next login has another ticket, which helps after a change of the broker's key.
    pub fn refused(&self) -> bool {
        let Shared { library, source, memory_cache, .. } = &*self.initiator.0;
        let mut tickets = self.initiator.tickets();
        if matches!(source, TicketSource::Keytab(_)) && tickets.generation == self.generation && tickets.have_worked {
            library.destroy_cache(memory_cache);
            *tickets = Tickets { generation: self.generation + 1, ..Tickets::default() };
        }
        tickets.generation != self.generation
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.library.destroy_cache(&self.memory_cache);
    }
}

/// Equal if they log in in the same way.
impl PartialEq for Initiator {
    fn eq(&self, other: &Initiator) -> bool {
        (&self.0.service, &self.0.principal, &self.0.source) == (&other.0.service, &other.0.principal, &other.0.source)
    }
}

impl Eq for Initiator {}

impl fmt::Debug for Initiator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.source.fmt(f)
    }
}
