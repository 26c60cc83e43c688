//! `history`: results of the same kind over time, and which figures moved. Reads the files of `--json` from any version of this program.
//!
//! Results form a series if they have the same command, scenario, changes by the command line (except durations), targets with settings,
//! and kind of CPU. For comparisons the series has the ratios with intervals and the values of A and B; for runs the figures; for searches
//! the rate. Invalid and interrupted results are listed but not compared.

mod change;
mod gate;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use coreline_tuning::text_file;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use change::{By, Change, Figure, RESULTS_MIN};

use crate::error::BenchError;
use crate::result::comparison::{CompareResult, Side};
use crate::result::figures::comparable;
use crate::result::search::{SloResult, Sure};
use crate::result::{RunResult, SCHEMA};
use crate::stats::gate::Gate;
use crate::stats::{self, Better};

/// Largest result in bytes that is read.
const FILE_BYTES_MAX: usize = 256 << 20;
/// Most files of a directory and those below it.
const FILES_MAX: usize = 10_000;
/// Most levels of directories.
const DEPTH_MAX: usize = 8;

/// All series.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Version of this schema.
    pub schema: u32,
    /// The series.
    pub series: Vec<Series>,
    /// Skipped files and directories with the reason.
    pub skipped: Vec<(String, String)>,
}

/// Results that measured the same.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Series {
    /// Command, scenario and targets.
    pub of: String,
    /// The results, from the oldest to the newest.
    pub results: Vec<Found>,
    /// Their figures.
    pub figures: Vec<Line>,
    /// The outcome of `--fail-if-worse` for the newest result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gate: Option<Gate>,
}

/// One result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Found {
    /// The file.
    pub file: String,
    /// When it was measured, milliseconds since 1970.
    pub started_unix_ms: i64,
    /// Whether it is valid; others are not compared.
    pub valid: bool,
    /// Checksums of the executables, if known: of A and B, or of the target.
    pub sha256: Vec<String>,
}

/// One figure over time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Line {
    /// Name and unit.
    pub figure: String,
    /// Whether lower or higher values are better.
    pub better: Better,
    /// Its value in each result; `None` where a result does not have it.
    pub values: Vec<Option<Figure>>,
    /// Its changes; the indices are those of the results.
    pub changes: Vec<Change>,
}

impl Line {
    /// Whether it has the values of A or of B in a comparison, and not their ratio.
    pub(crate) fn is_of_one_side(&self) -> bool {
        self.figure.ends_with(", A") || self.figure.ends_with(", B")
    }
}

/// A result from a file.
struct Read {
    of: String,
    found: Found,
    figures: Vec<(String, Better, Figure)>,
}

/// Reads results: files, and every `.json` in and below directories. A file that is not a result is an error if it was named, otherwise
/// skipped.
pub fn read(paths: &[PathBuf]) -> Result<History, BenchError> {
    let (mut all, mut skipped) = (Vec::new(), Vec::new());
    for path in paths {
        let refuse = |why: String| BenchError::Config(format!("{}: {why}", path.display()));
        let meta = fs::metadata(path).map_err(|error| refuse(error.to_string()))?;
        if !meta.is_dir() {
            all.push(read_one(path).map_err(refuse)?);
            continue;
        }
        let mut files = Vec::new();
        list(path, DEPTH_MAX, &mut files, &mut skipped).map_err(refuse)?;
        for file in files {
            match read_one(&file) {
                Ok(read) => all.push(read),
                Err(why) => skipped.push((file.display().to_string(), why)),
            }
        }
    }
    if all.is_empty() {
        let given: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
        let why = skipped.first().map_or(String::new(), |(file, why)| format!("; {file}: {why}"));
        return Err(BenchError::Config(format!("no results in {}{why}", given.join(", "))));
    }
    Ok(History { schema: SCHEMA, series: series(all), skipped })
}

