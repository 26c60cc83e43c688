//! The settings of a host by path. All decisions are based on it, and tests use recorded ones.
//!
//! In a pattern `*` stands for any part of one name. With `@` at the end the value is the last name of a link's target, with `?` only
//! whether the path exists; both stay part of the key. Names that start with `/@` are not files (free space, ethtool).
//!
//! Recorded form: one line per entry, `PATH = TEXT`, `PATH [ro] = TEXT` for a read-only file, `PATH [denied]` for one that may not be read,
//! `PATH [failed] = ERROR` for one whose read failed. `#` starts a comment, `\n` is a line break in a text.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::time::Instant;

use nix::errno::Errno;

use crate::sysfs::{Root, bracketed};

/// Most entries for one pattern; with more the pattern counts as unread.
const MATCHES_MAX: usize = 1 << 18;

/// One setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Trimmed content.
    pub text: String,
    /// True if the file mode is read-only.
    pub read_only: bool,
}

/// Settings of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    entries: BTreeMap<String, Entry>,
    denied: BTreeSet<String>,
    /// The error by path.
    failed: BTreeMap<String, String>,
    /// True when time ran out before everything was read.
    pub cut_short: bool,
}

/// An invalid line of a recorded tree.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("line {line} of the recorded tree: {text:?} is not `PATH = TEXT`")]
pub struct BadRecording {
    line: usize,
    text: String,
}

