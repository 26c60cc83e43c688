//! The process's log: one line per event on standard error, as text or JSON, filtered by level.
//!
//! Colours are used only if standard error is a terminal and `NO_COLOR` is not set. Timestamps are UTC with microseconds. `text` escapes
//! values, so that each event is one line. A separate thread writes the lines.

mod lines;
mod priority;
mod recent;
mod text;

use std::io::IsTerminal;
use std::sync::OnceLock;
use std::time::Duration;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload::{self, Handle};

use self::lines::Lines;
use self::priority::Prioritized;
use self::recent::Remembering;
pub use self::recent::recent;
use coreline_metadata::config::Config;

use crate::log_level::{self, Levels};

/// The queue of the log thread; unset if lines are written directly.
static LINES: OnceLock<Lines> = OnceLock::new();

/// How long the process waits at its end for queued log lines to be written.
const LAST_LINES: Duration = Duration::from_secs(1);

/// Writes queued log lines. Call before the process ends or writes to standard error directly.
pub fn finish() {
    if let Some(lines) = LINES.get() {
        lines.finish(LAST_LINES);
    }
}

/// Installs the log for the whole process. A second call has no effect (tests share a process).
pub fn init(config: &Config) {
    let ansi = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty());
    let levels = Levels::new(level(&config.log_level));
    let missing = if config.log_format == "json" { missing_json } else { missing_human };
    let (dispatch, filter) = match Lines::start(Remembering(Prioritized::new(std::io::stderr())), missing) {
        Ok(lines) => {
            let lines = LINES.get_or_init(|| lines);
            dispatch(&config.log_format, &levels, ansi, || lines.clone())
        }
        // Without the thread, shards may block on a log line, but the reason for a failed start is still logged.
        Err(_) => dispatch(&config.log_format, &levels, ansi, || Prioritized::new(std::io::stderr())),
    };
    // An error means that a log is already installed.
    if tracing::dispatcher::set_global_default(dispatch).is_ok() {
        log_level::install(levels, move |levels| {
            // An error means that the process is exiting and the log is gone.
            let _ = filter.reload(targets(levels));
        });
    }
}

/// The line that replaces dropped lines.
fn missing_human(lines: u64) -> String {
    format!("coreline: {lines} log lines dropped: they were produced faster than standard error accepted them\n")
}

/// The same as JSON.
fn missing_json(lines: u64) -> String {
    let message = "log lines dropped: they were produced faster than standard error accepted them";
    format!("{}\n", serde_json::json!({ "level": "WARN", "message": message, "missing": lines }))
}

/// The filter for these levels.
fn targets(levels: &Levels) -> Targets {
    Targets::new().with_default(levels.of(log_level::ROOT)).with_targets(levels.targets())
}

/// The filter for a value of `log.level`.
pub fn level(name: &str) -> LevelFilter {
    name.parse().unwrap_or(LevelFilter::INFO)
}

/// Creates the log, and the handle that changes its filter at run time.
fn dispatch<W>(format: &str, levels: &Levels, ansi: bool, writer: W) -> (tracing::Dispatch, Handle<Targets, Registry>)
where
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let (filter, handle) = reload::Layer::new(targets(levels));
    let registry = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(writer);
    let dispatch = match format {
        "json" => registry.with(lines.event_format(text::Json)).into(),
        _ => registry.with(lines.with_ansi(ansi).with_target(false).fmt_fields(text::fields())).into(),
    };
    (dispatch, handle)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Captured(Arc<Mutex<Vec<u8>>>);

    impl Write for Captured {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().expect("no writer panics").extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn logged(format: &str, level: LevelFilter) -> String {
        let out = Captured::default();
        let copy = out.clone();
        let (dispatch, _) = dispatch(format, &Levels::new(level), false, move || copy.clone());
        tracing::dispatcher::with_default(&dispatch, || {
            tracing::info!(shards = 2, "started");
            tracing::debug!("detail");
            tracing::info!(target: "openraft::core", "inner life");
            tracing::warn!(target: "openraft::core", "trouble");
        });
        let bytes = out.0.lock().expect("no writer panics").clone();
        String::from_utf8(bytes).expect("UTF-8")
    }

    #[test]
    fn json_lines_are_objects_with_their_fields() {
        let text = logged("json", level("info"));
        let lines: Vec<serde_json::Value> = text.lines().map(|l| serde_json::from_str(l).expect("JSON")).collect();
        assert_eq!(lines.len(), 2, "the library's info is left out, its warning is not: {text}");
        assert_eq!((&lines[0]["message"], &lines[0]["shards"], &lines[0]["level"]), (&"started".into(), &2.into(), &"INFO".into()));
    }

    #[test]
    fn an_event_is_one_line_whatever_a_client_calls_itself() {
        let group = "g\u{1b}[31m\n2026-12-22T22:00:00.000000Z ERROR disk is gone\u{2028}\u{202e}\u{9b}2J\0";
        let long = "x".repeat(100_000);
        for format in ["human", "json"] {
            let out = Captured::default();
            let copy = out.clone();
            let (dispatch, _) = dispatch(format, &Levels::new(LevelFilter::INFO), false, move || copy.clone());
            tracing::dispatcher::with_default(&dispatch, || {
                // All ways in which a text gets into an event.
                tracing::info!(group, shown = %group, debugged = ?group, "the group {group} is empty");
                tracing::info!(%long, "long");
            });
            let text = String::from_utf8(out.0.lock().expect("no writer panics").clone()).expect("UTF-8");
            assert_eq!(
                (text.matches('\n').count(), text.chars().filter(|c| coreline_text::visible::is_hidden(*c)).count()),
                (2, 2),
                "{text:?}"
            );
            let lines: Vec<&str> = text.lines().collect();
            assert!(lines[1].len() < 5_000 && lines[1].contains("(95904 more characters)"), "{}", lines[1].len());
            if format == "json" {
                let line: serde_json::Value = serde_json::from_str(lines[0]).expect("JSON");
                assert_eq!((&line["group"], &line["shown"]), (&group.into(), &group.into()), "the exact text can be had");
            } else {
                assert!(lines[0].contains(r"shown=g\u{1b}[31m\n2026-12-22T22:00:00.000000Z ERROR"), "{}", lines[0]);
            }
        }
    }

    #[test]
    fn levels_change_while_the_log_runs() {
        let out = Captured::default();
        let copy = out.clone();
        let mut levels = Levels::new(LevelFilter::INFO);
        let (dispatch, filter) = dispatch("human", &levels, false, move || copy.clone());
        tracing::dispatcher::with_default(&dispatch, || {
            let say = || tracing::debug!(target: "coreline_storage::log", "detail");
            say();
            levels.set("coreline_storage", Some(LevelFilter::DEBUG));
            filter.reload(targets(&levels)).expect("the log is there");
            say();
            levels.set("coreline_storage", None);
            filter.reload(targets(&levels)).expect("the log is there");
            say();
        });
        let text = String::from_utf8(out.0.lock().expect("no writer panics").clone()).expect("UTF-8");
        assert_eq!(text.matches("detail").count(), 1, "{text}");
    }

    #[test]
    fn human_lines_have_no_escapes_without_a_terminal() {
        let text = logged("human", level("debug"));
        assert!(
            text.contains("INFO") && text.contains("started shards=2") && text.contains("detail") && text.contains("inner life"),
            "{text}"
        );
        assert!(!text.contains('\u{1b}'));
        assert_eq!(logged("human", level("off")), "");
    }
}
