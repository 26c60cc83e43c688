//! `coreline log lost`: prints the records in `lost/tails/` as `coreline consume -f json` would, which is what `coreline produce` takes.
//! Each has the id of its topic too, because the name may have passed to another one.
//!
//! The files never change, so it needs no lock. It reads those of a partition twice: first for the ends of their transactions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use coreline_client::records::fetched;
use coreline_metadata::deleted::former_name;
use coreline_metadata::image::is_coordinator_topic;
use coreline_reports::failure::Failure;
use coreline_reports::receipt::{self, CopyId, Receipt, Writer};
use coreline_reports::record_json;
use coreline_storage::data_dir::DataDir;
use coreline_storage::data_dir::tails::{FIRST_WORDS, Tail};
use coreline_text::visible::harmless;
use coreline_wire::message::standby::TailKind;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;
use coreline_wire::record::{BatchHeader, Origin, RawBatch, ValidBatch, validate};

use crate::{BATCH_BYTES_MAX, Found, NodeFiles};

/// Longer than the first line with any topic's name.
const FIRST_LINE_BYTES_MAX: u64 = 512;

/// The arguments.
#[derive(Args, Debug)]
pub struct Lost {
    /// Data directories, or single files from their lost/tails/.
    #[arg(value_name = "DATA_DIR", required = true)]
    paths: Vec<PathBuf>,
    /// Only this topic, by its name or id. Internal topics are printed only if they are named.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Also print the records of transactions whose end is not in the files, and those that the promotion of a standby has cut.
    #[arg(long)]
    uncommitted: bool,
    /// Also print the records that the live site of a standby may have had before it deleted their offsets.
    #[arg(long)]
    doubtful: bool,
}

/// For each producer, whether its transactions were committed, in the order of their markers.
type Outcomes = BTreeMap<i64, VecDeque<bool>>;

/// The batches that a pass has read, by offset, leader epoch and checksum. Several files can have a batch, as after a resumed rejoin.
type Seen = BTreeSet<(i64, i32, u32)>;

/// What the lost receipts say.
type Origins = BTreeMap<CopyId, u64>;

/// What is said at the end.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    printed: u64,
    aborted: u64,
    undecided: u64,
    of_promotion: u64,
    doubtful: u64,
    damage: Vec<String>,
}

pub(crate) fn run(args: &Lost, node: &dyn NodeFiles) -> Result<(), Failure> {
    let mut out = BufWriter::new(std::io::stdout().lock());
    let tally = print(args, |dir, found| node.read_metadata(dir, found), &mut out)?;
    out.flush()?;
    eprintln!("{} {} printed.", tally.printed, if tally.printed == 1 { "record was" } else { "records were" });
    if tally.aborted > 0 {
        eprintln!("{} records of aborted transactions were left out.", tally.aborted);
    }
    if tally.undecided > 0 {
        eprintln!("{} records of transactions without an end were left out; --uncommitted prints them.", tally.undecided);
    }
    if tally.of_promotion > 0 {
        let records = tally.of_promotion;
        eprintln!(
            "{records} records that a promotion has cut were left out, because a rejoin of the old site finds them; --uncommitted prints them."
        );
    }
    if tally.doubtful > 0 {
        eprintln!("{} records that the live site may have had and deleted were left out; --doubtful prints them.", tally.doubtful);
    }
    tally.damage.iter().for_each(|damage| eprintln!("{}", harmless(damage)));
    if tally.damage.is_empty() { Ok(()) } else { Err(Failure::Reported) }
}

