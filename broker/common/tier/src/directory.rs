//! `Directory`: a store in a file system that all nodes share. An object is written under a name of its own, flushed, and then renamed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::name::PART_SUFFIX;
use crate::objects::Objects;
use crate::steps::{self, Pacer};

/// No object is deeper below the root.
const DEPTH_MAX: usize = 8;

pub(crate) struct Directory {
    pub(crate) root: PathBuf,
    pub(crate) pacer: Pacer,
}

impl Directory {
    /// Without its root a directory has not lost an object: it is out.
    fn check_root(&self) -> io::Result<()> {
        if self.root.is_dir() { Ok(()) } else { Err(io::Error::other("the directory does not exist")) }
    }

    fn create_folders(&self, name: &str) -> io::Result<PathBuf> {
        let mut folder = self.root.clone();
        for part in Path::new(name).parent().into_iter().flatten() {
            match fs::create_dir(folder.join(part)) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                // Another writer may have made it, and not flushed that yet.
                _ => File::open(&folder)?.sync_all()?,
            }
            folder.push(part);
            // Releases before 0.3.0 have left their packs readable by every user. Only its owner can close a folder, and may not be asked.
            if let Some(mode) = fs::metadata(&folder).ok().map(|found| found.permissions().mode()).filter(|mode| mode & 0o007 != 0) {
                let _ = fs::set_permissions(&folder, fs::Permissions::from_mode(mode & !0o007));
            }
        }
        Ok(folder)
    }

    fn listing(&self, folder: &str, bound: Option<&str>) -> io::Result<BTreeMap<String, u64>> {
        let mut all = BTreeMap::new();
        self.list_into(folder, bound, 0, &mut all)?;
        self.check_root().map(|()| all)
    }

    fn list_into(&self, folder: &str, bound: Option<&str>, depth: usize, all: &mut BTreeMap<String, u64>) -> io::Result<()> {
        let Some(entries) = unless_missing(fs::read_dir(self.root.join(folder)))? else { return Ok(()) };
        for entry in entries {
            let entry = entry?;
            let name = format!("{folder}/{}", entry.file_name().to_string_lossy());
            if bound.is_some_and(|bound| *name > *bound) {
                continue;
            }
            match unless_missing(entry.metadata())? {
                Some(found) if found.is_dir() && depth < DEPTH_MAX => self.list_into(&name, bound, depth + 1, all)?,
                Some(found) => _ = all.insert(name, found.len()),
                None => {}
            }
        }
        Ok(())
    }
}

impl Objects for Directory {
    fn url(&self) -> String {
        self.root.display().to_string()
    }

    fn place(&self) -> Option<String> {
        let root = self.root.metadata().ok()?;
        Some(format!("{} {} {:?}", root.dev(), root.ino(), root.created().ok()))
    }

    fn read(&self, name: &str, position: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let file = File::open(self.root.join(name)).or_else(|error| self.check_root().and(Err(error)))?;
        if position.saturating_add(bytes as u64) > file.metadata()?.len() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        steps::read(file, position, bytes, &self.pacer)
    }

    fn write(&self, name: &str, bytes: &[u8], is_new: bool) -> io::Result<()> {
        self.check_root()?;
        let (folder, path) = (self.create_folders(name)?, self.root.join(name));
        let part = self.root.join(format!("{name}.{:016x}{PART_SUFFIX}", RandomState::new().hash_one(name)));
        let written = steps::write_flushed(&part, bytes, &self.pacer).and_then(|()| match is_new && path.try_exists()? {
            true => Err(io::Error::other("another writer came first")),
            false => fs::rename(&part, &path),
        });
        if written.is_err() {
            // If this fails too, the file goes when the log start has passed it.
            let _ = fs::remove_file(&part);
        }
        written?;
        File::open(folder)?.sync_all()
    }

    fn list(&self, folder: &str) -> io::Result<BTreeMap<String, u64>> {
        self.listing(folder, None)
    }

    fn list_before(&self, folder: &str, bound: &str) -> io::Result<BTreeMap<String, u64>> {
        self.listing(folder, Some(bound))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        unless_missing(fs::remove_file(self.root.join(name)))?;
        // Only empty folders go: the partition's, and then the tier's.
        let folders = Path::new(name).ancestors().skip(1).filter(|folder| folder.components().count() > 1);
        let _ = folders.into_iter().try_for_each(|folder| fs::remove_dir(self.root.join(folder)));
        self.check_root()
    }
}

fn unless_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}