/// Every `.json` in a directory and below it; unreadable directories are skipped.
fn list(dir: &Path, depth: usize, out: &mut Vec<PathBuf>, skipped: &mut Vec<(String, String)>) -> Result<(), String> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) => {
            skipped.push((dir.display().to_string(), error.to_string()));
            return Ok(());
        }
    };
    let mut entries: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    entries.sort();
    for path in entries {
        // Links to directories are not followed, because they may form a loop.
        let kind = fs::symlink_metadata(&path).map(|meta| meta.file_type());
        if kind.is_ok_and(|kind| kind.is_dir()) {
            if depth > 0 {
                list(&path, depth - 1, out, skipped)?;
            }
        } else if path.extension().is_some_and(|e| e == "json") && path.is_file() {
            out.push(path);
            if out.len() > FILES_MAX {
                return Err(format!("more than {FILES_MAX} files"));
            }
        }
    }
    Ok(())
}

/// The JSON of a result of any command.
pub(crate) fn document(path: &Path) -> Result<Value, String> {
    let meta = fs::metadata(path).map_err(|error| error.to_string())?;
    if !meta.is_file() || meta.len() > FILE_BYTES_MAX as u64 {
        return Err(format!("not a file, or larger than {FILE_BYTES_MAX} bytes"));
    }
    // Output redirected on Windows may be in UTF-16.
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let value: Value = serde_json::from_str(&text).map_err(|error| format!("no JSON: {error}"))?;
    match value.get("schema").and_then(Value::as_u64) {
        Some(schema) if schema == u64::from(SCHEMA) => Ok(value),
        Some(schema) => Err(format!("schema {schema} is not supported, only {SCHEMA}")),
        None => Err("not a result of run, compare or slo".into()),
    }
}

fn read_one(path: &Path) -> Result<Read, String> {
    let value = document(path)?;
    let has = |name: &str| value.get(name).is_some();
    let file = path.display().to_string();
    let broken = |error: serde_json::Error| format!("not a result that this program can read: {error}");
    match () {
        () if has("blocks") => serde_json::from_value(value).map_err(broken).map(|result| of_compare(file, &result)),
        () if has("timeline") => serde_json::from_value(value).map_err(broken).map(|result| of_run(file, &result)),
        () if has("trials") => serde_json::from_value(value).map_err(broken).and_then(|result| of_slo(file, &result)),
        () if has("targets") => Err("a result of neighbours, which has no history".into()),
        () => Err("not a result of run, compare or slo".into()),
    }
}

/// Changes of the scenario, except durations.
fn changed(overrides: &BTreeMap<String, String>) -> String {
    let durations = ["duration_s", "warmup_s", "warmup_max_s"];
    let kept = overrides.iter().filter(|(key, _)| !durations.contains(&key.as_str()));
    kept.map(|(key, value)| format!(" {key}={value}")).collect()
}

fn cpu(host: &Value) -> String {
    let text = |name: &str| host.get(name).and_then(Value::as_str);
    text("cpu_model").map_or(String::new(), |model| format!("; {model}, CPUs {}", text("cpus_online").unwrap_or("?")))
}

fn of_compare(file: String, result: &CompareResult) -> Read {
    let kept = if result.kept { ", servers kept" } else { "" };
    let of = format!(
        "compare {}{}: A {}, B {}{kept}{}",
        result.scenario,
        changed(&result.overrides),
        result.a.name,
        result.b.name,
        cpu(&result.host)
    );
    let mut figures = Vec::new();
    let finite = |ratio: stats::Ratio| Figure {
        value: ratio.point,
        interval: ratio.high.is_finite().then_some((ratio.low, ratio.high)),
        pairs: ratio.pairs,
    };
    for row in &result.rows {
        figures.extend(row.ratio.map(|ratio| (format!("{}, B/A", row.label()), row.better, finite(ratio))));
        for side in [Side::A, Side::B] {
            let blocks = result.blocks.iter().filter(|m| m.block.side == side && !m.block.noise && m.block.level == row.level);
            // The ratio to 1 gives the geometric mean with its interval.
            let values: Vec<(f64, f64)> = blocks.filter_map(|m| Some((1.0, *m.figures.get(&row.figure)?))).collect();
            let mean = stats::ratio(&values, result.seed);
            let of_all = |mean: stats::Ratio| {
                let point = [row.a, row.b][side as usize]?;
                Some(stats::Ratio { point, low: mean.low.min(point), high: mean.high.max(point), ..mean })
            };
            let mean = if row.of_all_records { mean.and_then(of_all) } else { mean };
            figures.extend(mean.map(|mean| (format!("{}, {side}", row.label()), row.better, finite(mean))));
        }
    }
    let started_unix_ms = result.blocks.iter().map(|m| m.started_unix_ms).min().unwrap_or(0);
    let valid = result.is_valid();
    let sha256 = [&result.a, &result.b].into_iter().filter_map(|target| target.sha256.clone()).collect();
    Read { of, found: Found { file, started_unix_ms, valid, sha256 }, figures }
}

