//! `coreline consume`: its arguments. Reads partitions directly (`read`) or as a member of a group (`group`, `share`).

mod decoded;
mod group;
mod read;
mod share;

use std::time::Duration;

use clap::{Args, ValueEnum};

use self::decoded::{DecodeArgs, Decoding};
use crate::client::ClientError;
use crate::client::fetch::{Fetcher, PollError};
use crate::client::metadata::Topics;
use crate::client::records::{Fetched, Want};
use crate::client_config::{ClientConfig, Key};
use crate::decode::{Part, Readings, Waiting};
use crate::failure::Failure;
use crate::moment::{parse_duration, show_time};
use crate::out::Out;
use crate::pattern::Pattern;
use crate::range::{Point, Range, parse_range};
use crate::remote::{Remote, Session};
use crate::template::write::Writer;
use crate::template::{self, Coding, Field, Form, Piece};
use crate::topic::show::{count, no_topic_fits};
use crate::{console_property, now_ms, partition_list, record_json};

/// Records, and their bytes, that wait to be decoded together.
const DECODED_AT_ONCE: (usize, usize) = (256, 256 << 10);
/// Longest wait of a fetch for new records.
const WAIT: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "\
  coreline consume orders -o end                     what comes from now on
  coreline consume orders -e -f '%p %o %k=%v\\n'      all there is, with partition and offset
  coreline consume orders -o @-1h -n 10              ten records of the last hour
  coreline consume orders --decode                   Avro, Protobuf and JSON Schema as JSON
  coreline consume orders -g shop                    as a member of the group shop
  coreline consume jobs -g workers --share           as a worker of a queue";

/// Read records from topics.
///
/// Waits for new records until Ctrl-C. Stops at the end of the topic with -e, after N records with -n, or at the end of a range. With a
/// group (-g), reading starts at the group's committed offsets; new offsets are committed every 5 s and on exit.
#[derive(Args, Debug)]
#[command(after_long_help = template::help(EXAMPLES))]
pub struct ConsumeArgs {
    #[command(flatten)]
    remote: Remote,
    /// Topics to read; * and ? match topics that exist when the command starts.
    #[arg(required_unless_present = "named_topics", value_name = "TOPIC")]
    topics: Vec<String>,
    /// The same option as in Kafka's tools and kcat.
    #[arg(short = 't', long = "topic", value_name = "TOPIC", hide = true)]
    named_topics: Vec<String>,
    /// Where to start, or START:END: earliest, end, 42, -10 (before the end), +10, @TIME. With -g, used where the group has no offset
    /// [default: earliest].
    #[arg(short = 'o', long, value_name = "OFFSET", allow_hyphen_values = true)]
    offset: Option<String>,
    /// The default here, an option of Kafka's console consumer.
    #[arg(long, hide = true, conflicts_with = "offset")]
    from_beginning: bool,
    /// Exit after this many records.
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), alias = "max-messages", short_alias = 'c')]
    num: Option<u64>,
    /// Only these partitions, such as 0,2 or 0-3.
    #[arg(short = 'p', long, value_name = "LIST", conflicts_with = "group", alias = "partition")]
    partitions: Option<String>,
    /// Exit after reading everything that existed when the command started.
    #[arg(short = 'e', long)]
    exit_at_end: bool,
    /// Exit after this many milliseconds without a new record.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    timeout_ms: Option<u64>,
    /// Read as a member of this consumer group.
    #[arg(short = 'g', long, value_name = "GROUP")]
    group: Option<String>,
    /// The group is a share group: its members take records from the same partitions, and accept each when it is printed.
    #[arg(long, conflicts_with_all = ["partitions", "instance", "no_commit"])]
    share: bool,
    /// Group instance id of a static member, which can restart without a rebalance.
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
    /// Do not commit offsets.
    #[arg(long)]
    no_commit: bool,
    /// Output format: `json` for complete records, or fields: %t topic, %p partition, %o offset, %k key, %v value, ... [default: '%v\n'].
    #[arg(short = 'f', long, value_name = "FORMAT", conflicts_with = "json")]
    format: Option<String>,
    /// Print key and value, separated by this delimiter.
    #[arg(short = 'K', long, value_name = "DELIMITER", conflicts_with_all = ["format", "json"])]
    key_delimiter: Option<String>,
    /// --property of Kafka's console consumer.
    #[arg(long = "property", alias = "formatter-property", value_name = "NAME=VALUE", hide = true, conflicts_with_all = ["format", "key_delimiter", "json"])]
    console: Vec<String>,
    /// Text printed for a null key, value or header value.
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Whether to read only committed transactions [default: committed].
    #[arg(long, value_name = "LEVEL", value_enum, alias = "isolation-level")]
    isolation: Option<Isolation>,
    /// Print control characters in keys and values unescaped, even to a terminal.
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    decode: DecodeArgs,
}

