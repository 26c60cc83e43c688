//! What applications and tools call when they start, with the releases that people have installed: the newest of each client and the oldest
//! still in wide use. Each makes the calls of `start/calls.rs` and gets the answers that Apache Kafka 4.3.1 gives. MirrorMaker 2 copies
//! from one broker to another.
//!
//! The matrix of clients and calls is printed, and `broker/tests/clients/README.md` has it: `CORELINE_UPDATE_DOCS=1 cargo test -p
//! coreline-broker --test clients start::` writes it. The variables of `interop/mod.rs` hold here too: `CORELINE_INTEROP_TARGET=kafka
//! KAFKA_LIBS=DIR` is the control.

mod calls;
mod mirror;
mod programs;

use calls::{AT_TIME, COMMITTED, RECORDS, Row, matrix};
use coreline_testkit::PATIENCE;
use coreline_testkit::harness::{Broker, Target};
use coreline_testkit::{process, recipes, toolchain};
use programs::{PROGRAMS, Program};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::CORELINE;

const TABLE: [&str; 2] = ["<!-- calls-at-start -->\n", "<!-- /calls-at-start -->"];

#[test]
fn installed_clients_get_at_start_what_kafka_gives_them() {
    let start = Instant::now();
    let commands = prepared();
    let built = start.elapsed();
    let mut broker = Broker::start_with(CORELINE, Target::from_env(), 2, &[]).expect("the broker starts");
    let first = furnish(&broker.bootstrap()).expect("the topics and the group that the clients look for");
    let results = run(&commands, &broker.bootstrap(), first + AT_TIME * 1000 - 500);
    let log = broker.log_tail();
    let (mut rows, mut failures) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(row) => {
                failures.extend(row.failures());
                rows.push(row);
            }
            Err(reason) => failures.push(reason),
        }
    }
    let table = matrix(&rows);
    let seconds = [built, start.elapsed()].map(|time| time.as_secs_f32());
    let _ = writeln!(
        std::io::stderr(),
        "start: {} clients in {:.0} s, {:.0} s of it to build them\n{table}",
        rows.len(),
        seconds[1],
        seconds[0]
    );
    let repeat = "cargo test -p coreline-broker --test clients start::installed_clients -- --nocapture";
    assert!(failures.is_empty(), "{}\n\nthe broker's last lines:\n{log}\n\nrepeat with: {repeat}", failures.join("\n"));
    broker.stop().expect("the broker stops");
    documented(&table, commands.len() == PROGRAMS.len());
}

#[test]
fn mirror_maker_copies_from_one_broker_to_another() {
    let Some(command) = toolchain::prepare(&recipes::TOOLS) else { return };
    match mirror::copies(&command) {
        Ok(line) => drop(writeln!(std::io::stderr(), "start: MirrorMaker 2: {line}")),
        Err(reason) => panic!("{reason}\n\nrepeat with: cargo test -p coreline-broker --test clients start::mirror_maker -- --nocapture"),
    }
}

/// The programs whose toolchain is here, built, with their commands.
fn prepared() -> Vec<(&'static Program, Vec<String>)> {
    let folders: BTreeMap<&str, &Program> = PROGRAMS.iter().map(|program| (program.recipe.folder, program)).collect();
    thread::scope(|scope| {
        for program in folders.into_values() {
            scope.spawn(move || toolchain::prepare(program.recipe));
        }
    });
    PROGRAMS.iter().filter_map(|program| Some((program, toolchain::prepare(program.recipe)?))).collect()
}

