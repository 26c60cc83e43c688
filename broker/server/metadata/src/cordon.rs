//! Which data directories `cordoned.log.dirs` names, and which nodes have no other (KIP-1066). Pure.
//!
//! Only a node knows its directories and its file, so it reports when all are cordoned. The report repeats the stored setting that it is
//! about, so it is void as soon as that changes.

use std::path::Path;

use coreline_wire::ids::BrokerId;

use crate::config::balance::CORDONED_KEY;
use crate::{ConfigResource, MetadataImage};

/// The setting that holds a node's report.
pub const REPORT_KEY: &str = "broker.cordoned";
/// The entry that stands for all directories.
const ALL: &str = "*";
/// The report of a node that has no stored setting.
const FROM_FILE: &str = "static";

impl MetadataImage {
    /// True if all data directories of the node are cordoned, so that it gets no new replicas.
    pub fn is_cordoned(&self, id: BrokerId) -> bool {
        let Some(settings) = self.config(&ConfigResource::broker(id)) else { return false };
        let stored = |key: &str| settings.get(key).map(|value| &**value);
        is_whole(stored(CORDONED_KEY), stored(REPORT_KEY)) && !crate::planted::planted!(CordonIgnored)
    }

    /// What a node reports if all its directories are cordoned by the settings in this image.
    pub fn cordon_report(&self, id: BrokerId) -> &str {
        self.config(&ConfigResource::broker(id)).and_then(|settings| settings.get(CORDONED_KEY)).map_or(FROM_FILE, |value| value)
    }
}

fn is_whole(setting: Option<&str>, report: Option<&str>) -> bool {
    setting == Some(ALL) || report == Some(setting.unwrap_or(FROM_FILE))
}

/// Whether an entry of the setting names a directory, given by its absolute path and by its path in `log.dirs`.
pub fn names(entry: &str, paths: [&Path; 2]) -> bool {
    entry == ALL || paths.contains(&Path::new(entry))
}

/// Checks the entries of a value. `is_known` says whether one names a directory of the node.
pub fn check(entries: &[&str], is_known: impl Fn(&str) -> bool) -> Result<(), String> {
    match entries.iter().find(|entry| !is_known(entry)) {
        _ if entries.len() > 1 && entries.contains(&ALL) => Err(format!("{CORDONED_KEY} takes either * or a list of directories")),
        Some(entry) => Err(format!("{CORDONED_KEY} names {entry}, which is not in log.dirs; `coreline cluster logdirs` lists them")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_only_for_the_setting_that_it_is_about() {
        for (setting, report, expected) in [
            (None, None, false),
            (Some("*"), None, true),
            (Some("/a"), None, false),
            (Some("/a,/b"), Some("/a,/b"), true),
            (Some("/a"), Some("/a,/b"), false),
            (None, Some("*"), false),
            (None, Some(FROM_FILE), true),
            (Some(""), Some(FROM_FILE), false),
        ] {
            assert_eq!(is_whole(setting, report), expected, "{setting:?}, {report:?}");
        }
    }

    #[test]
    fn entries_name_directories_of_the_node() {
        let check = |entries: &[&str]| check(entries, |entry| names(entry, [Path::new("/srv/data"), Path::new("data")]));
        assert_eq!([check(&[]), check(&["*"]), check(&["/srv/data/", "data"])], [Ok(()), Ok(()), Ok(())]);
        assert!(check(&["/srv"]).unwrap_err().contains("names /srv, which is not in log.dirs"));
        assert!(check(&["*", "data"]).unwrap_err().contains("either * or"));
    }
}
