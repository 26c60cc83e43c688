//! `coreline produce`: its arguments, and reading records from standard input, a file or the command line. `produce::send` sends them.

mod encoded;
mod homes;
mod placement;
mod receipts;
mod send;
mod source;

use std::io::{IsTerminal, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use coreline_reports::meter::Progress;
use coreline_wire::record::Compression;

use self::encoded::EncodeArgs;
use self::send::{Base, Sender, Target};
use self::source::Source;
use crate::client::partitioner::Spread;
use crate::client::produce::{NewRecord, Producing};
use crate::client_config::{ClientConfig, Key};
use crate::console_property;
use crate::failure::Failure;
use crate::moment::{parse_time, say_zone};
use crate::remote::{Remote, Session};
use crate::template::read::{self, Described, Keys, Reader, Rules};
use crate::template::table::{Column, Columns};
use crate::template::{self, Coding, Field, Form, Piece};
use crate::{key_value, now_ms};

/// Records that are buffered between reading and sending.
const READ_AHEAD: usize = 4096;
/// Records that are taken from that buffer, and encoded, together.
const TAKEN_AT_ONCE: usize = 1024;
/// How long a record waits for others to join its batch, unless more input is waiting.
const LINGER: Duration = Duration::from_millis(5);
/// How much longer it may wait while that is so.
const OVERDUE_MAX: Duration = Duration::from_secs(1);
/// Number of collected records at which they are sent, whatever their size.
const RECORDS_PER_FLUSH: usize = 50_000;
/// Size at which a batch is sent.
const BATCH_BYTES: u32 = 256 << 10;

/// Options that contradict those for columns.
const NOT_FOR_TABLES: [&str; 5] = ["format", "values", "tombstone", "keyless", "console"];

const EXAMPLES: &str = "\
  coreline produce orders -k alice -v 'two lamps'
  coreline produce orders --schema orders-value <o.jsonl    JSON, sent as Avro or Protobuf
  coreline produce orders -K : --file orders.txt            lines such as alice:two lamps
  coreline produce orders -K ';' --csv --file orders.csv    saved by a spreadsheet
  coreline produce orders --key-column id --file orders.csv with a title row
  coreline produce orders -f '%T %k %v\\n' <orders.log       timestamp, key, value";

/// Send records to a topic.
///
/// Without -v or --file, reads one record per line from standard input; -K, -f and --csv describe other formats. Ctrl-C sends the records
/// read so far and exits. If the command ends early, it reports how much was sent.
#[derive(Args, Debug)]
#[command(after_long_help = template::help(EXAMPLES))]
pub struct ProduceArgs {
    #[command(flatten)]
    pub(crate) remote: Remote,
    /// Name of the topic. Not needed if the format is json or contains %t.
    #[arg(value_name = "TOPIC")]
    topic: Option<String>,
    /// The same option as in Kafka's tools and kcat.
    #[arg(short = 't', long = "topic", value_name = "TOPIC", hide = true, conflicts_with = "topic")]
    named_topic: Option<String>,
    /// A value to send; repeatable.
    #[arg(short = 'v', long = "value", value_name = "VALUE", conflicts_with_all = ["file", "format", "key_delimiter", "tombstone"])]
    values: Vec<String>,
    /// Key of every record that has none.
    #[arg(short = 'k', long, value_name = "KEY")]
    key: Option<String>,
    /// Header added to every record; repeatable.
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// Send a record with a null value, which deletes its key in a compacted topic.
    #[arg(long, requires = "key", conflicts_with_all = ["file", "format", "key_delimiter"])]
    tombstone: bool,
    /// Input format: `json`, as written by `consume -f json`, or fields, such as '%k %v\n' [default: '%v\n', as text].
    #[arg(short = 'f', long, value_name = "FORMAT")]
    format: Option<String>,
    /// Each line has a key and a value, separated by this delimiter. Empty lines are ignored.
    #[arg(short = 'K', long, value_name = "DELIMITER", conflicts_with = "format")]
    key_delimiter: Option<String>,
    /// With -K: send a line without the delimiter as a value without a key, instead of failing.
    #[arg(long, requires = "key_delimiter")]
    keyless: bool,
    /// Fields may be quoted, as in CSV files from spreadsheets; empty rows are ignored.
    #[arg(long)]
    csv: bool,
    /// The input is CSV whose first row has the titles of the columns; that row is not sent.
    #[arg(long, alias = "skip-header", conflicts_with_all = NOT_FOR_TABLES)]
    title_row: bool,
    /// The input is CSV with the key in this column: a title, or a number from 1. The delimiter is found in the file, or given with -K.
    #[arg(long, value_name = "COLUMN", value_parser = Column::parse, conflicts_with_all = NOT_FOR_TABLES)]
    key_column: Option<Column>,
    /// The same for the value [default: all columns but the key's].
    #[arg(long, value_name = "COLUMN", value_parser = Column::parse, conflicts_with_all = NOT_FOR_TABLES)]
    value_column: Option<Column>,
    /// With -f: treat the input as text, so that a byte order mark is removed, UTF-16 converted, and CR LF accepted as a line end. Always
    /// on without -f.
    #[arg(long)]
    text: bool,
    /// --property of Kafka's console producer.
    #[arg(long = "property", alias = "reader-property", value_name = "NAME=VALUE", hide = true, conflicts_with_all = ["format", "key_delimiter"])]
    console: Vec<String>,
    /// Text that means a null key, value or header value.
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Read records from this file; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Partition of every record.
    #[arg(short = 'p', long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// With -f json: send each record to the partition number it was read from.
    #[arg(long, conflicts_with_all = ["partition", "partitioner"])]
    keep_partitions: bool,
    /// How to choose partitions for records without one [default: hash, or crc32 if the topic's keys are placed by it].
    #[arg(long, value_name = "HOW", value_enum)]
    partitioner: Option<Spread>,
    /// Timestamp of every record: date and time, or milliseconds since 1970 [default: the record's own, or the current time].
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    timestamp: Option<String>,
    /// Also send records whose timestamps are so old that the topic's own retention.ms will delete them at once.
    #[arg(long)]
    allow_expired: bool,
    /// Compression codec [default: none].
    #[arg(short = 'z', long, value_name = "CODEC", value_enum, alias = "compression-codec")]
    compression: Option<Codec>,
    /// Compression level of the codec.
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    compression_level: Option<i32>,
    /// Which replicas must acknowledge a record [default: all].
    #[arg(long, value_name = "WHO", value_enum, allow_hyphen_values = true, alias = "request-required-acks")]
    acks: Option<Acks>,
    /// Send without a producer id; retries may then duplicate records.
    #[arg(long)]
    no_idempotence: bool,
    /// Size at which a batch is sent, in bytes before compression [default: 262144].
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1..=100 << 20), alias = "batch-size")]
    batch_bytes: Option<u32>,
    /// Allow the broker to create a missing topic, if it is configured to.
    #[arg(long, alias = "allow-auto-topic-creation")]
    create: bool,
    /// Print partition and offset of each batch.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    encode: EncodeArgs,
}

