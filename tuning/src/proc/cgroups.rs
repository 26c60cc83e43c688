//! The control groups of a process, from the text of `/proc/PID/cgroup`.

use procfs_core::{FromRead, ProcessCGroup, ProcessCGroups};

/// One group for each hierarchy. That of version 2 has no controllers.
pub fn parse(text: &str) -> Vec<ProcessCGroup> {
    ProcessCGroups::from_read(text.as_bytes()).map(|groups| groups.0).unwrap_or_default()
}

/// The group's path below the root of a hierarchy: of version 1 with this controller, or of version 2 for `None`.
pub fn path(text: &str, controller: Option<&str>) -> Option<String> {
    let is_wanted = |group: &ProcessCGroup| controller.map_or(group.hierarchy == 0, |name| group.controllers.iter().any(|own| own == name));
    parse(text).into_iter().find(is_wanted).map(|group| group.pathname.trim_start_matches('/').to_owned())
}
