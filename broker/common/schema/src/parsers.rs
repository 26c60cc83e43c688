//! The handle through which all schemas are parsed, compared and applied to records.

use std::borrow::Cow;
use std::sync::{Mutex, PoisonError};

use crate::child::{self, Child};
use crate::engine::Engine;
use crate::job::{Answer, Checked, Direction, Error, Incompatibility, Job, Keys, Message, Payload, Schema, Style};

/// Runs jobs one at a time in a child process of this program, which starts at the first job. Until then it costs no thread and no memory.
///
/// Every method blocks, for seconds at worst: never call one on a shard or in an asynchronous task. The child keeps recently used schemas
/// parsed, so passing the same schema again is cheap. Work that must not wait for other work needs a handle of its own.
#[derive(Default)]
pub struct Parsers {
    runner: Mutex<Option<Runner>>,
    in_process: bool,
}

enum Runner {
    Child(Child),
    Here(Box<Engine>),
}

impl Parsers {
    /// A handle for a child process. In a program whose `main` does not call [`crate::serve_if_child`], such as a test, the jobs run in
    /// the calling thread instead, without limits.
    pub const fn new() -> Parsers {
        Parsers { runner: Mutex::new(None), in_process: false }
    }

    /// A handle that runs the jobs in the calling thread, without limits.
    pub const fn in_process() -> Parsers {
        Parsers { runner: Mutex::new(None), in_process: true }
    }

    /// Parses a schema. A Protobuf descriptor comes back as text.
    pub fn check(&self, schema: &Schema) -> Result<Checked, Error> {
        match self.run(&Job::Check(Cow::Borrowed(schema)))? {
            Answer::Checked(checked) => Ok(checked),
            _ => Err(wrong_answer()),
        }
    }

    /// What a lookup compares if no fingerprint is equal.
    pub fn keys(&self, schema: &Schema) -> Result<Keys, Error> {
        match self.run(&Job::Keys(Cow::Borrowed(schema)))? {
            Answer::Keys(keys) => Ok(*keys),
            _ => Err(wrong_answer()),
        }
    }

    /// Why `new` does not fit the `older` schemas; empty if it does. Only the first of them that does not fit is reported, so pass the
    /// latest first. One that is of another format, or that cannot be parsed, does not fit.
    pub fn incompatibilities(&self, new: &Schema, older: &[Schema], direction: Direction) -> Result<Vec<Incompatibility>, Error> {
        if older.is_empty() {
            return self.check(new).map(|_| Vec::new());
        }
        for (number, part) in older.chunks(COMPARISONS_PER_JOB).enumerate() {
            let job = Job::Compare { new: Cow::Borrowed(new), older: Cow::Borrowed(part), direction };
            let Answer::Compared(mut found) = self.run(&job)? else { return Err(wrong_answer()) };
            if !found.is_empty() {
                found.iter_mut().for_each(|one| one.older += number * COMPARISONS_PER_JOB);
                return Ok(found);
            }
        }
        Ok(Vec::new())
    }

    /// A Protobuf schema as a file descriptor in base64, for `format=serialized`. A schema of another format comes back as it is.
    pub fn descriptor(&self, schema: &Schema) -> Result<String, Error> {
        self.text(&Job::Descriptor(Cow::Borrowed(schema)))
    }

    /// An Avro schema with the types of its references written out, for `format=resolved`. One of another format comes back as it is.
    pub fn inlined(&self, schema: &Schema) -> Result<String, Error> {
        self.text(&Job::Inline(Cow::Borrowed(schema)))
    }

    /// For each payload one line of JSON, or why it does not decode. The texts can be much larger than the payloads: those after the first
    /// 256 MiB of a call are refused.
    pub fn decode(&self, schema: &Schema, payloads: &[Payload], style: Style) -> Result<Vec<Result<String, String>>, Error> {
        self.decode_all(schema, payloads, style, false)
    }

    /// The same for a caller with little memory: a text is refused if it exceeds 4 MiB, or 32 times its payload and 16 KiB.
    pub fn decode_frugally(&self, schema: &Schema, payloads: &[Payload], style: Style) -> Result<Vec<Result<String, String>>, Error> {
        self.decode_all(schema, payloads, style, true)
    }