impl Snapshot {
    /// Reads everything that fits one of `patterns` below `root`. Patterns with `*`, whose cost grows with the host, end at `deadline`.
    /// Without a deadline it takes as long as the kernel does.
    pub(crate) fn read_until<'a>(root: &Root, patterns: impl IntoIterator<Item = &'a str>, deadline: Option<Instant>) -> Snapshot {
        let mut snapshot = Snapshot::default();
        let mut listings = BTreeMap::new();
        let (many, single): (BTreeSet<&str>, BTreeSet<&str>) = patterns.into_iter().partition(|pattern| pattern.contains('*'));
        for path in single {
            snapshot.read_one(root, path.to_owned());
        }
        for pattern in many {
            for path in snapshot.expand(root, pattern, &mut listings) {
                if snapshot.is_late(deadline) {
                    return snapshot;
                }
                snapshot.read_one(root, path);
            }
        }
        snapshot
    }

    /// True from `deadline` on; the snapshot is then cut short.
    pub(crate) fn is_late(&mut self, deadline: Option<Instant>) -> bool {
        self.cut_short |= deadline.is_some_and(|deadline| Instant::now() >= deadline);
        self.cut_short
    }

    /// The paths that match a pattern; directories are listed only once.
    fn expand(&mut self, root: &Root, whole: &str, listings: &mut BTreeMap<String, io::Result<Vec<String>>>) -> Vec<String> {
        let pattern = whole.strip_suffix(['@', '?']).unwrap_or(whole);
        let mut paths = vec![String::new()];
        for part in pattern.split('/').skip(1) {
            let mut next = Vec::new();
            for path in paths {
                if !part.contains('*') {
                    next.push(format!("{path}/{part}"));
                    continue;
                }
                match listings.entry(path.clone()).or_insert_with(|| root.try_list(&path)) {
                    Ok(names) => next.extend(names.iter().filter(|n| name_fits(part, n)).map(|n| format!("{path}/{n}"))),
                    Err(error) => self.note(whole.to_owned(), error),
                }
            }
            if next.len() > MATCHES_MAX {
                self.failed.insert(whole.to_owned(), format!("more than {MATCHES_MAX} files"));
                next.truncate(MATCHES_MAX);
            }
            paths = next;
        }
        paths.iter_mut().for_each(|path| path.push_str(&whole[pattern.len()..]));
        paths
    }

    /// Remembers why `path` was not read, unless the error says that there is no such setting.
    pub(crate) fn note(&mut self, path: String, error: &io::Error) {
        // Also files without a value: the speed of a link that is down (EINVAL), the governor of an offline CPU (EBUSY).
        const ABSENT: [Errno; 8] =
            [Errno::ENOENT, Errno::ENOTDIR, Errno::ENODEV, Errno::ENXIO, Errno::ENODATA, Errno::EINVAL, Errno::EOPNOTSUPP, Errno::EBUSY];
        if error.kind() == ErrorKind::PermissionDenied {
            self.denied.insert(path);
        } else if !error.raw_os_error().is_some_and(|code| ABSENT.contains(&Errno::from_raw(code))) {
            self.failed.insert(path, error.to_string());
        }
    }

    fn read_one(&mut self, root: &Root, path: String) {
        if let Some(link) = path.strip_suffix('@') {
            if let Some(text) = root.link(link) {
                self.entries.insert(path, Entry { text, read_only: true });
            }
        } else if let Some(real) = path.strip_suffix('?') {
            if root.exists(real) {
                self.entries.insert(path, Entry { text: "present".into(), read_only: true });
            }
        } else {
            match root.try_read(&path) {
                Ok((text, read_only)) => drop(self.entries.insert(path, Entry { text, read_only })),
                Err(error) => self.note(path, &error),
            }
        }
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, path: impl Into<String>, text: impl Into<String>) {
        self.entries.insert(path.into(), Entry { text: text.into(), read_only: false });
    }

    /// The text of an entry.
    pub fn get(&self, path: &str) -> Option<&str> {
        self.entries.get(path).map(|e| e.text.as_str())
    }

    /// The entry.
    pub fn entry(&self, path: &str) -> Option<&Entry> {
        self.entries.get(path)
    }

    /// The text as a number.
    pub fn number(&self, path: &str) -> Option<u64> {
        self.get(path)?.parse().ok()
    }

    /// The word in brackets of `a [b] c`.
    pub fn choice(&self, path: &str) -> Option<&str> {
        self.get(path).map(bracketed)
    }

    /// True if the path exists; without `?`.
    pub fn exists(&self, path: &str) -> bool {
        self.entries.contains_key(&format!("{path}?"))
    }

    /// Entries that fit a pattern, in order of their paths.
    pub fn matching<'a>(&'a self, pattern: &'a str) -> impl Iterator<Item = (&'a str, &'a Entry)> {
        let start = pattern.split('*').next().unwrap_or("");
        self.entries
            .range(start.to_owned()..)
            .take_while(move |(path, _)| path.starts_with(start))
            .filter(move |(path, _)| fits(pattern, path))
            .map(|(path, entry)| (path.as_str(), entry))
    }

    /// Paths that exist but may not be read by this user.
    pub fn denied(&self) -> impl Iterator<Item = &str> {
        self.denied.iter().map(String::as_str)
    }

    /// True when the path may not be read by this user.
    pub fn is_denied(&self, pattern: &str) -> bool {
        self.denied.iter().any(|path| fits(pattern, path))
    }

    /// A path of this pattern that exists and could not be read, with the reason.
    pub fn unread(&self, pattern: &str) -> Option<String> {
        let denied = self.denied.iter().map(|path| (path, "not readable by this user: run as root"));
        let failed = self.failed.iter().map(|(path, why)| (path, why.as_str()));
        denied.chain(failed).find(|(path, _)| fits(pattern, path)).map(|(path, why)| format!("{path}: {why}"))
    }

    /// All entries.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.entries.iter().map(|(path, entry)| (path.as_str(), entry))
    }

    /// Reads the recorded form.
    pub fn parse(text: &str) -> Result<Snapshot, BadRecording> {
        let mut snapshot = Snapshot::default();
        for (i, line) in text.lines().enumerate() {
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            let bad = || BadRecording { line: i + 1, text: line.to_owned() };
            if !line.starts_with('/') {
                return Err(bad());
            }
            if let Some(path) = line.strip_suffix(" [denied]") {
                snapshot.denied.insert(path.to_owned());
                continue;
            }
            let (path, value) = line.split_once(" =").ok_or_else(bad)?;
            if let Some(path) = path.strip_suffix(" [failed]") {
                snapshot.failed.insert(path.to_owned(), value.trim().to_owned());
                continue;
            }
            let (path, read_only) = path.strip_suffix(" [ro]").map_or((path, false), |p| (p, true));
            snapshot.entries.insert(path.to_owned(), Entry { text: value.trim().replace("\\n", "\n"), read_only });
        }
        Ok(snapshot)
    }

    /// Writes the recorded form.
    pub(crate) fn to_recording(&self) -> String {
        let mut text = String::new();
        for (path, entry) in &self.entries {
            let mark = if entry.read_only { " [ro]" } else { "" };
            text += &format!("{path}{mark} = {}\n", entry.text.replace('\n', "\\n"));
        }
        for path in &self.denied {
            text += &format!("{path} [denied]\n");
        }
        for (path, why) in &self.failed {
            text += &format!("{path} [failed] = {why}\n");
        }
        text
    }
}