fn print(args: &Lost, read_metadata: impl FnOnce(&DataDir, &mut Found), out: &mut impl Write) -> Result<Tally, Failure> {
    let mut files = BTreeMap::new();
    args.paths.iter().try_for_each(|path| find(path, &mut files))?;
    let mut found = Found::default();
    if let Some(dir) = args.paths.iter().map(DataDir::new).find(|dir| dir.quorum().is_dir() && !files.is_empty()) {
        read_metadata(&dir, &mut found);
    }
    // Health names the topics as they are named now.
    let renamed = |file: TailFile| match found.image.topic(file.tail.partition.topic) {
        Some(topic) => TailFile { topic: former_name(found.image.public_name(topic)).to_owned(), ..file },
        None => file,
    };
    let (mut tally, origins) = (Tally::default(), origins(&files));
    for of_partition in Vec::from_iter(files).chunk_by(|(one, _), (next, _)| (one.partition, one.kind) == (next.partition, next.kind)) {
        let (mut outcomes, mut seen) = (Outcomes::new(), Seen::new());
        let overlaps = |tail: &Tail| of_partition.iter().any(|(other, _)| other != tail && other.from < tail.end && tail.from < other.end);
        for (tail, path) in of_partition {
            // The second pass reports the damage.
            let Ok(file) = TailFile::open(*tail, path) else { continue };
            for batch in file.unseen(overlaps(tail).then_some(&mut seen)).flatten() {
                if let Some(marker) = EndTransactionMarker::of_batch(batch.header(), batch.bytes()) {
                    outcomes.entry(batch.header().producer_id).or_default().push_back(marker.committed);
                }
            }
        }
        seen.clear();
        for (tail, path) in of_partition {
            let seen = overlaps(tail).then_some(&mut seen);
            let damage = match TailFile::open(*tail, path).map(renamed) {
                Ok(file) if args.wants(&file) => print_file(args, file, seen, (&mut outcomes, &origins), &mut tally, out)?,
                Ok(_) => None,
                Err(why) => Some(why),
            };
            tally.damage.extend(damage.map(|why| format!("cannot read all of {}: {why}", path.display())));
        }
    }
    Ok(tally)
}

/// A copy whose receipt is damaged counts as a record of its own.
fn origins(files: &BTreeMap<Tail, PathBuf>) -> Origins {
    let (mut origins, mut scratch) = (Origins::new(), Vec::new());
    let files = files.iter().filter_map(|(tail, path)| TailFile::open(*tail, path).ok());
    for batch in files.filter(|file| file.topic == receipt::TOPIC).flatten().flatten() {
        let records = validate::records(batch.header(), batch.bytes(), BATCH_BYTES_MAX, &mut scratch).into_iter().flatten();
        let receipts = records.map_while(Result::ok).flat_map(|record| Receipt::all(record.value.unwrap_or_default()));
        origins.extend(receipts.map(|receipt| (receipt.copy, receipt.origin)));
    }
    origins
}

impl Lost {
    fn wants(&self, file: &TailFile) -> bool {
        let (topic, id) = (&file.topic, file.tail.partition.topic);
        let is_internal = is_coordinator_topic(topic) || topic == receipt::TOPIC;
        self.topic.as_ref().map_or(!is_internal, |named| named == topic || *named == id.to_string())
    }
}