/// Isolation levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Isolation {
    /// Only records of committed transactions, and those outside of transactions.
    #[value(alias = "read_committed")]
    Committed,
    /// All records.
    #[value(alias = "read_uncommitted")]
    Uncommitted,
}

/// What to read.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) topics: Vec<String>,
    pub(crate) range: Range,
    pub(crate) limit: Option<u64>,
    pub(crate) only: Option<Vec<i32>>,
    pub(crate) committed: bool,
    /// Stop at the end offsets seen at the start.
    pub(crate) to_end: bool,
    /// Stop after this long without a record.
    pub(crate) idle: Option<Duration>,
    /// Longest wait of a fetch for new records.
    pub(crate) wait: Duration,
}

/// Why reading stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// Everything requested was read.
    Reached,
    /// A signal.
    Stopped,
}

impl End {
    /// What an error while polling means for the command.
    fn of(error: PollError<Failure>) -> Result<End, Failure> {
        match error {
            PollError::Client(ClientError::Interrupted) => Ok(End::Stopped),
            PollError::Client(error) => Err(error.into()),
            PollError::Each(failure) => Err(failure),
        }
    }
}

/// Runs the command.
pub(crate) fn run(args: &ConsumeArgs) -> Result<(), Failure> {
    let config = args.remote.client_config()?;
    if args.share && (args.offset.is_some() || args.from_beginning || args.isolation.is_some()) {
        let how = "`coreline group reset GROUP --share` or `coreline config set group GROUP share.isolation.level=...`";
        return Err(Failure::Usage(format!("offsets and isolation belong to the whole share group; use {how}")));
    }
    let start = match &args.offset {
        Some(offset) => Some(offset.clone()),
        None if args.from_beginning => None,
        None => config.value(Key::Start, "earliest, latest, none or by_duration:PT1H", |text| start_of(text, now_ms()))?,
    };
    let range = parse_range(start.as_deref().unwrap_or("earliest"), now_ms()).map_err(Failure::Usage)?;
    let group_range = range.to.is_none() && matches!(range.from, Point::Earliest | Point::Latest);
    if args.group.is_some() && !group_range {
        return Err(Failure::Usage(
            "with --group, --offset must be `earliest` or `end`; use `coreline group reset` to move the group".into(),
        ));
    }
    // A file is often an application's, borrowed for its login. As that member, this command would take the application's records.
    let group = args.group.as_deref().or(config.option(Key::Group).filter(|_| group_range && args.partitions.is_none()));
    let is_of_file = |key| config.text(key).is_some() && config.option(key).is_none();
    if group.is_none() && is_of_file(Key::Group) {
        note!("the file's group.id is ignored, so no offset moves; -g joins a group");
    } else if group.is_some() && args.instance.is_none() && is_of_file(Key::Instance) {
        note!("the file's group.instance.id is ignored, so no member is fenced; --instance names one");
    }
    if group.is_none() && (args.instance.is_some() || args.no_commit) {
        return Err(Failure::Usage("--instance and --no-commit need --group".into()));
    }
    if group.is_none() && args.share {
        return Err(Failure::Usage("--share needs --group".into()));
    }
    let given: Vec<String> = args.topics.iter().chain(&args.named_topics).cloned().collect();
    let patterns = Pattern::parse_all(&given, false)?;
    let mut plan = Plan {
        topics: Vec::new(),
        range,
        limit: args.num,
        only: args.partitions.as_deref().map(partition_list).transpose().map_err(Failure::Usage)?,
        committed: isolation(args, &config)? == Isolation::Committed,
        to_end: args.exit_at_end,
        idle: args.timeout_ms.map(Duration::from_millis),
        wait: config.millis(Key::FetchWait)?.unwrap_or(WAIT).min(Duration::from_secs(5)),
    };
    let (form, null) = form(args).map_err(Failure::Usage)?;
    let is_printed = |part| match &form {
        Form::Pieces(pieces) if !args.remote.out().json => {
            let wanted = if part == Part::Key { Field::Key } else { Field::Value };
            pieces.iter().any(|piece| matches!(piece, Piece::Field(field, _) if *field == wanted))
        }
        _ => true,
    };
    let rules = args.decode.rules(is_printed)?;
    let membership = group.map(|group| group::terms(group, args.instance.as_deref(), args.no_commit, &config)).transpose()?;
    let mut session = args.remote.open_with(&config)?;
    if let Some(group) = group
        && coreline_reports::standby::is_standby(&mut session.cluster)
        && (args.share || !args.no_commit || !session.cluster.committed(group).unwrap_or_default().is_empty())
    {
        let why = "This cluster is a standby, where no group commits and those of the live site get no records: leave out -g, or use the live site.";
        return Err(Failure::Failed(why.into()));
    }
    session.catch_interrupts()?;
    plan.topics = topics(&mut session, &patterns)?;
    let writer = match form {
        Form::Pieces(pieces) if !session.out.json => Some(Writer { pieces, null, harmless: session.out.terminal && !args.raw }),
        _ => None,
    };
    let decoding = rules.map(|rules| args.decode.start(rules, &session.cluster, &config)).transpose()?;
    let mut printer = Printer { writer, decoding, waiting: Waiting::default(), count: 0, written: 0, limit: plan.limit, line: Vec::new() };
    let result = match group.zip(membership.as_ref()) {
        Some((group, _)) if args.share => share::run(&mut session, group, &plan, &mut printer),
        Some((_, terms)) => group::run(&mut session, terms, &plan, &mut printer),
        None => read::run(&mut session, &plan, &mut printer),
    };
    let flushed = session.out.flush();
    printer.decoding.iter().for_each(Decoding::finish);
    let end = result?;
    flushed?;
    let bounded = plan.limit.is_some() || plan.to_end || plan.range.to.is_some() || plan.idle.is_some();
    let by_hand = session.stop.signal() == Some(signal_hook::consts::SIGINT);
    if end == End::Stopped && (bounded || !by_hand) {
        let records = count(usize::try_from(printer.count).unwrap_or(usize::MAX), "record");
        return Err(session.interrupted(format!("interrupted after {records}")));
    }
    Ok(())
}

