//! The journal of one transaction: old values, written values, values read back, and the result.
//!
//! A text file with lines of `CRC32 JSON`, each flushed before the next step, named by an increasing number. The first record has all old
//! values, so a transaction can be undone after a crash at any later point. An incomplete last line is ignored; any other damage is an
//! error that names file and line. The journal has the boot id, because a reboot resets all settings.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use crate::value::Format;

/// Version of the record format.
const VERSION: u32 = 1;
/// Largest journal that is read, bytes; a plan for a host with thousands of queues takes a few hundred KiB.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// How often the lock is tried, 10 ms apart: `is_busy` of another process holds it for microseconds.
const LOCK_TRIES: usize = 10;
/// Closed journals that are kept.
const HISTORY: usize = 50;

/// One setting of the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The knob that asked for it.
    pub knob: String,
    /// Its path.
    pub path: String,
    /// The old value.
    pub old: String,
    /// The written value; `None` for a neighbour that the kernel changes itself.
    pub new: Option<String>,
    /// The kernel's format of the value.
    pub format: Format,
    /// It was raised, and rollback lowers it again.
    pub raise_only: bool,
    /// Lower ranks are written first, by `apply` and by `rollback`.
    pub rank: u8,
    /// Index of the entry whose write changes this one.
    pub leader: Option<usize>,
    /// A value that the kernel shows but does not accept.
    pub not_writable: Option<String>,
}

/// Who wrote it, when, and during which boot of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The profile's name.
    pub profile: String,
    /// `/proc/sys/kernel/random/boot_id`.
    pub boot_id: String,
    /// The user who called sudo, or the user id.
    pub who: String,
    /// Milliseconds since 1970.
    pub at_unix_ms: u64,
    /// Version of this program.
    pub program: String,
}

/// A line of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
pub enum Record {
    /// Before the first write: all settings that will be written.
    Begin {
        /// Of the format.
        version: u32,
        /// Who and when.
        stamp: Stamp,
        /// What.
        entries: Vec<Entry>,
    },
    /// An entry was written and read back.
    Done {
        /// Index.
        entry: usize,
        /// The value read back.
        read_back: String,
    },
    /// All is written.
    Commit,
    /// Before the first write of an undo: the target of each entry; `None` is not written.
    Restoring {
        /// By index.
        targets: Vec<Option<String>>,
    },
    /// The undo is complete.
    Closed {
        /// The results for people, by index.
        outcomes: Vec<String>,
    },
}

/// The state of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// Ended before anything was written.
    Empty,
    /// Ended in the middle of `apply`.
    Unfinished,
    /// Active.
    InForce,
    /// Ended in the middle of an undo.
    Restoring,
    /// Ended.
    Closed,
}

/// The content of a journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Journal {
    /// Who and when.
    pub stamp: Stamp,
    /// What.
    pub entries: Vec<Entry>,
    /// By index: the value read back after writing.
    pub read_back: Vec<Option<String>>,
    /// `apply` is complete.
    pub committed: bool,
    /// An undo began, with these targets.
    pub restoring: Option<Vec<Option<String>>>,
    /// The results of the undo.
    pub outcomes: Option<Vec<String>>,
    /// The last line is incomplete.
    pub torn: bool,
}

/// Damage of a journal.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("line {line}: {why}")]
pub struct Damage {
    /// From 1.
    pub line: usize,
    /// In words.
    pub why: String,
}

impl Journal {
    /// Reads the text of a journal.
    pub fn parse(bytes: &[u8]) -> Result<Journal, Damage> {
        let mut journal = Journal::default();
        let mut begun = false;
        let whole = bytes.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
        journal.torn = whole < bytes.len();
        for (i, line) in bytes[..whole].split(|b| *b == b'\n').enumerate().filter(|(_, l)| !l.is_empty()) {
            let damage = |why: &str| Damage { line: i + 1, why: why.to_owned() };
            let record = parse_line(line).map_err(|why| damage(&why))?;
            if !begun && !matches!(record, Record::Begin { .. }) {
                return Err(damage("the first record is not `begin`"));
            }
            journal.take(record, &mut begun).map_err(|why| damage(&why))?;
        }
        Ok(journal)
    }

