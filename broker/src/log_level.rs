//! Log levels by logger, which can change at run time (Kafka's BROKER_LOGGER configs).
//!
//! Levels are not stored: the next start uses `log.level` again, as in Kafka. `logging` installs the filter and is called for each change.
//! Without it, in tests, levels have no effect.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use tracing::level_filters::LevelFilter;

/// The default logger; its initial level is `log.level`.
pub const ROOT: &str = "root";
/// The consensus library, which is very verbose at the info level.
pub(crate) const LIBRARY: &str = "openraft";
/// The logger of shards. Its level also applies to the runtime and to start-up, unless they have their own.
const SHARD: &str = "coreline_broker::shard";
const PARTS_OF_SHARD: [&str; 2] = ["coreline_broker::runtime", "coreline_broker::start"];
/// All loggers: prefixes of module paths.
pub(crate) const LOGGERS: &[&str] = &[
    "coreline_broker::controller",
    "coreline_broker::coordinator",
    "coreline_broker::handler",
    "coreline_broker::net",
    "coreline_broker::partition",
    "coreline_broker::quorum",
    "coreline_broker::runtime",
    SHARD,
    "coreline_broker::start",
    "coreline_storage",
    LIBRARY,
    ROOT,
];

/// Crates and their modules that log under another name, and that name. The first that fits counts.
const CRATE_LOGGERS: [(&str, &str); 9] = [
    ("coreline_dataplane::handler", "coreline_broker::handler"),
    ("coreline_dataplane::net", "coreline_broker::net"),
    ("coreline_dataplane::partition", "coreline_broker::partition"),
    ("coreline_dataplane::runtime", "coreline_broker::runtime"),
    ("coreline_dataplane::shard", SHARD),
    ("coreline_dataplane", "coreline_broker"),
    ("coreline_controller", "coreline_broker::controller"),
    ("coreline_coordinator", "coreline_broker::coordinator"),
    ("coreline_metadata", "coreline_broker::metadata"),
];

/// A module's path as the log shows it, in two pieces.
pub(crate) fn shown_path(module: &str) -> (&str, &str) {
    CRATE_LOGGERS.iter().find_map(|(krate, logger)| Some((*logger, module.strip_prefix(krate)?))).unwrap_or((module, ""))
}

/// A set of levels. [`alter`] and [`describe`] access the levels of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Levels {
    root: LevelFilter,
    single: BTreeMap<&'static str, LevelFilter>,
}

impl Levels {
    /// Uses one level for all loggers.
    pub const fn new(root: LevelFilter) -> Levels {
        Levels { root, single: BTreeMap::new() }
    }

    /// The level of a logger.
    pub fn of(&self, logger: &str) -> LevelFilter {
        match self.single.get(logger) {
            Some(level) => *level,
            // The library's info lines appear only at debug.
            None if logger == LIBRARY && self.root == LevelFilter::INFO => LevelFilter::WARN,
            None if PARTS_OF_SHARD.contains(&logger) => self.of(SHARD),
            None => self.root,
        }
    }

    /// Sets or removes the level of a logger. False for an unknown logger, and for removing the level of [`ROOT`].
    pub fn set(&mut self, logger: &str, level: Option<LevelFilter>) -> bool {
        match (LOGGERS.iter().find(|known| **known == logger), level) {
            (None, _) => false,
            (Some(&ROOT), level) => level.map(|level| self.root = level).is_some(),
            (Some(known), Some(level)) => {
                self.single.insert(known, level);
                true
            }
            (Some(known), None) => {
                self.single.remove(known);
                true
            }
        }
    }

    /// Module path prefixes with their levels, without [`ROOT`].
    pub fn targets(&self) -> impl Iterator<Item = (&'static str, LevelFilter)> {
        let own = LOGGERS.iter().filter(|logger| **logger != ROOT).map(|logger| (*logger, *logger));
        own.chain(CRATE_LOGGERS).map(|(prefix, logger)| (prefix, self.of(logger)))
    }
}

type Apply = Box<dyn Fn(&Levels) + Send + Sync>;

static LEVELS: Mutex<Levels> = Mutex::new(Levels::new(LevelFilter::INFO));
static APPLY: OnceLock<Apply> = OnceLock::new();

fn levels() -> MutexGuard<'static, Levels> {
    LEVELS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sets the initial levels and the function that applies changes. Once per process; later calls have no effect.
pub fn install(start: Levels, apply: impl Fn(&Levels) + Send + Sync + 'static) {
    if APPLY.set(Box::new(apply)).is_ok() {
        *levels() = start;
    }
}

/// The current levels.
pub fn current() -> Levels {
    levels().clone()
}