/// The value of `--offset` for one of `auto.offset.reset`.
fn start_of(text: &str, now_ms: i64) -> Option<String> {
    Some(match &*text.to_ascii_lowercase() {
        "latest" | "largest" | "end" => "latest".to_owned(),
        // An application wants an error instead of skipped records. The default of this command skips none either.
        "earliest" | "smallest" | "beginning" | "none" | "error" => "earliest".to_owned(),
        text => {
            let ago = parse_duration(&text.strip_prefix("by_duration:")?.to_ascii_uppercase()).ok()?;
            format!("@{}", show_time(now_ms.saturating_sub(i64::try_from(ago.as_millis()).ok()?).max(0)))
        }
    })
}

fn isolation(args: &ConsumeArgs, config: &ClientConfig) -> Result<Isolation, Failure> {
    let of_config = |text: &str| Isolation::from_str(text, true).ok();
    let given = config.value(Key::Isolation, "read_committed or read_uncommitted", of_config)?;
    Ok(args.isolation.or(given).unwrap_or(Isolation::Committed))
}

/// The output format and the text for null.
fn form(args: &ConsumeArgs) -> Result<(Form, Vec<u8>), String> {
    let null = args.null.clone().unwrap_or_default().into_bytes();
    if !args.console.is_empty() {
        let (pieces, literal) = console_property::formatter(&args.console)?;
        return Ok((Form::Pieces(pieces), if args.null.is_some() { null } else { literal }));
    }
    if let Some(delimiter) = &args.key_delimiter {
        let plain = |field| Piece::Field(field, Coding::Plain);
        let between = Piece::Literal(template::unescape(delimiter)?);
        return Ok((Form::Pieces(vec![plain(Field::Key), between, plain(Field::Value), Piece::Literal(b"\n".to_vec())]), null));
    }
    Ok((template::parse_form(args.format.as_deref().unwrap_or("%v\\n"))?, null))
}

