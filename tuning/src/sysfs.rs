//! Reads `/proc` and `/sys` below a root directory, so that tests can use recorded trees. Cannot write.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// Most bytes that are read of a file. Settings are far shorter; a list of mounts can have thousands of lines.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Enough for the first CPU; each further one costs the kernel time.
const CPUINFO_BYTES_MAX: u64 = 8 * 1024;
/// Most symbolic links in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// A tree that looks like `/`.
#[derive(Clone, Debug)]
pub struct Root {
    prefix: PathBuf,
}

impl Root {
    /// The host itself is `Root::at("/")`.
    pub fn at(prefix: impl Into<PathBuf>) -> Root {
        Root { prefix: prefix.into() }
    }

    /// True for the host itself, where system calls give further facts.
    pub(crate) fn is_host(&self) -> bool {
        self.prefix == Path::new("/")
    }

    /// `path` below the prefix.
    pub fn path(&self, path: &str) -> PathBuf {
        self.prefix.join(path.trim_start_matches('/'))
    }

    /// The trimmed content of a setting, or `None` if it is missing or not readable.
    pub fn read(&self, path: &str) -> Option<String> {
        self.try_read(path).ok().map(|(text, _)| text)
    }

    /// The trimmed content of a setting, and whether its file mode is read-only (as for interrupts that the kernel manages).
    pub(crate) fn try_read(&self, path: &str) -> io::Result<(String, bool)> {
        // Reading a FIFO could block forever.
        let metadata = std::fs::metadata(self.path(path))?;
        if !metadata.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let file = File::open(self.path(path))?;
        let mut bytes = Vec::new();
        let most = if path == "/proc/cpuinfo" { CPUINFO_BYTES_MAX } else { FILE_BYTES_MAX };
        if file.take(most).read_to_end(&mut bytes)? as u64 == FILE_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok((String::from_utf8_lossy(&bytes).trim().to_owned(), metadata.mode() & 0o222 == 0))
    }

    /// Names in a directory, sorted; empty if it does not exist.
    pub fn list(&self, path: &str) -> Vec<String> {
        self.try_list(path).unwrap_or_default()
    }

    /// Names in a directory, sorted.
    pub(crate) fn try_list(&self, path: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(self.path(path))? {
            names.extend(entry?.file_name().into_string());
        }
        names.sort();
        Ok(names)
    }

    /// `path` from the root of the tree; a relative one starts at the current directory.
    pub fn absolute(&self, path: &str) -> String {
        let whole = std::path::absolute(path).unwrap_or_else(|_| path.into());
        let whole = if path.starts_with('/') { whole } else { self.inside(&whole) };
        whole.to_string_lossy().into_owned()
    }

    /// The place that `path` leads to, without links and `..`. Its end need not exist, and links stay within the tree.
    pub fn resolve(&self, path: &str) -> String {
        let mut rest = PathBuf::from(self.absolute(path));
        let mut done = PathBuf::from("/");
        let mut links = 0;
        loop {
            let mut names = rest.components();
            let Some(name) = names.next() else { return done.to_string_lossy().into_owned() };
            let mut after = names.as_path().to_owned();
            match name {
                Component::ParentDir => drop(done.pop()),
                Component::CurDir => {}
                // The root, pushed, starts anew.
                name => done.push(name),
            }
            if let Ok(target) = std::fs::read_link(self.path(&done.to_string_lossy()))
                && done.parent().is_some()
                && links < LINKS_MAX
            {
                links += 1;
                done.pop();
                after = self.inside(&target).join(after);
            }
            rest = after;
        }
    }

    /// A path of the host that lies in the tree, as the tree names it.
    fn inside(&self, path: &Path) -> PathBuf {
        let prefix = self.prefix.canonicalize().unwrap_or_else(|_| self.prefix.clone());
        path.strip_prefix(prefix).map_or_else(|_| path.to_owned(), |rest| Path::new("/").join(rest))
    }

    /// True when the path exists.
    pub fn exists(&self, path: &str) -> bool {
        Path::exists(&self.path(path))
    }

    /// The last name of the path that a symbolic link points to.
    pub fn link(&self, path: &str) -> Option<String> {
        Some(std::fs::read_link(self.path(path)).ok()?.file_name()?.to_str()?.to_owned())
    }
}

/// The current word of a setting shown as `a [b] c`; the whole text without brackets.
pub(crate) fn bracketed(text: &str) -> &str {
    text.split_whitespace().find_map(|w| w.strip_prefix('[')?.strip_suffix(']')).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bracketed_word_is_the_choice() {
        assert_eq!(bracketed("always [madvise] never"), "madvise");
        assert_eq!(bracketed("none"), "none");
    }

    #[test]
    fn links_are_followed_within_the_tree() {
        let dir = tempfile::tempdir().expect("temporary directory");
        std::fs::create_dir_all(dir.path().join("var/lib")).expect("create");
        for (link, target) in [("var/lib/near", "../../mnt/a"), ("var/lib/far", "/srv/next"), ("srv", "mnt/b"), ("round", "round")] {
            std::os::unix::fs::symlink(target, dir.path().join(link)).expect("link");
        }
        let root = Root::at(dir.path());
        assert_eq!(root.resolve("/var/lib/near/new/"), "/mnt/a/new");
        assert_eq!(root.resolve("/var/lib/far"), "/mnt/b/next");
        assert_eq!(root.resolve("/var/lib/near/../c"), "/mnt/c");
        assert_eq!(root.resolve("/round/x"), "/round/x");
        let here = std::env::current_dir().and_then(|dir| dir.canonicalize()).expect("a current directory");
        assert_eq!(Path::new(&Root::at("/").resolve("./absent")), here.join("absent"));
    }

    #[test]
    fn reads_stay_below_the_prefix() {
        let dir = tempfile::tempdir().expect("temporary directory");
        std::fs::create_dir_all(dir.path().join("proc/sys/vm")).expect("create");
        std::fs::write(dir.path().join("proc/sys/vm/swappiness"), "60\n").expect("write");
        let root = Root::at(dir.path());
        assert_eq!(root.read("/proc/sys/vm/swappiness").as_deref(), Some("60"));
        assert_eq!(root.read("/proc/sys/vm/absent"), None);
        assert_eq!(root.read("/proc/sys"), None, "a directory is not a setting");
        assert_eq!(root.list("/proc/sys"), ["vm"]);
    }
}
