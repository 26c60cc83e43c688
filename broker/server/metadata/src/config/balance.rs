//! The settings of balancing and repair, as the controller reads them from the metadata log. They are the same on all nodes.

use std::time::Duration;

use super::{Value, registry};
use crate::{MetadataImage, feature};

/// The setting that says what the cluster may move by itself.
pub const MODE_KEY: &str = "balance.mode";
/// The setting that says how long a node or a disk may be absent before its replicas are replaced.
pub const REPAIR_AFTER_KEY: &str = "balance.repair.after.ms";
/// The setting that says over how long load is measured.
pub(crate) const WINDOW_KEY: &str = "balance.window.ms";
/// The setting of a topic that pins it where it is `false`.
pub const ENABLE_KEY: &str = "balance.enable";
/// The setting of a node that lists the log directories which get no new replicas (KIP-1066).
pub const CORDONED_KEY: &str = "cordoned.log.dirs";

/// Values of `balance.mode`, in the order of [`BalanceMode`].
pub const MODES: &[&str] = &["off", "advise", "leaders", "all"];

/// What the cluster may move by itself. Each mode includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalanceMode {
    /// Nothing is measured or moved.
    Off,
    /// Load is measured and moves are proposed.
    Advise,
    /// Leaders move.
    Leaders,
    /// Replicas move too, and lost ones are replaced.
    All,
}

impl BalanceMode {
    /// Its value of `balance.mode`.
    pub fn name(self) -> &'static str {
        MODES[self as usize]
    }
}

/// The settings in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalanceSettings {
    /// `balance.mode`; `Off` for a node that runs alone, and below `balance.version` 1.
    pub mode: BalanceMode,
    /// `balance.repair.after.ms`; `None` for never, and in every mode but `all`.
    pub repair_after: Option<Duration>,
    /// `balance.window.ms`.
    pub window: Duration,
}

impl BalanceSettings {
    /// Reads the values for all brokers.
    pub fn of(image: &MetadataImage) -> BalanceSettings {
        let value = |name: &str| image.cluster_value(name).or_else(|| Some(registry::broker_key(name)?.default_value()));
        let duration = |name: &str| match value(name) {
            Some(Value::Int(ms)) => u64::try_from(ms).ok().map(Duration::from_millis),
            _ => None,
        };
        let name = value(MODE_KEY).and_then(|mode| mode.text()).filter(|_| image.has_balance()).unwrap_or_default();
        let modes = [BalanceMode::Advise, BalanceMode::Leaders, BalanceMode::All];
        let mode = modes.into_iter().find(|mode| name == mode.name()).unwrap_or(BalanceMode::Off);
        BalanceSettings {
            mode,
            repair_after: duration(REPAIR_AFTER_KEY).filter(|_| mode == BalanceMode::All),
            window: duration(WINDOW_KEY).unwrap_or_default(),
        }
    }
}

impl MetadataImage {
    /// True in a cluster at `balance.version` 1.
    pub fn has_balance(&self) -> bool {
        self.is_cluster() && self.has_level(feature::BALANCE, 1)
    }

    /// True if the topic with this name has `balance.enable=false`.
    pub fn is_pinned(&self, topic: &str) -> bool {
        let stored = self.topic_config(topic).and_then(|settings| settings.get(ENABLE_KEY));
        stored.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
    }
}