/// Compression codecs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    /// Rejects a level that the codec does not support.
    fn check_level(self, level: Option<i32>) -> Result<(), Failure> {
        let Some(level) = level else { return Ok(()) };
        let (low, high) = match self {
            Codec::Gzip => (0, 9),
            Codec::Zstd => (-7, 22),
            _ => return Err(Failure::Usage("--compression-level is for gzip (0 to 9) and zstd (-7 to 22)".into())),
        };
        if (low..=high).contains(&level) {
            Ok(())
        } else {
            Err(Failure::Usage(format!("invalid compression level {level}; use {low} to {high}")))
        }
    }

    fn of(self) -> Compression {
        match self {
            Codec::None => Compression::None,
            Codec::Gzip => Compression::Gzip,
            Codec::Snappy => Compression::Snappy,
            Codec::Lz4 => Compression::Lz4,
            Codec::Zstd => Compression::Zstd,
        }
    }
}

/// Acknowledgements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Acks {
    /// All in-sync replicas.
    #[value(alias = "-1")]
    All = -1,
    /// The leader only.
    #[value(name = "1", alias = "leader")]
    One = 1,
    /// None.
    #[value(name = "0", alias = "none")]
    Zero = 0,
}

/// A message from the input thread.
enum Event {
    Record(Box<Described>),
    /// A note about the input.
    Note(&'static str),
    End(Result<(), String>),
}

/// Runs the command.
pub(crate) fn run(args: &ProduceArgs) -> Result<(), Failure> {
    let config = args.remote.client_config()?;
    let (form, rules) = form(args).map_err(Failure::Usage)?;
    let topic = args.topic.clone().or_else(|| args.named_topic.clone());
    let names_topic = match &form {
        Form::Json => true,
        Form::Pieces(pieces) => pieces.iter().any(|p| matches!(p, Piece::Field(Field::Topic, _))),
    };
    if topic.is_none() && !names_topic {
        return Err(Failure::Usage("no topic given; use `coreline produce TOPIC`, or a format with %t".into()));
    }
    if args.keep_partitions && form != Form::Json {
        return Err(Failure::Usage("--keep-partitions needs -f json; in other formats use %p".into()));
    }
    let producing = producing(args, &config)?;
    let target = Target {
        topic,
        partition: args.partition,
        whole: form == Form::Json,
        keep_partitions: args.keep_partitions,
        spread: spread(args, &config)?,
        is_deletion: args.tombstone,
        create: args.create,
        allows_expired: args.allow_expired,
        verbose: args.verbose,
        records_per_flush: config
            .value(Key::BatchRecords, "a number above 0", |n| n.parse::<usize>().ok().filter(|n| *n > 0))?
            .unwrap_or(RECORDS_PER_FLUSH),
    };
    let linger = config.millis(Key::Linger)?.unwrap_or(LINGER);
    let base = base(args)?;
    let given = crate::hosted::record().map(|record| Described { record, ..Described::default() });
    let is_dry = Arc::new(AtomicBool::new(false));
    let input: Option<Box<dyn Read + Send>> = if args.tombstone || !args.values.is_empty() || given.is_some() {
        None
    } else if let Some(given) = crate::hosted::input() {
        Some(Box::new(std::io::Cursor::new(given)))
    } else {
        match args.file.as_ref().filter(|f| f.as_os_str() != "-") {
            None => Some(Box::new(Source::new(std::io::stdin(), &is_dry))),
            Some(path) => {
                let file = std::fs::File::open(path).map_err(|e| Failure::Usage(format!("{}: {e}", path.display())))?;
                Some(Box::new(Source::new(file, &is_dry)))
            }
        }
    };
    let mut session = args.remote.open_with(&config)?;
    coreline_reports::standby::refuse(&mut session.cluster)?;
    let encoders = args.encode.encoders(&session.cluster, &config)?;
    let mut sender = Sender::new(&mut session, target, base, producing, encoders)?;
    let result = match input {
        None => {
            let value = |v: &String| Described {
                record: NewRecord { value: Some(v.clone().into_bytes()), ..Default::default() },
                ..Default::default()
            };
            let all: Vec<Described> = if args.tombstone { vec![Described::default()] } else { args.values.iter().map(value).collect() };
            sender.add_all(&mut session, all.into_iter().chain(given).collect())
        }
        Some(input) => {
            session.catch_interrupts()?;
            // Requests in flight are finished, so that the report is correct.
            session.stop.finish_first();
            let (to, from) = sync_channel(READ_AHEAD);
            let reader = Reader::new(input, form, rules);
            sender.count_by(reader.unit());
            std::thread::Builder::new()
                .name("input".into())
                .spawn(move || read(reader, &to))
                .map_err(|e| Failure::Failed(format!("cannot start a thread: {e}")))?;
            // With typed input, progress would overwrite the text.
            let shared = args.verbose || (args.file.is_none() && std::io::stdin().is_terminal());
            pump(&mut session, &mut sender, &from, &is_dry, linger, Progress::new(shared))
        }
    };
    sender.finish(&mut session, result)
}

/// Reads records until the input ends or the receiver is gone.
fn read(mut reader: Reader<Box<dyn Read + Send>>, to: &SyncSender<Event>) {
    loop {
        let next = reader.next();
        if reader.note().is_some_and(|note| to.send(Event::Note(note)).is_err()) {
            return;
        }
        let event = match next {
            Ok(Some(described)) => Event::Record(Box::new(described)),
            Ok(None) => Event::End(Ok(())),
            Err(why) => Event::End(Err(why)),
        };
        let last = matches!(event, Event::End(_));
        if to.send(event).is_err() || last {
            return;
        }
    }
}

/// Receives records and sends them in batches. Records read before an error or a signal are still sent.
fn pump(
    session: &mut Session,
    sender: &mut Sender,
    from: &Receiver<Event>,
    is_dry: &AtomicBool,
    linger: Duration,
    mut progress: Progress,
) -> Result<(), Failure> {
    let started = Instant::now();
    // The deadline of the collected records.
    let mut due: Option<Instant> = None;
    while !session.stop.is_raised() {
        // With nothing to send, wake up regularly to notice a signal.
        let wait = due.map_or(Duration::MAX, |due| due.saturating_duration_since(Instant::now()));
        let first = match from.recv_timeout(wait.clamp(Duration::from_millis(1), Duration::from_millis(100))) {
            Err(RecvTimeoutError::Disconnected) => return sender.flush(session),
            received => received.ok(),
        };
        let (mut records, mut end) = (Vec::new(), None);
        for event in first.into_iter().chain(from.try_iter()).take(TAKEN_AT_ONCE) {
            match event {
                Event::Record(described) => records.push(*described),
                Event::Note(note) => note!("{note}"),
                Event::End(result) => end = Some(result),
            }
        }
        // Batches would be tiny if the linger ended while more input waits.
        let is_behind = records.len() == TAKEN_AT_ONCE || !is_dry.load(Ordering::Relaxed);
        let handed = sender.handed();
        sender.add_all(session, records)?;
        if let Some(result) = end {
            sender.flush(session)?;
            return result.map_err(Failure::Failed);
        }
        due = if sender.is_settled() { None } else { due.filter(|_| sender.handed() == handed).or_else(|| Some(Instant::now() + linger)) };
        if due.is_some_and(|due| due + if is_behind { OVERDUE_MAX } else { Duration::ZERO } <= Instant::now()) {
            sender.flush(session)?;
            due = None;
        }
        progress.show(|| format!("{} records, {:.0}/s", sender.records(), sender.records() as f64 / started.elapsed().as_secs_f64()));
    }
    sender.flush(session)?;
    Err(session.interrupted("interrupted".into()))
}

/// Defaults for what a record does not specify.
fn base(args: &ProduceArgs) -> Result<Base, Failure> {
    let headers =
        args.headers.iter().map(|h| key_value(h).map(|(name, value)| (name, Some(value.into_bytes())))).collect::<Result<_, _>>()?;
    let time = args.timestamp.as_deref().filter(|t| *t != "now");
    let timestamp = time.map(|t| parse_time(t, now_ms())).transpose().map_err(Failure::Usage)?;
    time.into_iter().for_each(say_zone);
    Ok(Base { key: args.key.clone().map(String::into_bytes), headers, timestamp, now: args.timestamp.is_some() && time.is_none() })
}

/// Settings of the producer.
fn producing(args: &ProduceArgs, config: &ClientConfig) -> Result<Producing, Failure> {
    let of_config = |name: &str| Codec::from_str(name, true).ok();
    let codec = match args.compression {
        Some(codec) => codec,
        None => config.value(Key::Codec, "none, gzip, snappy, lz4 or zstd", of_config)?.unwrap_or(Codec::None),
    };
    let level = match args.compression_level {
        Some(level) => Some(level),
        // A level from a configuration file may belong to another codec.
        None => {
            config.value(Key::CodecLevel, "a number", |n| n.parse::<i32>().ok())?.filter(|level| codec.check_level(Some(*level)).is_ok())
        }
    };
    codec.check_level(level)?;
    let acks = match args.acks {
        Some(acks) => acks,
        None => config.value(Key::Acks, "all, -1, 1 or 0", |name| Acks::from_str(name, true).ok())?.unwrap_or(Acks::All),
    };
    let idempotent = !args.no_idempotence && config.flag(Key::Idempotence)?.unwrap_or(true);
    let size = |text: &str| text.parse::<u32>().ok().filter(|n| *n <= 100 << 20);
    let batch_bytes =
        args.batch_bytes.map_or_else(|| config.value(Key::BatchBytes, "a number of bytes up to 100 MiB", size), |n| Ok(Some(n)))?;
    Ok(Producing {
        acks: acks as i16,
        codec: codec.of(),
        level,
        // Idempotence needs acks=all.
        idempotent: idempotent && acks == Acks::All,
        batch_bytes: batch_bytes.unwrap_or(BATCH_BYTES) as usize,
    })
}

/// How partitions are chosen for records without one, if the user says so.
fn spread(args: &ProduceArgs, config: &ClientConfig) -> Result<Option<Spread>, Failure> {
    let of_config = |name: &str| match name.rsplit('.').next()? {
        "murmur2_random" | "murmur2" | "DefaultPartitioner" | "UniformStickyPartitioner" => Some(Spread::Hash),
        "consistent_random" | "consistent" => Some(Spread::Crc32),
        "random" => Some(Spread::Random),
        "RoundRobinPartitioner" => Some(Spread::RoundRobin),
        name => Spread::from_str(name, true).ok(),
    };
    match args.partitioner {
        Some(spread) => Ok(Some(spread)),
        None => Ok(config.value(Key::Partitioner, "murmur2_random, consistent_random, random or RoundRobinPartitioner", of_config)?),
    }
}

/// The input format.
fn form(args: &ProduceArgs) -> Result<(Form, Rules), String> {
    let console = console_property::reader(&args.console)?;
    let delimiter = args.key_delimiter.as_deref().map(template::unescape).transpose()?.or(console.key_delimiter);
    let is_table = args.title_row || args.key_column.is_some() || args.value_column.is_some();
    // -K alone makes the first column the key.
    let first = (delimiter.is_some() && args.value_column.is_none()).then_some(Column::Index(0));
    let columns = is_table.then(|| Columns {
        delimiter: delimiter.clone(),
        has_titles: args.title_row,
        key: args.key_column.clone().or(first),
        value: args.value_column.clone(),
    });
    let mut keys = Keys::ByFormat;
    let form = match (&args.format, delimiter) {
        (Some(format), _) => template::parse_form(format)?,
        (None, Some(delimiter)) => {
            if delimiter.is_empty() || delimiter.contains(&b'\n') {
                return Err("the delimiter between key and value is empty or ends a line".into());
            }
            keys = if args.keyless || console.keyless { Keys::Optional } else { Keys::Wanted };
            let plain = |field| Piece::Field(field, Coding::Plain);
            Form::Pieces(vec![plain(Field::Key), Piece::Literal(delimiter), plain(Field::Value), Piece::Literal(b"\n".to_vec())])
        }
        (None, None) => Form::Pieces(template::parse("%v\\n")?),
    };
    if let Form::Pieces(pieces) = &form {
        read::check(pieces)?;
    }
    let null = args.null.clone().map(String::into_bytes).or(console.null);
    Ok((form, Rules { null, text: args.format.is_none() || args.text || args.csv, csv: args.csv, keys, columns, now_ms: now_ms() }))
}
