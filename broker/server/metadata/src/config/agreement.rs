//! The values that the files of a cluster's nodes give to the cluster-wide settings. Pure.
//!
//! Each node reports what its file says (`keeping.rs`). When all registered nodes say the same, the controller notes that value for all
//! brokers. It applies until they agree on another, so a rolling restart changes it once, with the last node. A value that an operator has
//! stored goes first. Earlier releases do not read the note, so it needs `safety.version` 1.

use coreline_wire::ids::BrokerId;

use super::promise::{CLUSTER_WIDE_KEYS, MIN_ISR_KEY};
use super::{Config, ConfigMap, Value, keeping, registry};
use crate::{ConfigResource, MetadataImage};

/// The setting of all brokers that holds the note, as a list of [`written`] values.
pub const AGREED_KEY: &str = "cluster.file.defaults";

/// Those of these settings that a node's file or command line gives: `NAME=VALUE|NAME=VALUE`.
pub fn written<'a>(config: &Config, names: impl IntoIterator<Item = &'a str>) -> String {
    list(names.into_iter().filter_map(|name| Some((name, config.written(name)?.0))))
}

fn list<'a>(pairs: impl Iterator<Item = (&'a str, impl std::fmt::Display)>) -> String {
    Vec::from_iter(pairs.map(|(name, value)| format!("{name}={value}"))).join("|")
}

/// One value of such a list.
pub(super) fn find<'a>(list: &'a str, name: &str) -> Option<&'a str> {
    list.split('|').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// The value on which the files agreed last, from the settings of all brokers.
pub fn agreed<'a>(of_all: Option<&'a ConfigMap>, name: &str) -> Option<&'a str> {
    find(of_all?.get(AGREED_KEY)?, name)
}

impl MetadataImage {
    /// The values of a cluster-wide setting in their order of precedence: the stored one, and that of the files.
    pub fn cluster_texts(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        let of_all = self.config(&ConfigResource::broker_default()).map(AsRef::as_ref);
        let stored = of_all.and_then(|settings: &ConfigMap| settings.get(name));
        stored.map(|text| &**text).into_iter().chain(agreed(of_all, name))
    }

    /// The value of a cluster-wide setting, unless the built-in default applies.
    pub fn cluster_value(&self, name: &str) -> Option<Value> {
        self.cluster_texts(name).find_map(|text| registry::broker_key(name)?.parse(text).ok())
    }
}

/// What a node's file says of one setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Line<'a> {
    Written(&'a str),
    Missing,
    /// The node runs an earlier release, or has only just joined.
    Unknown,
}

impl<'a> Line<'a> {
    pub(super) fn of(text: Option<&'a str>) -> Line<'a> {
        text.map_or(Line::Missing, Line::Written)
    }

    pub(super) fn of_node(image: &'a MetadataImage, id: BrokerId, name: &str) -> Line<'a> {
        keeping::reported(image, id).and_then(keeping::written_part).map_or(Line::Unknown, |list| Line::of(find(list, name)))
    }

    /// A line with the default means the same as none. The default of `min.insync.replicas` cannot be written: it follows the replicas.
    pub(super) fn means(self, other: Line<'a>, name: &str) -> bool {
        let default = registry::broker_key(name).and_then(|key| key.default_text()).filter(|_| name != MIN_ISR_KEY);
        let filled = |line: Line<'a>| if line == Line::Missing { Line::of(default) } else { line };
        self != Line::Unknown && filled(self) == filled(other)
    }
}

/// The note that follows from the reports of the nodes. Empty if no file has a value.
pub fn settled(image: &MetadataImage) -> String {
    let of_all = image.config(&ConfigResource::broker_default()).map(AsRef::as_ref);
    let value = |name: &'static str| {
        let lines = || image.brokers().map(move |node| Line::of_node(image, node.id, name));
        match lines().min().filter(|first| lines().all(|line| line.means(*first, name))) {
            Some(Line::Written(text)) => Some((name, text)),
            Some(_) => None,
            None => Some((name, agreed(of_all, name)?)),
        }
    };
    list(CLUSTER_WIDE_KEYS.into_iter().filter_map(value))
}