    fn take(&mut self, record: Record, begun: &mut bool) -> Result<(), String> {
        match record {
            Record::Begin { version, .. } if version != VERSION => {
                return Err(format!("unknown format version {version}"));
            }
            Record::Begin { .. } if *begun => return Err("a second `begin` record".to_owned()),
            Record::Begin { stamp, entries, .. } => {
                if entries.iter().any(|e| e.leader.is_some_and(|l| l >= entries.len())) {
                    return Err("an entry refers to a missing one".to_owned());
                }
                *begun = true;
                self.read_back = vec![None; entries.len()];
                (self.stamp, self.entries) = (stamp, entries);
            }
            Record::Done { entry, read_back } => match self.read_back.get_mut(entry) {
                Some(slot) => *slot = Some(read_back),
                None => return Err(format!("there is no entry {entry}")),
            },
            Record::Commit => self.committed = true,
            Record::Restoring { targets } if targets.len() == self.entries.len() => self.restoring = Some(targets),
            Record::Closed { outcomes } if outcomes.len() == self.entries.len() => self.outcomes = Some(outcomes),
            Record::Restoring { .. } | Record::Closed { .. } => return Err("wrong number of entries".to_owned()),
        }
        Ok(())
    }

    /// The state of the transaction.
    pub fn state(&self) -> State {
        if self.entries.is_empty() {
            State::Empty
        } else if self.outcomes.is_some() {
            State::Closed
        } else if self.restoring.is_some() {
            State::Restoring
        } else if self.committed {
            State::InForce
        } else {
            State::Unfinished
        }
    }
}

/// The line of a record, with its end.
pub fn to_line(record: &Record) -> io::Result<Vec<u8>> {
    let json = serde_json::to_string(record).map_err(io::Error::other)?;
    Ok(format!("{:08x} {json}\n", crc32fast::hash(json.as_bytes())).into_bytes())
}

fn parse_line(line: &[u8]) -> Result<Record, String> {
    let text = std::str::from_utf8(line).map_err(|_| "not text".to_owned())?;
    let (crc, json) = text.split_once(' ').ok_or("no checksum")?;
    if u32::from_str_radix(crc, 16).ok() != Some(crc32fast::hash(json.as_bytes())) {
        return Err("wrong checksum".to_owned());
    }
    serde_json::from_str(json).map_err(|e| format!("not a record: {e}"))
}

/// The beginning of a transaction.
pub fn begin(stamp: Stamp, entries: Vec<Entry>) -> Record {
    Record::Begin { version: VERSION, stamp, entries }
}

/// Stores records; each is durable when `append` returns.
pub trait Log {
    /// Adds a record.
    fn append(&mut self, record: &Record) -> io::Result<()>;
}

/// A journal that is being written.
#[derive(Debug)]
pub struct FileLog {
    file: File,
}

impl Log for FileLog {
    fn append(&mut self, record: &Record) -> io::Result<()> {
        self.file.write_all(&to_line(record)?)?;
        self.file.sync_data()
    }
}

/// Why the journals cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An I/O error.
    #[error("{path}: {source}")]
    Io {
        /// Which file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// A journal is damaged.
    #[error(
        "journal {path} is damaged: {damage}. Nothing was changed. Restore the old values from its first line by hand, then move the file away"
    )]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// Its path.
        damage: Damage,
    },
    /// Another process holds the lock.
    #[error("another coreline-tune is running (lock {path}): try again later")]
    Busy {
        /// The lock.
        path: PathBuf,
    },
}

/// The folder of journals.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
}

/// Held while settings are changed.
#[derive(Debug)]
pub struct Locked<'a> {
    store: &'a Store,
    _lock: Flock<File>,
}

impl Store {
    /// The journals in `dir`; nothing is created yet.
    pub fn at(dir: impl Into<PathBuf>) -> Store {
        Store { dir: dir.into() }
    }