/// Every logger with Kafka's name of its level.
pub fn describe() -> Vec<(&'static str, &'static str)> {
    let levels = current();
    LOGGERS.iter().map(|logger| (*logger, name(levels.of(logger)))).collect()
}

/// Applies changes together, ignoring those that [`Levels::set`] rejects.
pub fn alter<'a>(changes: impl IntoIterator<Item = (&'a str, Option<LevelFilter>)>) {
    let mut held = levels();
    for (logger, level) in changes {
        held.set(logger, level);
    }
    if let Some(apply) = APPLY.get() {
        apply(&held);
    }
}

/// Parses Kafka's name of a level. FATAL is the same as ERROR.
pub fn parse(name: &str) -> Option<LevelFilter> {
    Some(match name {
        "FATAL" | "ERROR" => LevelFilter::ERROR,
        "WARN" => LevelFilter::WARN,
        "INFO" => LevelFilter::INFO,
        "DEBUG" => LevelFilter::DEBUG,
        "TRACE" => LevelFilter::TRACE,
        _ => return None,
    })
}

fn name(level: LevelFilter) -> &'static str {
    level.into_level().map_or("OFF", |level| level.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logger_has_its_own_level_or_that_of_the_root() {
        let mut levels = Levels::new(LevelFilter::INFO);
        assert_eq!((levels.of("coreline_storage"), levels.of(LIBRARY)), (LevelFilter::INFO, LevelFilter::WARN));
        assert!(levels.set("coreline_storage", Some(LevelFilter::TRACE)) && levels.set(ROOT, Some(LevelFilter::DEBUG)));
        assert_eq!((levels.of("coreline_storage"), levels.of(LIBRARY)), (LevelFilter::TRACE, LevelFilter::DEBUG));
        assert!(levels.set("coreline_storage", None));
        assert_eq!(levels, Levels::new(LevelFilter::DEBUG));
        assert!(!levels.set("no.such", Some(LevelFilter::INFO)) && !levels.set(ROOT, None));
        assert_eq!(levels.targets().count(), LOGGERS.len() - 1 + CRATE_LOGGERS.len());
        assert!(levels.set(SHARD, Some(LevelFilter::WARN)) && levels.set("coreline_broker::start", Some(LevelFilter::ERROR)));
        assert_eq!((levels.of("coreline_broker::runtime"), levels.of("coreline_broker::start")), (LevelFilter::WARN, LevelFilter::ERROR));
    }

    #[test]
    fn the_loggers_of_controller_and_coordinator_reach_their_crates() {
        let controller = ("coreline_broker::controller", std::any::type_name::<coreline_controller::ApiError>());
        let coordinator = ("coreline_broker::coordinator", std::any::type_name::<coreline_coordinator::GroupCoordinator>());
        for (logger, path) in [controller, coordinator] {
            let mut levels = Levels::new(LevelFilter::INFO);
            assert!(levels.set(logger, Some(LevelFilter::TRACE)));
            assert_eq!(levels.targets().find(|(prefix, _)| path.starts_with(prefix)).map(|(_, level)| level), Some(LevelFilter::TRACE));
            assert_eq!(shown_path(path).0, logger);
        }
    }

    #[test]
    fn the_data_plane_logs_under_the_names_of_the_broker() {
        let module = std::any::type_name::<coreline_dataplane::net::accept::Net>();
        assert_eq!(<[_; 2]>::from(shown_path(module)).concat(), "coreline_broker::net::accept::Net");
        let module = std::any::type_name::<coreline_dataplane::tier::Tiering>();
        assert_eq!(<[_; 2]>::from(shown_path(module)).concat(), "coreline_broker::tier::Tiering");
        let mut levels = Levels::new(LevelFilter::INFO);
        assert!(levels.set(SHARD, Some(LevelFilter::TRACE)));
        let level = |module: &str| levels.targets().find(|(prefix, _)| module.starts_with(prefix)).map(|(_, level)| level);
        assert_eq!(level(std::any::type_name::<coreline_dataplane::runtime::mesh::MeshError>()), Some(LevelFilter::TRACE));
        assert_eq!(level(module), Some(LevelFilter::INFO));
    }

    #[test]
    fn levels_have_kafkas_names() {
        for (text, level) in
            [("FATAL", "ERROR"), ("ERROR", "ERROR"), ("WARN", "WARN"), ("INFO", "INFO"), ("DEBUG", "DEBUG"), ("TRACE", "TRACE")]
        {
            assert_eq!(parse(text).map(name), Some(level));
        }
        assert_eq!((parse("LOUD"), parse("debug"), name(LevelFilter::OFF)), (None, None, "OFF"));
    }
}