/// Adds the files at a path. Those of several replicas that have the same name have the same records.
fn find(path: &Path, files: &mut BTreeMap<Tail, PathBuf>) -> Result<(), Failure> {
    let named = |path: PathBuf| Some((Tail::parse(path.file_name()?.to_str()?)?, path));
    let unreadable = |path: &Path, error: std::io::Error| Failure::Usage(format!("cannot read {}: {error}", path.display()));
    if !fs::metadata(path).map_err(|error| unreadable(path, error))?.is_dir() {
        let wrong = || Failure::Usage(format!("{} does not have the name of a file from lost/tails/", path.display()));
        files.extend([named(path.to_owned()).ok_or_else(wrong)?]);
        return Ok(());
    }
    // The files may have been moved to a folder of their own.
    for folder in [Tail::folder(&DataDir::new(path)), path.to_owned()] {
        match fs::read_dir(&folder) {
            Ok(entries) => files.extend(entries.flatten().filter_map(|entry| named(entry.path()))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(unreadable(&folder, error)),
        }
    }
    Ok(())
}

/// Goes on after a damaged batch, and returns the first damage.
fn print_file(
    args: &Lost,
    file: TailFile,
    seen: Option<&mut Seen>,
    (outcomes, origins): (&mut Outcomes, &Origins),
    tally: &mut Tally,
    out: &mut impl Write,
) -> Result<Option<String>, Failure> {
    let (tail, topic) = (file.tail, file.topic.clone());
    let (mut scratch, mut line, mut damage) = (Vec::new(), Vec::new(), None);
    for batch in file.unseen(seen) {
        let Ok(batch) = batch.map_err(|why| _ = damage.get_or_insert(why)) else { continue };
        let header = batch.header();
        let ends = outcomes.entry(header.producer_id).or_default();
        if EndTransactionMarker::of_batch(header, batch.bytes()).is_some() {
            ends.pop_front();
        }
        let is_committed = if header.attributes.is_transactional() { ends.front().copied() } else { Some(true) };
        if header.attributes.is_control() {
            continue;
        }
        let left_out = match tail.kind {
            _ if is_committed == Some(false) => Some(&mut tally.aborted),
            TailKind::Promotion if !args.uncommitted => Some(&mut tally.of_promotion),
            TailKind::Doubtful if !args.doubtful => Some(&mut tally.doubtful),
            _ if is_committed.is_none() && !args.uncommitted => Some(&mut tally.undecided),
            _ => None,
        };
        if let Some(left_out) = left_out {
            *left_out += u64::from(header.record_count.unsigned_abs());
            continue;
        }
        let records = validate::records(header, batch.bytes(), BATCH_BYTES_MAX, &mut scratch);
        let Ok(records) = records.map_err(|why| _ = damage.get_or_insert(why.to_string())) else { continue };
        for record in records {
            let Ok(record) = record.map_err(|why| _ = damage.get_or_insert(why.to_string())) else { break };
            let offset = header.base_offset.saturating_add(record.offset_delta.into());
            if offset >= tail.from.get() {
                line.clear();
                record_json::write(&fetched(header, &record, &topic, tail.partition.partition, offset), &mut line)
                    .map_err(Failure::Failed)?;
                out.write_all(&line[..line.len() - "}\n".len()])?;
                let (producer_id, topic, index) = (header.producer_id, tail.partition.topic, tail.partition.partition);
                let sequence = receipt::is_handed_back(header).then(|| header.base_sequence.wrapping_add(record.offset_delta));
                let copy = sequence.map(|sequence| CopyId { producer_id, topic: receipt::tag(topic), index, sequence });
                let writer = Writer { producer_id, sequence, origin: copy.and_then(|copy| origins.get(&copy).copied()) };
                writeln!(out, r#","writer":"{writer}","topic_id":"{topic}"}}"#)?;
                tally.printed += 1;
            }
        }
    }
    Ok(damage)
}

/// The batches of a file that were cut. They end early at bytes that do not say where the next one begins.
struct TailFile {
    tail: Tail,
    topic: String,
    reader: Option<BufReader<File>>,
}

impl TailFile {
    fn open(tail: Tail, path: &Path) -> Result<TailFile, String> {
        let (mut reader, mut line) = (BufReader::new(File::open(path).map_err(|error| error.to_string())?), String::new());
        reader.by_ref().take(FIRST_LINE_BYTES_MAX).read_line(&mut line).map_err(|error| error.to_string())?;
        let topic = line.strip_prefix(FIRST_WORDS).and_then(|rest| rest.strip_suffix('\n')).ok_or("its first line names no topic")?;
        Ok(TailFile { tail, topic: topic.to_owned(), reader: Some(reader) })
    }

    /// Without `seen`, all batches are new.
    fn unseen(self, mut seen: Option<&mut Seen>) -> impl Iterator<Item = Result<ValidBatch, String>> {
        self.filter(move |batch| match (batch.as_ref().map(ValidBatch::header), &mut seen) {
            (Ok(header), Some(seen)) => seen.insert((header.base_offset, header.partition_leader_epoch, header.crc)),
            _ => true,
        })
    }

    fn read_batch(&mut self) -> Option<Result<ValidBatch, String>> {
        let (mut reader, mut bytes) = (self.reader.take()?, Vec::new());
        let mut read =
            |bytes: &mut Vec<u8>, more: usize| reader.by_ref().take(more as u64).read_to_end(bytes).map_err(|error| error.to_string());
        let whole = match read(&mut bytes, HEADER_BYTES) {
            Ok(0) => return None,
            Ok(_) => BatchHeader::parse(&bytes).map_err(|error| error.to_string()),
            Err(why) => Err(why),
        };
        let whole = whole.and_then(|header| read(&mut bytes, header.size_bytes().min(BATCH_BYTES_MAX) - HEADER_BYTES));
        self.reader = whole.is_ok().then_some(reader);
        Some(whole.and_then(|_| RawBatch::new(bytes.into()).validate(Origin::Log).map_err(|error| error.to_string())))
    }
}

impl Iterator for TailFile {
    type Item = Result<ValidBatch, String>;

    fn next(&mut self) -> Option<Self::Item> {
        let from = self.tail.from.get();
        std::iter::from_fn(|| self.read_batch()).find(|batch| !batch.as_ref().is_ok_and(|batch| batch.header().next_offset() <= from))
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::TopicPartition;
    use coreline_wire::record::BatchBuilder;
    use coreline_wire::record::batch::patch_base_offset;

    use super::*;

    /// A value, of a transaction unless its producer is -1; or the marker `commit` or `abort`.
    fn batch(offset: i64, (producer, value): (i64, &str)) -> Vec<u8> {
        let mut bytes = if let "commit" | "abort" = value {
            EndTransactionMarker { committed: value == "commit", coordinator_epoch: 0 }.batch(producer, 0, 0).to_vec()
        } else {
            let mut builder = if producer < 0 { BatchBuilder::new() } else { BatchBuilder::new().producer(producer, 0, 0).transactional() };
            builder.push(0, None, Some(value.as_bytes()), &[]);
            builder.build().unwrap().to_vec()
        };
        patch_base_offset(&mut bytes, offset);
        bytes
    }

    /// Its batches begin at `first`, and the cut at `from`.
    fn write(folder: &Path, topic: &str, (first, from): (i64, i64), batches: &[(i64, &str)]) -> PathBuf {
        let end = first + batches.len() as i64;
        let tail =
            Tail { partition: TopicPartition::default(), last_epoch: 0.into(), from: from.into(), end: end.into(), kind: TailKind::Lost };
        let batches = (first..).zip(batches).flat_map(|(offset, one)| batch(offset, *one));
        let path = folder.join(tail.to_string());
        fs::write(&path, Vec::from_iter(format!("{FIRST_WORDS}{topic}\n").bytes().chain(batches))).unwrap();
        path
    }

    fn printed(folder: &Path, topic: Option<&str>, uncommitted: bool) -> (String, Tally) {
        let mut out = Vec::new();
        let tally = print(
            &Lost { paths: vec![folder.to_owned()], topic: topic.map(str::to_owned), uncommitted, doubtful: false },
            |_, _| {},
            &mut out,
        )
        .unwrap();
        let rows = serde_json::Deserializer::from_slice(&out).into_iter::<serde_json::Value>();
        (rows.map(|row| row.unwrap()["value"].as_str().unwrap().to_owned()).collect(), tally)
    }

    #[test]
    fn only_what_was_cut_and_committed_is_printed() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), "t", (0, 1), &[(-1, "x"), (-1, "a"), (7, "x"), (8, "b"), (7, "abort"), (7, "c")]);
        // A follower cuts one epoch at a time, so a transaction may end in another file.
        write(folder.path(), "t", (4, 6), &[(7, "abort"), (7, "c"), (7, "commit"), (8, "commit"), (8, "u"), (-1, "d")]);
        assert_eq!(
            printed(folder.path(), None, false),
            ("abcd".into(), Tally { printed: 4, aborted: 1, undecided: 1, ..Tally::default() })
        );
        assert_eq!(printed(folder.path(), None, true).0, "abcud");
        assert_eq!(printed(folder.path(), Some("other"), false).0, "");
    }

    #[test]
    fn a_batch_that_two_files_have_is_printed_once() {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), "t", (0, 0), &[(-1, "a"), (7, "x"), (7, "abort"), (-1, "b")]);
        write(folder.path(), "t", (2, 2), &[(7, "abort"), (-1, "b"), (7, "c"), (7, "commit")]);
        write(folder.path(), "t", (3, 3), &[(-1, "d")]);
        assert_eq!(printed(folder.path(), None, false).0, "abcd");
    }

    #[test]
    fn damage_is_reported_and_the_other_batches_are_printed() {
        let folder = tempfile::tempdir().unwrap();
        let path = write(folder.path(), "__consumer_offsets", (0, 0), &[(-1, "a"), (-1, "#"), (-1, "b"), (-1, "c")]);
        let mut bytes = fs::read(&path).unwrap();
        *bytes.iter_mut().rfind(|byte| **byte == b'#').unwrap() = b'?';
        fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        assert_eq!(printed(folder.path(), None, false), (String::new(), Tally::default()));
        let (values, tally) = printed(folder.path(), Some("__consumer_offsets"), false);
        assert!(values == "ab" && tally.damage.len() == 1, "{values} {tally:?}");
    }
}
