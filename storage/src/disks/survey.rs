//! Decides from what the configured directories hold which of them a start uses, formats or misses. Pure.
//!
//! Directories are known by their content, so their paths and order may change. Nothing is formatted while a known one is missing: any
//! empty directory might be its mount point.

use std::path::PathBuf;

use super::roster::{Member, Roster};
use crate::data_dir::DataDir;

/// What is at a configured path.
#[derive(Clone, Debug)]
pub enum Found {
    /// Nothing, or a directory without an identity.
    Empty,
    /// It cannot be read or written; the sentence names it.
    Unusable(String),
    /// A data directory.
    Formatted {
        /// Its list of all directories.
        roster: Roster,
        /// It could get the metadata log from other nodes.
        is_of_cluster: bool,
    },
}

/// What a start does with a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is formatted.
    New,
    /// It is recovered.
    Known {
        /// Its member id.
        id: u64,
        /// It was restored from a copy that is older than the other directories.
        is_outdated: bool,
    },
    /// It is offline for this reason, and nothing is written to it.
    Missing(String),
}

/// The decision.
#[derive(Clone, Debug)]
#[must_use]
pub struct Survey {
    /// The one for the metadata log comes first. Known directories that are not configured come last.
    pub dirs: Vec<(PathBuf, Standing)>,
    /// The newest list; `None` on a new node.
    pub roster: Option<Roster>,
}

impl Survey {
    /// Of a node that has only ever had this directory.
    pub fn single(path: PathBuf) -> Survey {
        Survey { dirs: vec![(path, Standing::Known { id: 0, is_outdated: false })], roster: None }
    }

    /// Decides, or says why the node must not start.
    pub fn of(found: &[(PathBuf, Found)]) -> Result<Survey, String> {
        let formatted = found.iter().filter_map(|(path, found)| match found {
            Found::Formatted { roster, is_of_cluster } => Some((path, roster, *is_of_cluster)),
            Found::Empty | Found::Unusable(_) => None,
        });
        let mut formatted: Vec<_> = formatted.collect();
        formatted.sort_by_key(|(_, roster, _)| std::cmp::Reverse(roster.sequence));
        check_one_node(&formatted)?;
        let newest = formatted.first().map(|(_, roster, _)| *roster);
        let members = newest.map_or(&[][..], |roster| &roster.members);
        let path_of = |member: &Member| formatted.iter().find(|(_, roster, _)| roster.own == member.id).map(|(path, ..)| *path);
        let missing: Vec<&Member> = members.iter().filter(|member| path_of(member).is_none()).collect();
        let judge = |(path, found): &(PathBuf, Found)| Ok((path.clone(), standing(&DataDir::new(path), found, members, &missing)?));
        let mut dirs = found.iter().map(judge).collect::<Result<Vec<_>, String>>()?;
        let why_missing = |dirs: &[(PathBuf, Standing)], member: &Member| {
            dirs.iter().find_map(|(path, standing)| match standing {
                Standing::Missing(why) if DataDir::new(path).absolute() == member.path => Some(why.clone()),
                _ => None,
            })
        };
        for member in &missing {
            if why_missing(&dirs, member).is_none() {
                dirs.push((member.path.clone().into(), Standing::Missing("it belongs to this node, but is not in log.dirs".to_owned())));
            }
        }
        if let Some(member) = members.first() {
            let heir = formatted.iter().find(|(.., is_of_cluster)| *is_of_cluster).map(|(path, ..)| *path);
            let first = path_of(member).or(heir).ok_or_else(|| {
                let why = why_missing(&dirs, member).unwrap_or_default();
                format!("cannot start without the data directory {}, which has the metadata: {why}", member.path)
            })?;
            dirs.sort_by_key(|(path, _)| path != first);
        }
        Ok(Survey { dirs, roster: newest.cloned() })
    }
}

fn check_one_node(formatted: &[(&PathBuf, &Roster, bool)]) -> Result<(), String> {
    for (at, (path, roster, _)) in formatted.iter().enumerate() {
        if let Some((other, theirs, _)) =
            formatted[..at].iter().find(|(_, theirs, _)| theirs.node != roster.node || theirs.own == roster.own)
        {
            let what = if theirs.node == roster.node { "are copies of the same data directory" } else { "belong to different nodes" };
            return Err(format!(
                "{} and {} {what}: take one out of log.dirs. A further directory must be empty",
                other.display(),
                path.display()
            ));
        }
    }
    Ok(())
}

fn standing(dir: &DataDir, found: &Found, members: &[Member], missing: &[&Member]) -> Result<Standing, String> {
    let path = dir.absolute();
    match (found, missing.first()) {
        (Found::Formatted { roster, .. }, _) => match members.iter().find(|member| member.id == roster.own) {
            Some(member) => Ok(Standing::Known { id: member.id, is_outdated: roster.sequence < member.seen }),
            None => {
                Err(format!("the data directory {path} was given up, so its records are out of date: empty it, or take it out of log.dirs"))
            }
        },
        (Found::Empty, None) => Ok(Standing::New),
        (Found::Unusable(why), None) => Err(why.clone()),
        (Found::Unusable(why), Some(_)) => Ok(Standing::Missing(why.clone())),
        (Found::Empty, Some(_)) if missing.iter().any(|member| member.path == path) => {
            Ok(Standing::Missing("its files are missing, as if its disk were not mounted".to_owned()))
        }
        (Found::Empty, Some(other)) => Ok(Standing::Missing(format!("it is not formatted while {} is missing", other.path))),
    }
}