fn of_run(file: String, result: &RunResult) -> Read {
    let host = result.host.as_ref().map_or(String::new(), cpu);
    let of = format!("run {}{}: {}{host}", result.scenario, changed(&result.overrides), result.target.name);
    let figures =
        comparable(result).into_iter().map(|f| (f.label(), f.better, Figure { value: f.value, interval: None, pairs: 0 })).collect();
    let valid = result.verdict.valid && !result.interrupted;
    let sha256 = result.target.sha256.iter().cloned().collect();
    Read { of, found: Found { file, started_unix_ms: result.started_unix_ms, valid, sha256 }, figures }
}

fn of_slo(file: String, result: &SloResult) -> Result<Read, String> {
    let started_unix_ms = result.started_unix_ms.ok_or("a search of an older version without a start time")?;
    let of = format!("slo {}{}: {}, {}{}", result.scenario, changed(&result.overrides), result.target, result.objective, cpu(&result.host));
    let rate = result.answer.rate.map(|value| ("rate records/s".to_string(), Better::Higher, Figure { value, interval: None, pairs: 0 }));
    let valid = !result.interrupted && matches!(result.answer.sure, Sure::Confirmed | Sure::LowerBound);
    let sha256 = result.target_sha256.iter().cloned().collect();
    Ok(Read { of, found: Found { file, started_unix_ms, valid, sha256 }, figures: rate.into_iter().collect() })
}

