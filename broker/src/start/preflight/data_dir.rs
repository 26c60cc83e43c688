//! Checks the data directory before anything is written to it: it must be a Coreline data directory or empty, and writable.
//!
//! A directory with other files is rejected, because it was most likely named by mistake.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coreline_dataplane::error::Fatal;
use coreline_dataplane::security::oauth::KEPT_KEYS_DIR;
use coreline_storage::data_dir;
use coreline_storage::io::page_cache;
use coreline_text::nearest::nearest;
use nix::unistd::{AccessFlags, User, access, geteuid};

use super::kept_paths;

/// Files that Coreline creates before it writes the directory's identity (`storage/FORMAT.md`), and the ballast file of `coreline-tune`.
const OURS: [&str; 15] = [
    "lock",
    coreline_client::local::SOCKET_NAME,
    "journal",
    "topics",
    "quorum",
    "checkpoint",
    ".flush",
    "meta.new",
    "disks.a",
    "disks.b",
    "disks.new",
    "moving",
    "ballast",
    coreline_dataplane::metrics::slow_log::FOLDER,
    TRIAL,
];
/// Files that file systems and tools create in otherwise empty directories.
const HARMLESS: [&str; 7] = ["lost+found", ".snapshot", ".snapshots", ".zfs", ".gitkeep", ".gitignore", ".keep"];
/// A test file, created and removed at each start.
const TRIAL: &str = ".writable";
/// Most file names listed in an error.
const NAMES_SHOWN: usize = 3;
/// Most directory entries that are searched for a suggestion.
const ENTRIES_SEEN: usize = 1000;

/// Creates the directory if necessary, and checks its content and that it is writable. Returns whether the kernel reports page cache
/// residency for its files.
pub(crate) fn prepare(path: &Path, named: &[String]) -> Result<bool, Fatal> {
    check_use(path)?;
    check_content(path, named, true)?;
    prepare_checked(path)
}

/// The same for one whose content is checked otherwise.
pub(crate) fn prepare_checked(path: &Path) -> Result<bool, Fatal> {
    let trial = path.join(TRIAL);
    let tried = data_dir::create(path)
        .and_then(|()| fs::write(&trial, b"x"))
        .and_then(|()| fs::File::open(&trial))
        .map(|file| page_cache::reports_residency(file.as_fd()))
        .and_then(|reported| fs::remove_file(&trial).map(|()| reported));
    tried.map_err(|error| judge(path, is_formatted(path), &error))
}

/// The same checks without writing anything.
pub(crate) fn inspect(path: &Path, named: &[String]) -> Result<(), Fatal> {
    check_content(path, named, true)?;
    inspect_checked(path)
}

pub(crate) fn inspect_checked(path: &Path) -> Result<(), Fatal> {
    let whole = absolute(path);
    let existing = whole.ancestors().find(|outer| outer.exists()).unwrap_or(&whole);
    access(existing, AccessFlags::W_OK | AccessFlags::X_OK).map_err(|errno| judge(path, is_formatted(path), &errno.into()))
}

/// `named` are the entries that the configuration itself puts there.
pub(crate) fn check_content(path: &Path, named: &[String], is_only: bool) -> Result<(), Fatal> {
    let formatted = is_formatted(path);
    let mut names = match names(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names.map_err(|error| judge(path, formatted, &error))?,
    };
    if coreline_storage::repair::is_interrupted(&data_dir::DataDir::new(path)) {
        return Err(Fatal::new(format!("a repair of {} was interrupted: run `coreline log repair` again", path.display())));
    }
    if formatted {
        return Ok(());
    }
    names.retain(|name| name != KEPT_KEYS_DIR && (!named.contains(name) || is_formatted(&path.join(name))));
    refuse_foreign(path, &names)?;
    if names.is_empty() && is_only {
        warn_of_neighbour(path);
    }
    Ok(())
}

/// Whether this is a formatted data directory.
pub(super) fn is_formatted(path: &Path) -> bool {
    ["meta.a", "meta.b"].iter().any(|name| path.join(name).exists())
}