/// True when `path` fits `pattern`, name by name.
pub fn fits(pattern: &str, path: &str) -> bool {
    let (mut patterns, mut names) = (pattern.split('/'), path.split('/'));
    loop {
        match (patterns.next(), names.next()) {
            (None, None) => return true,
            (Some(p), Some(n)) if name_fits(p, n) => {}
            _ => return false,
        }
    }
}

/// One name against one pattern with any number of `*`; each stands for any text, also none.
fn name_fits(pattern: &str, name: &str) -> bool {
    let Some((before, after)) = pattern.split_once('*') else { return pattern == name };
    let Some(rest) = name.strip_prefix(before) else { return false };
    if !after.contains('*') {
        return rest.len() >= after.len() && rest.ends_with(after);
    }
    rest.char_indices().map(|(i, _)| i).chain([rest.len()]).any(|i| name_fits(after, &rest[i..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stays_within_one_name() {
        assert!(fits("/sys/block/*/queue/scheduler", "/sys/block/nvme0n1/queue/scheduler"));
        assert!(!fits("/sys/*/scheduler", "/sys/block/nvme0n1/scheduler"));
        assert!(fits("/a/rx-*/b", "/a/rx-0/b") && !fits("/a/rx-*/b", "/a/tx-0/b"));
        assert!(fits("/a/*x*y", "/a/1x2y") && !fits("/a/*x*y", "/a/1x2"));
        assert!(!fits("/a/ab*ba", "/a/aba"), "the two ends do not overlap");
    }

    #[test]
    fn a_recording_reads_back_as_it_was() {
        let mut snapshot = Snapshot::parse("# a host\n/a = 1\n/b [ro] = x\\ny\n/c [denied]\n/d =\n/g [failed] = no\n").expect("parses");
        assert_eq!(snapshot.number("/a"), Some(1));
        assert_eq!(snapshot.entry("/b"), Some(&Entry { text: "x\ny".into(), read_only: true }));
        assert_eq!(snapshot.get("/d"), Some(""));
        assert!(snapshot.is_denied("/c"));
        assert_eq!((snapshot.get("/g"), snapshot.unread("/g").as_deref()), (None, Some("/g: no")));
        snapshot.insert("/e/f", "[on] off");
        assert_eq!(Snapshot::parse(&snapshot.to_recording()), Ok(snapshot.clone()));
        assert_eq!(snapshot.choice("/e/f"), Some("on"));
        assert_eq!(Snapshot::parse("/a = 1\nnonsense\n").map_err(|e| e.line), Err(2));
    }

    #[test]
    fn a_tree_is_read_by_patterns_and_time_can_run_out() {
        let dir = tempfile::tempdir().expect("temporary directory");
        for name in ["cpu0", "cpu1", "cpufreq"] {
            std::fs::create_dir_all(dir.path().join("sys").join(name)).expect("create");
        }
        std::fs::write(dir.path().join("sys/cpu0/on"), "1\n").expect("write");
        std::fs::write(dir.path().join("sys/cpu1/on"), "0\n").expect("write");
        std::os::unix::fs::symlink("../../drivers/virtio_net", dir.path().join("sys/driver")).expect("link");
        let root = Root::at(dir.path());
        let patterns = ["/sys/cpu*/on", "/sys/driver@", "/sys/cpufreq?", "/sys/absent?"];
        let snapshot = Snapshot::read_until(&root, patterns, None);
        let seen: Vec<_> = snapshot.iter().map(|(p, e)| (p, e.text.as_str())).collect();
        assert_eq!(seen, [("/sys/cpu0/on", "1"), ("/sys/cpu1/on", "0"), ("/sys/cpufreq?", "present"), ("/sys/driver@", "virtio_net")]);
        assert_eq!(snapshot.matching("/sys/cpu*/on").count(), 2);
        let late = Snapshot::read_until(&root, patterns, Some(Instant::now()));
        assert!(late.cut_short && late.get("/sys/cpu0/on").is_none() && late.exists("/sys/cpufreq"), "{late:?}");
    }
}