/// Makes what the calls ask for; gives the time of the first record. The others follow a second after each other.
pub(crate) fn furnish(bootstrap: &str) -> Result<i64, String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_err(|error| error.to_string())?.as_millis() as i64;
    let first = now - 3_600_000;
    let records = tempfile::NamedTempFile::new().map_err(|error| error.to_string())?;
    let text: String = (0..RECORDS).map(|i| format!("0 {} order {i}\n", first + i * 1000)).collect();
    std::fs::write(records.path(), text).map_err(|error| error.to_string())?;
    let file = records.path().display().to_string();
    coreline(bootstrap, &["topic", "create", "start-orders", "-p", "3", "-c", "max.message.bytes=123456"])?;
    coreline(bootstrap, &["topic", "create", "start-payments", "-p", "1"])?;
    coreline(bootstrap, &["produce", "start-orders", "-f", "%p %T %v\\n", "--file", &file])?;
    coreline(bootstrap, &["offsets", "commit", "start-readers", &format!("start-orders:0={COMMITTED}")])?;
    Ok(first)
}

/// The command line of this build.
pub(crate) fn coreline(bootstrap: &str, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(CORELINE);
    let output = process::run(command.args(args).args(["--brokers", bootstrap]), PATIENCE)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(format!("coreline {} ended with {}\n{}", args.join(" "), output.status, process::tail(&output.stderr)))
}

/// The programs of each toolchain one after the other, the toolchains side by side. Results are in the order of the programs.
fn run(commands: &[(&'static Program, Vec<String>)], bootstrap: &str, time: i64) -> Vec<Result<Row, String>> {
    let mut lanes: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, (program, _)) in commands.iter().enumerate() {
        lanes.entry(program.recipe.folder).or_default().push(at);
    }
    let mut results: Vec<(usize, Result<Row, String>)> = thread::scope(|scope| {
        let lane =
            |lane: Vec<usize>| move || lane.into_iter().map(|at| (at, calls(&commands[at], bootstrap, at, time))).collect::<Vec<_>>();
        let lanes: Vec<_> = lanes.into_values().map(|each| scope.spawn(lane(each))).collect();
        lanes.into_iter().flat_map(|lane| lane.join().expect("a lane does not panic")).collect()
    });
    results.sort_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

fn calls((program, command): &(&'static Program, Vec<String>), bootstrap: &str, at: usize, time: i64) -> Result<Row, String> {
    let values = [
        ("RELEASE", program.release.to_owned()),
        ("BOOTSTRAP", bootstrap.to_owned()),
        ("LABEL", format!("client{at}")),
        ("TIME", time.to_string()),
    ];
    let words = command.iter().map(String::as_str).chain(program.args.iter().copied());
    let words: Vec<String> =
        words.map(|word| values.iter().fold(word.to_owned(), |word, (name, value)| word.replace(name, value))).collect();
    let output =
        process::run(Command::new(&words[0]).args(&words[1..]), PATIENCE).map_err(|reason| format!("{}: {reason}", words.join(" ")))?;
    let said = || format!("{}\n{}\n{}", words.join(" "), process::tail(&output.stdout), process::tail(&output.stderr));
    if !output.status.success() {
        return Err(format!("ended with {}: {}", output.status, said()));
    }
    Row::read(&output.stdout).map_err(|reason| format!("{reason}: {}", said()))
}

/// The README's table is what ran: written on demand, else compared, line by line where a toolchain is missing.
fn documented(table: &str, complete: bool) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/README.md");
    let text = std::fs::read_to_string(&path).expect("the README of the clients");
    let (before, rest) = text.split_once(TABLE[0]).expect("the README has a place for the table");
    let (present, after) = rest.split_once(TABLE[1]).expect("the table has an end");
    if std::env::var_os("CORELINE_UPDATE_DOCS").is_some() {
        assert!(complete, "a toolchain is missing: the table would lose its clients");
        std::fs::write(&path, format!("{before}{}{table}{}{after}", TABLE[0], TABLE[1])).expect("the README is written");
        return;
    }
    let same = if complete { present == table } else { table.lines().all(|line| present.lines().any(|one| one == line)) };
    assert!(same, "{} has another table of clients and calls: CORELINE_UPDATE_DOCS=1 writes it", path.display());
}