    /// Reads all journals, oldest first. Takes no lock and writes nothing.
    pub fn load(&self) -> Result<Vec<(u64, Journal)>, StoreError> {
        let entries = match std::fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(StoreError::Io { path: self.dir.clone(), source }),
        };
        let names = entries.filter_map(|e| e.ok()?.file_name().into_string().ok());
        let mut numbers: Vec<u64> = names.filter_map(|n| n.strip_suffix(".journal")?.parse().ok()).collect();
        numbers.sort_unstable();
        numbers.into_iter().map(|number| Ok((number, self.read(number)?))).collect()
    }

    /// One of them.
    pub(crate) fn find(&self, number: u64) -> Result<Option<Journal>, StoreError> {
        Ok(self.load()?.into_iter().find(|(own, _)| *own == number).map(|(_, journal)| journal))
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{number:06}.journal"))
    }

    fn read(&self, number: u64) -> Result<Journal, StoreError> {
        let path = self.path(number);
        let read = || -> io::Result<Vec<u8>> {
            let mut bytes = Vec::new();
            File::open(&path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let bytes = read().map_err(|source| StoreError::Io { path: path.clone(), source })?;
        Journal::parse(&bytes).map_err(|damage| StoreError::Damaged { path, damage })
    }

    /// True while another process holds the lock, if this user may read it. Writes nothing.
    pub fn is_busy(&self) -> bool {
        let Ok(file) = File::open(self.dir.join("lock")) else { return false };
        matches!(Flock::lock(file, FlockArg::LockSharedNonblock), Err((_, nix::errno::Errno::EWOULDBLOCK)))
    }

    /// Creates the folder and takes its lock.
    pub fn lock(&self) -> Result<Locked<'_>, StoreError> {
        let failed = |path: &Path, source| StoreError::Io { path: path.to_owned(), source };
        std::fs::create_dir_all(&self.dir).map_err(|e| failed(&self.dir, e))?;
        let path = self.dir.join("lock");
        let mut file = OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(|e| failed(&path, e))?;
        for _ in 0..LOCK_TRIES {
            match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                Ok(lock) => return Ok(Locked { store: self, _lock: lock }),
                Err((back, nix::errno::Errno::EWOULDBLOCK)) => file = back,
                Err((_, errno)) => return Err(failed(&path, errno.into())),
            }
            #[allow(
                clippy::disallowed_methods,
                reason = "`is_busy` releases the lock within microseconds; a running command is not waited for"
            )]
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        Err(StoreError::Busy { path })
    }
}