fn names(path: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    let mut names: Vec<String> = entries.collect::<io::Result<_>>()?;
    names.sort_unstable();
    Ok(names)
}

fn refuse_foreign(path: &Path, names: &[String]) -> Result<(), Fatal> {
    if let Some(outer) = absolute(path).ancestors().skip(1).find(|outer| is_formatted(outer)) {
        let (path, outer) = (path.display(), outer.display());
        return Err(Fatal::new(format!(
            "{path} is inside the data directory {outer}: set --data-dir to {outer}, or to a directory outside it"
        )));
    }
    let Some(what) = foreign(names) else { return Ok(()) };
    let inner = names.iter().take(ENTRIES_SEEN).map(|name| path.join(name)).find(|inner| is_formatted(inner));
    let hint = inner.map_or_else(
        || "choose an empty directory with --data-dir".to_owned(),
        |inner| format!("{} is a data directory: did you mean --data-dir {0}?", inner.display()),
    );
    Err(Fatal::new(format!("{} {what}: {hint}", path.display())))
}

/// Describes foreign files in an unformatted directory; the text continues a sentence that begins with the path.
fn foreign(names: &[String]) -> Option<String> {
    let strange: Vec<&String> = names.iter().filter(|name| !OURS.contains(&name.as_str()) && !HARMLESS.contains(&name.as_str())).collect();
    if strange.is_empty() {
        return None;
    }
    let has = |name: &str| names.iter().any(|known| known == name);
    let mut shown: Vec<String> = strange.iter().take(NAMES_SHOWN).map(|name| name.escape_debug().to_string()).collect();
    if strange.len() > NAMES_SHOWN {
        shown.push(format!("{} more", strange.len() - NAMES_SHOWN));
    }
    let last = shown.pop().unwrap_or_default();
    let listed = if shown.is_empty() { last } else { format!("{} and {last}", shown.join(", ")) };
    Some(if has("meta.properties") || has("replication-offset-checkpoint") {
        format!("is an Apache Kafka data directory ({listed}), whose format Coreline does not support")
    } else if has("redpanda") && (has("kafka") || has("pid.lock")) {
        format!("is a Redpanda data directory ({listed}), whose format Coreline does not support")
    } else {
        format!("contains files that are not Coreline's ({listed})")
    })
}

/// Warns if a new data directory has nearly the same name as an existing one next to it: after a typing error, all topics would be missing.
fn warn_of_neighbour(path: &Path) {
    let path = absolute(path);
    let (Some(parent), Some(name)) = (path.parent(), path.file_name().map(|name| name.to_string_lossy())) else { return };
    let others = names(parent).unwrap_or_default();
    let others = others.iter().take(ENTRIES_SEEN).filter(|other| **other != name && is_formatted(&parent.join(other)));
    if let Some(other) = nearest(&name, others.map(String::as_str)) {
        let (path, other) = (path.display(), parent.join(other));
        tracing::warn!("{path} is a new data directory without topics; an existing one is at {}", other.display());
    }
}

fn absolute(path: &Path) -> PathBuf {
    // Without a current directory, use the path as it is.
    path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}

/// Refuses a start that would lose the directory's records, or keep its own broker from starting again.
pub(crate) fn check_use(path: &Path) -> Result<(), Fatal> {
    kept_paths::check("log.dirs", path).map_err(Fatal::new)?;
    let Some(owner) = geteuid().is_root().then(|| broker_user(path)).flatten() else { return Ok(()) };
    Err(Fatal::new(format!(
        "{0} belongs to a broker of user id {owner}, which could not open the files that root creates there: run it as that user (`sudo -u \
         '#{owner}' ...`), or hand it to root with `chown -R root {0}`",
        path.display()
    )))
}

/// The user, other than root, whose broker has formatted the directory or is the package's and has yet to. The directory's owner alone
/// says nothing: a container that runs as root may have a volume of any user.
fn broker_user(path: &Path) -> Option<u32> {
    let owner = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.uid());
    let of_service =
        || owner(path).filter(|owner| User::from_name("coreline").ok().flatten().is_some_and(|user| user.uid.as_raw() == *owner));
    ["meta.a", "meta.b"].iter().find_map(|name| owner(&path.join(name))).or_else(of_service).filter(|owner| *owner != 0)
}

