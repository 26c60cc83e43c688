//! `NodeFiles`: the files of a stopped node whose formats belong to the server, as the commands read and change them.

use std::path::Path;

use coreline_metadata::MetadataImage;
use coreline_reports::failure::Failure;
use coreline_storage::StorageError;
use coreline_storage::data_dir::DataDir;
use coreline_storage::disks::roster::Roster;
use coreline_storage::disks::survey;

use crate::{Found, Salvage};

/// The server's crate implements it. That has the program's `main`, so this one cannot depend on it.
pub trait NodeFiles {
    /// Reads the metadata log and its snapshot.
    fn read_metadata(&self, dir: &DataDir, found: &mut Found);
    /// What the readable entries of a damaged metadata log give, and how many are lost.
    fn readable_metadata(&self, dir: &DataDir) -> Result<(MetadataImage, u64), Failure>;
    /// Replaces the metadata log, which stays in `quorum.old/`, and writes a lost identity.
    fn replace_metadata(&self, dir: &DataDir, salvage: Salvage) -> Result<(), Failure>;
    /// What is at a path. The error is one of its identity.
    fn survey(&self, path: &Path) -> Result<survey::Found, StorageError>;
    /// Writes both copies of the list of the node's data directories.
    fn write_roster(&self, dir: &DataDir, roster: Roster) -> Result<(), Failure>;
    /// Whether the directory belongs to a cluster.
    fn is_of_cluster(&self, dir: &DataDir) -> Result<bool, StorageError>;
    /// Makes a node of a cluster register like the copy of a running one, whose replicas may lack records.
    fn distrust(&self, dir: &DataDir) -> Result<(), Failure>;
}