    fn decode_all(
        &self,
        schema: &Schema,
        payloads: &[Payload],
        style: Style,
        is_frugal: bool,
    ) -> Result<Vec<Result<String, String>>, Error> {
        let mut decoded = Vec::with_capacity(payloads.len());
        let mut text_bytes = 0;
        while decoded.len() < payloads.len() && text_bytes < DECODED_BYTES_MAX {
            let part = first_job(&payloads[decoded.len()..], |payload| payload.bytes.len());
            let job = Job::Decode { schema: Cow::Borrowed(schema), payloads: Cow::Borrowed(part), style, is_frugal };
            let Answer::Decoded(texts) = self.run(&job)? else { return Err(wrong_answer()) };
            text_bytes += texts.iter().flatten().map(String::len).sum::<usize>();
            decoded.extend(texts);
        }
        decoded.resize(payloads.len(), Err(format!("the records before it took {} MiB as JSON", DECODED_BYTES_MAX >> 20)));
        Ok(decoded)
    }

    /// For each JSON text its payload, or where it does not fit the schema. Both [`Style`]s are accepted.
    pub fn encode(&self, schema: &Schema, message: &Message, texts: &[String]) -> Result<Vec<Result<Payload, String>>, Error> {
        self.encode_as(schema, message, texts, Style::Standard)
    }

    /// The same for texts that are meant to be in this style. In the readable one, what may be a union's wrapper or a map is refused.
    pub fn encode_as(
        &self,
        schema: &Schema,
        message: &Message,
        texts: &[String],
        style: Style,
    ) -> Result<Vec<Result<Payload, String>>, Error> {
        let mut encoded = Vec::with_capacity(texts.len());
        while encoded.len() < texts.len() {
            let part = first_job(&texts[encoded.len()..], String::len);
            let job = Job::Encode { schema: Cow::Borrowed(schema), message: Cow::Borrowed(message), texts: Cow::Borrowed(part), style };
            let Answer::Encoded(payloads) = self.run(&job)? else { return Err(wrong_answer()) };
            encoded.extend(payloads);
        }
        Ok(encoded)
    }

    fn text(&self, job: &Job<'_>) -> Result<String, Error> {
        match self.run(job)? {
            Answer::Text(text) => Ok(text),
            _ => Err(wrong_answer()),
        }
    }

    fn run(&self, job: &Job<'_>) -> Result<Answer, Error> {
        let mut slot = self.runner.lock().unwrap_or_else(PoisonError::into_inner);
        // Somebody may have killed the child while it was idle, which is not this job's fault.
        let alive = slot.take().and_then(|mut runner| runner.is_alive().then_some(runner));
        let mut runner = match alive {
            Some(runner) => runner,
            None if self.in_process || !child::can_start() => Runner::Here(Box::default()),
            None => Runner::Child(Child::start()?),
        };
        let answer = match &mut runner {
            Runner::Here(engine) => engine.run(job),
            Runner::Child(child) => child.run(job),
        };
        *slot = Some(runner);
        answer
    }
}

impl Runner {
    fn is_alive(&mut self) -> bool {
        match self {
            Runner::Here(_) => true,
            Runner::Child(child) => child.is_alive(),
        }
    }
}

impl std::fmt::Debug for Parsers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parsers").finish_non_exhaustive()
    }
}

/// As many records as one job takes, and at least one. The limits of the child are per job, so a long list must not be one job.
fn first_job<T>(records: &[T], size: impl Fn(&T) -> usize) -> &[T] {
    let mut bytes = 0;
    let fits = |record: &&T| {
        let before = bytes;
        bytes += size(record);
        before < RECORD_BYTES_PER_JOB
    };
    let count = records.iter().take(RECORDS_PER_JOB).take_while(fits).count();
    &records[..count]
}

fn wrong_answer() -> Error {
    Error::Unavailable("the schema parser answered another kind of job".into())
}

const COMPARISONS_PER_JOB: usize = 16;
const RECORDS_PER_JOB: usize = 4096;
const RECORD_BYTES_PER_JOB: usize = 1 << 20;
const DECODED_BYTES_MAX: usize = 256 << 20;