/// The topics that names and patterns match.
fn topics(session: &mut Session, given: &[Pattern]) -> Result<Vec<String>, Failure> {
    let mut names: Vec<String> = given.iter().filter(|p| !p.is_open()).map(|p| p.text().to_string()).collect();
    if names.len() < given.len() {
        let all = session.cluster.retry(|cluster| cluster.metadata(Topics::All))?;
        for pattern in given.iter().filter(|p| p.is_open()) {
            let before = names.len();
            names.extend(all.topics.iter().filter(|t| pattern.fits_own(&t.name)).map(|t| t.name.clone()));
            if names.len() == before {
                return Err(no_topic_fits(pattern));
            }
        }
    }
    names.sort();
    names.dedup();
    Ok(names)
}

/// Prints records and counts them.
pub(crate) struct Printer {
    /// `None` for JSON.
    writer: Option<Writer>,
    decoding: Option<Decoding>,
    waiting: Waiting,
    /// With those that wait.
    pub(crate) count: u64,
    written: u64,
    limit: Option<u64>,
    line: Vec<u8>,
}

impl Printer {
    /// Fetches once, and prints the records until one is not `is_wanted`. False once no more are wanted.
    fn poll(
        &mut self,
        session: &mut Session,
        fetcher: &mut Fetcher,
        mut is_wanted: impl FnMut(&Fetched<'_>) -> bool,
    ) -> Result<bool, PollError<Failure>> {
        let before = fetcher.positions().clone();
        let polled = fetcher.poll(&mut session.cluster, |record| match is_wanted(record) {
            true => Ok(if self.print(&mut session.out, record)? { Want::More } else { Want::Enough }),
            false => Ok(Want::NotThis),
        });
        let printed = self.print_waiting(&mut session.out);
        let polled = printed.and(session.out.flush()).map_err(PollError::Each).and(polled);
        // The fetcher has passed records that never left the buffers. A group must not commit those.
        if matches!(polled, Err(PollError::Each(_))) {
            fetcher.assign(before);
        }
        polled
    }

    /// Prints a record, or keeps it for [`Printer::print_waiting`]; false if it was the last one.
    fn print(&mut self, out: &mut Out, record: &Fetched<'_>) -> Result<bool, Failure> {
        self.count += 1;
        if !self.waiting.suits(record) || self.waiting.has_reached(DECODED_AT_ONCE) {
            self.print_waiting(out)?;
        }
        if !self.waiting.is_empty() || self.decoding.as_ref().is_some_and(|decoding| decoding.needs_parser(record)) {
            self.waiting.add(record);
        } else {
            self.write_all(out, std::slice::from_ref(record))?;
        }
        Ok(self.limit.is_none_or(|limit| self.count < limit))
    }

    fn print_waiting(&mut self, out: &mut Out) -> Result<(), Failure> {
        let waiting = std::mem::take(&mut self.waiting);
        self.write_all(out, &waiting.fetched())
    }

    fn write_all(&mut self, out: &mut Out, records: &[Fetched<'_>]) -> Result<(), Failure> {
        let mut readings = self.decoding.as_mut().map(|decoding| decoding.read(records)).unwrap_or_default().into_iter();
        records.iter().try_for_each(|record| self.write(out, record, readings.next()))
    }

    fn write(&mut self, out: &mut Out, record: &Fetched<'_>, readings: Option<Readings>) -> Result<(), Failure> {
        self.written += 1;
        self.line.clear();
        match (&self.writer, readings) {
            (None, None) => record_json::write(record, &mut self.line).map_err(Failure::Failed)?,
            (None, Some(readings)) => record_json::write_decoded(record, &readings, &mut self.line).map_err(Failure::Failed)?,
            (Some(writer), None) => writer.write(record, self.written, &mut self.line),
            (Some(writer), Some(readings)) => {
                let [key, value] = Part::ALL.map(|part| readings[part as usize].text().map(str::as_bytes).or(part.of(record)));
                writer.write(&Fetched { key, value, ..record.clone() }, self.written, &mut self.line);
            }
        }
        out.bytes(&self.line)
    }
}
