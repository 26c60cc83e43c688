//! Runs the checks of schemas on one thread, which starts at the first check and drives the parsers' child process.
//!
//! A job can block for seconds. So it runs neither on a shard nor in a shard's pool, on which its disks and large batches depend.

use std::collections::BTreeMap;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};

use coreline_dataplane::runtime::{blocking, simulation};
use coreline_metadata::schemas::{Digest, digest};
use coreline_registry::{Code, Compatibility, RegistryError, SchemaType, TextFormat};
use coreline_schema::{Direction, Error, Format, Parsers, Reference, Schema};
use futures_channel::oneshot;
use nix::sched::{sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use crate::controller::schemas::Outcome;
use crate::controller::schemas::check::{Keys, Parsed, Parser, Source};

/// Most jobs that wait. Further requests get [`Code::Unavailable`].
const WAITING_MAX: usize = 1024;

/// Most schemas whose keys are remembered, at about 300 bytes each. Beyond, the memory starts anew.
const REMEMBERED_MAX: usize = 16_384;

type Job = Box<dyn FnOnce(&dyn Parser) + Send>;

static QUEUE: Mutex<Option<SyncSender<Job>>> = Mutex::new(None);
/// By the digest of a text with its references. A new version is compared with all earlier ones, which are then parsed only once.
static REMEMBERED: Mutex<BTreeMap<Digest, Outcome<Keys>>> = Mutex::new(BTreeMap::new());

/// Runs work that needs a parser.
pub(super) async fn run<T: Send + 'static>(work: impl FnOnce(&dyn Parser) -> Outcome<T> + Send + 'static) -> Outcome<T> {
    if simulation::is_running() {
        return blocking::compute(move || work(&Formats(Parsers::in_process()))).await;
    }
    let (sender, receiver) = oneshot::channel();
    enqueue(Box::new(move |parser| {
        // The client may have left while the job waited.
        if !sender.is_canceled() {
            let _ = sender.send(work(parser));
        }
    }))?;
    receiver.await.unwrap_or_else(|_| Err(Code::Internal.because("The check of the schema has ended without an answer")))
}

fn enqueue(job: Job) -> Outcome<()> {
    let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
    let sender = match &mut *queue {
        Some(sender) => sender,
        None => queue.insert(start().map_err(|error| Code::Internal.because(format!("Cannot start the thread for schemas: {error}")))?),
    };
    sender.try_send(job).map_err(|_| Code::Unavailable.because(format!("{WAITING_MAX} schemas are waiting for their check: try again")))
}

fn start() -> std::io::Result<SyncSender<Job>> {
    let (sender, receiver) = sync_channel::<Job>(WAITING_MAX);
    std::thread::Builder::new().name("schemas".into()).spawn(move || {
        // It has inherited the core of a shard. If this fails, it only stays there.
        let _ = sched_getaffinity(Pid::this()).and_then(|cpus| sched_setaffinity(Pid::from_raw(0), &cpus));
        coreline_dataplane::sys::lower_this_thread();
        let parser = Formats(Parsers::new());
        receiver.into_iter().for_each(|job| job(&parser));
    })?;
    Ok(sender)
}

/// The three formats, as the rules of the registry use them.
struct Formats(Parsers);

impl Parser for Formats {
    fn parse(&self, schema: &Source<'_>) -> Outcome<Parsed> {
        let checked = self.0.check(&owned(schema)).map_err(refusal)?;
        Ok(Parsed {
            text: checked.text,
            normalized_text: checked.normalized_text,
            fingerprint: checked.fingerprint,
            normalized_fingerprint: checked.normalized_fingerprint,
            record_names: checked.record_names,
            not_normalizable: checked.invalid_default,
        })
    }

    fn keys(&self, schema: &Source<'_>) -> Outcome<Keys> {
        let remembered = || REMEMBERED.lock().unwrap_or_else(PoisonError::into_inner);
        let name = digest(&(schema.schema_type, schema.text, &schema.references));
        if let Some(known) = remembered().get(&name) {
            return known.clone();
        }
        let keys = match self.0.keys(&owned(schema)) {
            Ok(keys) => Ok(Keys {
                parsed: keys.parsed,
                normalized: keys.normalized,
                loose: keys.loose,
                numbering: keys.numbering,
                normalized_numbering: keys.normalized_numbering,
                compiled_numbering: keys.compiled_numbering,
                has_two_numberings: keys.has_two_numberings,
            }),
            Err(error @ Error::Invalid(_)) => Err(refusal(error)),
            // Another try may succeed.
            Err(error) => return Err(refusal(error)),
        };
        let mut all = remembered();
        if all.len() >= REMEMBERED_MAX {
            all.clear();
        }
        all.insert(name, keys.clone());
        keys
    }

    fn repaired(&self, text: &str) -> Option<String> {
        coreline_schema::repaired(text)
    }

    fn compare(&self, new: &Source<'_>, older: &Source<'_>, level: Compatibility) -> Outcome<Vec<String>> {
        let direction = match (level.is_backward(), level.is_forward()) {
            (true, true) => Direction::Full,
            (true, false) => Direction::Backward,
            (false, true) => Direction::Forward,
            (false, false) => return Ok(Vec::new()),
        };
        let found = self.0.incompatibilities(&owned(new), &[owned(older)], direction).map_err(refusal)?;
        Ok(found.iter().map(ToString::to_string).collect())
    }

    fn print(&self, schema: &Source<'_>, format: TextFormat) -> Outcome<String> {
        match format {
            TextFormat::Stored => Ok(schema.text.to_owned()),
            TextFormat::Serialized => self.0.descriptor(&owned(schema)).map_err(refusal),
            TextFormat::Resolved => self.0.inlined(&owned(schema)).map_err(refusal),
        }
    }
}

fn owned(source: &Source<'_>) -> Schema {
    let format = match source.schema_type {
        SchemaType::Avro => Format::Avro,
        SchemaType::Protobuf => Format::Protobuf,
        SchemaType::Json => Format::Json,
    };
    let references = source.references.iter().map(|&(name, text)| Reference { name: name.to_owned(), text: text.to_owned() });
    Schema { format, text: source.text.to_owned(), references: references.collect() }
}

fn refusal(error: Error) -> RegistryError {
    match error {
        Error::Invalid(why) | Error::Killed(why) => Code::InvalidSchema.because(format!("Invalid schema: {why}")),
        Error::Unavailable(why) => Code::Internal.because(format!("Cannot check the schema: {why}")),
    }
}