/// With `formatted`, the directory has data, so the message does not suggest to use another one.
fn judge(path: &Path, formatted: bool, error: &io::Error) -> Fatal {
    let path = path.display();
    let (instead, other) = if formatted { ("", "") } else { (" or choose another with --data-dir", ": choose another with --data-dir") };
    Fatal::new(match error.kind() {
        io::ErrorKind::PermissionDenied => {
            format!("the data directory {path} is not writable by this user: change its owner{instead}")
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => format!("the data directory {path} is not a directory{other}"),
        io::ErrorKind::ReadOnlyFilesystem => format!(
            "the data directory {path} is on a read-only file system, or the service may not write there (ReadWritePaths= in `systemctl edit \
             coreline`){other}"
        ),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            format!("the disk of the data directory {path} is full: free some space{instead}")
        }
        _ => format!("cannot use the data directory {path}: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unusable_data_directory_is_one_sentence() {
        let dir = tempfile::tempdir().expect("a folder");
        let inside = dir.path().join("a/b");
        prepare(&inside, &[]).expect("created");
        assert_eq!(fs::read_dir(&inside).expect("there").count(), 0, "the trial file is gone");
        let file = dir.path().join("file");
        fs::write(&file, "x").expect("written");
        let sentence = prepare(&file, &[]).expect_err("refused").sentence;
        assert!(sentence.contains("is not a directory"), "{sentence}");
        for kind in [io::ErrorKind::PermissionDenied, io::ErrorKind::ReadOnlyFilesystem, io::ErrorKind::StorageFull] {
            let sentence = judge(&file, false, &io::Error::from(kind)).sentence;
            assert!(sentence.contains("--data-dir"), "{sentence}");
            let sentence = judge(&file, true, &io::Error::from(kind)).sentence;
            assert!(!sentence.contains("--data-dir"), "another one would come up without topics: {sentence}");
        }
    }

    #[test]
    fn folders_of_others_are_refused_by_what_lies_there() {
        for (names, expected) in [
            (&["lost+found"][..], None),
            (&["ballast", "journal", "lock", "meta.new", "topics"], None),
            (&["meta.properties", "orders-0"], Some("Apache Kafka data directory (meta.properties and orders-0)")),
            (&["cleaner-offset-checkpoint", "o-0", "o-1", "o-2", "replication-offset-checkpoint"], Some("o-1 and 2 more)")),
            (&["kafka", "pid.lock", "redpanda"], Some("Redpanda data directory (kafka, pid.lock and redpanda)")),
            (&[".bashrc", "Documents"], Some("not Coreline's (.bashrc and Documents)")),
            (&["a\nb", "lock"], Some("not Coreline's (a\\nb)")),
        ] {
            let message = foreign(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
            match expected {
                None => assert_eq!(message, None, "{names:?}"),
                Some(part) => assert!(message.as_ref().is_some_and(|message| message.contains(part)), "{names:?}: {message:?}"),
            }
        }
    }

    #[test]
    fn a_folder_above_or_inside_a_data_directory_names_it() {
        let dir = tempfile::tempdir().expect("a folder");
        let ours = dir.path().join("coreline");
        fs::create_dir_all(ours.join("topics")).expect("created");
        fs::write(ours.join("meta.a"), "x").expect("written");
        for wrong in [dir.path().to_owned(), ours.join("topics"), ours.join("new/folder")] {
            let sentence = prepare(&wrong, &[]).expect_err("refused").sentence;
            assert!(sentence.contains(&ours.display().to_string()), "{sentence}");
        }
        assert!(!ours.join("new").exists() && prepare(&ours, &[]).is_ok());
        fs::write(ours.join("notes.txt"), "x").expect("written");
        assert!(prepare(&ours, &[]).is_ok(), "a data directory stays one, whatever else lies there");
    }
}