impl Locked<'_> {
    /// A new journal after all others.
    pub fn create(&self) -> Result<(u64, FileLog), StoreError> {
        let number = self.store.load()?.last().map_or(1, |(n, _)| n + 1);
        let path = self.store.path(number);
        let create = || -> io::Result<File> {
            let file = OpenOptions::new().create_new(true).append(true).open(&path)?;
            File::open(&self.store.dir)?.sync_all()?;
            Ok(file)
        };
        let file = create().map_err(|source| StoreError::Io { path: path.clone(), source })?;
        Ok((number, FileLog { file }))
    }

    /// Opens a journal for more records; an incomplete last line is removed first.
    pub fn reopen(&self, number: u64) -> Result<FileLog, StoreError> {
        let path = self.store.path(number);
        let open = || -> io::Result<File> {
            let bytes = std::fs::read(&path)?;
            let whole = bytes.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
            let file = OpenOptions::new().append(true).open(&path)?;
            file.set_len(whole as u64)?;
            file.sync_data()?;
            Ok(file)
        };
        Ok(FileLog { file: open().map_err(|source| StoreError::Io { path, source })? })
    }

    /// Removes empty journals and old closed ones.
    pub fn tidy(&self) -> Result<(), StoreError> {
        let over: Vec<(u64, State)> = self.store.load()?.into_iter().map(|(n, j)| (n, j.state())).collect();
        let closed: Vec<u64> = over.iter().filter(|(_, s)| *s == State::Closed).map(|(n, _)| *n).collect();
        let old = &closed[..closed.len().saturating_sub(HISTORY)];
        let empty = over.iter().filter(|(_, s)| *s == State::Empty).map(|(n, _)| n);
        for number in empty.chain(old) {
            let path = self.store.path(*number);
            std::fs::remove_file(&path).map_err(|source| StoreError::Io { path, source })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(path: &str) -> Entry {
        Entry {
            knob: "k".into(),
            path: path.into(),
            old: "1".into(),
            new: Some("2".into()),
            format: Format::Plain,
            raise_only: false,
            rank: 1,
            leader: None,
            not_writable: None,
        }
    }

    fn text() -> Vec<u8> {
        let records = [
            begin(Stamp::default(), vec![entry("/a"), entry("/b")]),
            Record::Done { entry: 0, read_back: "2".into() },
            Record::Done { entry: 1, read_back: "2".into() },
            Record::Commit,
        ];
        records.iter().flat_map(|r| to_line(r).expect("serializes")).collect()
    }

    #[test]
    fn a_journal_that_is_cut_anywhere_is_read_up_to_its_last_whole_line() {
        let text = text();
        let states: Vec<State> = (0..=text.len()).map(|n| Journal::parse(&text[..n]).expect("a cut is no damage").state()).collect();
        assert!(states.is_sorted_by_key(|s| [State::Empty, State::Unfinished, State::InForce].iter().position(|o| o == s)));
        assert_eq!(states.last(), Some(&State::InForce));
    }

    #[test]
    fn any_flipped_byte_is_found_and_its_line_named() {
        let text = text();
        for at in 0..text.len() - 1 {
            let mut bad = text.clone();
            bad[at] ^= 0x11;
            let line = text[..at].iter().filter(|b| **b == b'\n').count() + 1;
            match Journal::parse(&bad) {
                Err(damage) => assert!(damage.line.abs_diff(line) <= 1, "byte {at}: {damage}, expected line {line}"),
                // The case of a hexadecimal digit does not matter.
                Ok(journal) => assert!(bad[at].eq_ignore_ascii_case(&text[at]), "byte {at}: {journal:?}"),
            }
        }
    }

    #[test]
    fn records_that_do_not_fit_are_damage() {
        let lines = |records: &[Record]| -> Vec<u8> { records.iter().flat_map(|r| to_line(r).expect("serializes")).collect() };
        let start = begin(Stamp::default(), vec![entry("/a")]);
        for (bad, line) in [
            (vec![Record::Commit], 1),
            (vec![start.clone(), start.clone()], 2),
            (vec![start.clone(), Record::Done { entry: 7, read_back: String::new() }], 2),
            (vec![start.clone(), Record::Restoring { targets: vec![] }], 2),
            (vec![begin(Stamp::default(), vec![Entry { leader: Some(3), ..entry("/a") }])], 1),
        ] {
            assert_eq!(Journal::parse(&lines(&bad)).map_err(|d| d.line), Err(line), "{bad:?}");
        }
    }

    #[test]
    fn the_folder_is_locked_and_numbers_grow() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let store = Store::at(dir.path().join("state"));
        assert_eq!(store.load().expect("no folder is no error"), []);
        assert!(!store.is_busy());
        let locked = store.lock().expect("free");
        assert!(store.is_busy());
        assert!(matches!(store.lock(), Err(StoreError::Busy { .. })));
        let (first, mut log) = locked.create().expect("creates");
        log.append(&begin(Stamp::default(), vec![entry("/a")])).expect("appends");
        let (second, _) = locked.create().expect("creates");
        assert_eq!((first, second), (1, 2));
        locked.tidy().expect("tidies");
        let left: Vec<_> = store.load().expect("loads").into_iter().map(|(n, j)| (n, j.state())).collect();
        assert_eq!(left, [(1, State::Unfinished)]);
        std::fs::write(dir.path().join("state/000001.journal"), "0 {}\n").expect("write");
        let error = store.load().expect_err("damaged").to_string();
        assert!(error.contains("000001.journal") && error.contains("line 1"), "{error}");
    }
}