/// Groups the results into series, in order, and finds changes.
fn series(mut all: Vec<Read>) -> Vec<Series> {
    all.sort_by(|a, b| (&a.of, a.found.started_unix_ms, &a.found.file).cmp(&(&b.of, b.found.started_unix_ms, &b.found.file)));
    let mut out = Vec::new();
    for group in all.chunk_by(|a, b| a.of == b.of) {
        let mut names: Vec<(&str, Better)> = Vec::new();
        for (figure, better, _) in group.iter().flat_map(|read| &read.figures) {
            if !names.iter().any(|(known, _)| known == figure) {
                names.push((figure, *better));
            }
        }
        let line = |(figure, better): (&str, Better)| {
            let of = |read: &Read| read.figures.iter().find(|(name, _, _)| name == figure).map(|(_, _, value)| value.clone());
            let values: Vec<Option<Figure>> = group.iter().map(of).collect();
            let usable: Vec<(usize, Figure)> = values
                .iter()
                .zip(group)
                .enumerate()
                .filter_map(|(i, (value, read))| Some((i, value.clone().filter(|value| read.found.valid && value.value > 0.0)?)))
                .collect();
            let figures: Vec<Figure> = usable.iter().map(|(_, figure)| figure.clone()).collect();
            let changes = change::changes(&figures).into_iter().map(|change| Change { at: usable[change.at].0, ..change }).collect();
            Line { figure: figure.to_string(), better, values, changes }
        };
        let figures = names.into_iter().map(line).collect();
        out.push(Series { of: group[0].of.clone(), results: group.iter().map(|read| read.found.clone()).collect(), figures, gate: None });
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_of(of: &str, day: i64, valid: bool, value: f64, half: f64) -> Read {
        let found = Found { file: format!("{day}.json"), started_unix_ms: day * 86_400_000, valid, sha256: Vec::new() };
        let figure = Figure { value, interval: Some((value - half, value + half)), pairs: 10 };
        Read { of: of.into(), found, figures: vec![("p99 us".into(), Better::Lower, figure)] }
    }

    #[test]
    fn results_are_put_in_order_and_only_valid_ones_tell_a_change() {
        let all = vec![
            read_of("x", 5, true, 20.0, 1.0),
            read_of("x", 1, true, 10.0, 1.0),
            read_of("y", 2, true, 90.0, 1.0),
            read_of("x", 3, false, 500.0, 1.0),
            read_of("x", 2, true, 10.5, 1.0),
        ];
        let found = series(all);
        assert_eq!(found.iter().map(|s| (s.of.as_str(), s.results.len())).collect::<Vec<_>>(), [("x", 4), ("y", 1)]);
        let line = &found[0].figures[0];
        assert_eq!(line.values.iter().flatten().map(|f| f.value).collect::<Vec<_>>(), [10.0, 10.5, 500.0, 20.0]);
        assert_eq!(line.changes.iter().map(|c| c.at).collect::<Vec<_>>(), [3], "past the invalid one: {:?}", line.changes);
    }

    #[test]
    fn the_gate_judges_the_newest_result_against_the_valid_ones_since_the_last_change() {
        use crate::stats::gate::Outcome;
        let outcome = |results: &[(bool, f64)]| {
            let all = (1..).zip(results).map(|(day, (valid, value))| read_of("x", day, *valid, *value, 0.2)).collect();
            let mut history = History { series: series(all), ..History::default() };
            history.gate(0.1, Some("p99"));
            history.series[0].gate.as_ref().map(|gate| gate.outcome)
        };
        assert_eq!(outcome(&[(true, 10.0), (false, 13.0), (true, 13.0)]), Some(Outcome::Worse));
        assert_eq!(outcome(&[(true, 10.0), (true, 13.0), (true, 13.1)]), Some(Outcome::NotWorse));
        assert_eq!(outcome(&[(true, 10.0), (true, 11.0)]), Some(Outcome::CannotTell));
        assert_eq!([outcome(&[(true, 10.0), (false, 10.0)]), outcome(&[(true, 10.0)])], [Some(Outcome::CannotTell); 2]);
    }

    #[test]
    fn the_committed_results_are_read() {
        let dir = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/baseline"));
        let history = read(std::slice::from_ref(&dir)).unwrap_or_else(|error| panic!("{error}"));
        let reads_all_others = history.skipped.iter().all(|(_, why)| why.starts_with("a result of neighbours"));
        assert!(history.series.len() >= 10 && reads_all_others, "{:?}", history.skipped);
        let ratio = |series: &Series| series.figures.iter().any(|line| line.figure.ends_with(", B/A"));
        assert!(history.series.iter().all(ratio));
    }

    #[test]
    fn what_is_no_result_is_refused_by_name_and_skipped_in_a_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::write(&path, text).expect("writes");
            path
        };
        for (name, text, words) in [
            ("a.json", "{", "no JSON"),
            ("b.json", "{}", "not a result of run"),
            ("c.json", "{\"schema\":2,\"blocks\":[]}", "schema 2 is not supported"),
            ("d.json", "{\"schema\":1,\"blocks\":[]}", "missing field"),
            ("e.json", "{\"schema\":1}", "not a result of run"),
        ] {
            let error = read(&[write(name, text)]).expect_err(name).to_string();
            assert!(error.contains(words) && error.contains(name), "{name}: {error}");
        }
        let error = read(&[dir.path().to_path_buf()]).expect_err("none").to_string();
        assert!(error.contains("no results in"), "{error}");
        write("good.json", &serde_json::to_string(&RunResult { schema: SCHEMA, ..RunResult::default() }).expect("JSON"));
        let history = read(&[dir.path().to_path_buf()]).expect("one");
        assert_eq!((history.series.len(), history.skipped.len()), (1, 5));
        assert!(read(&[dir.path().join("nowhere")]).is_err());
    }
}
