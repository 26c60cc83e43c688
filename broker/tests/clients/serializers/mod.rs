//! The stock serializers of three libraries against the registry, on topics that validate their records.
//!
//! A program of `broker/tests/clients/serializers-*/` takes `write|read BOOTSTRAP REGISTRY SCHEMAS [COUNT]`. `write` produces an order with
//! the library's name to each topic `FORMAT-PLACE`, where the place of the schema's name is `prefix` or `header`. An order references the
//! schema of its customer; both are in the folder `SCHEMAS`. `read` prints `COUNT` records of those topics as `{"topic","value"}`.

#[allow(dead_code)]
#[path = "../../console/api/caller.rs"]
mod caller;

use std::process::Command;

use coreline_testkit::PATIENCE;
use coreline_testkit::machine::skipped;
use coreline_testkit::nodes::report;
use coreline_testkit::toolchain::{Recipe, prepare};
use coreline_testkit::{self as testkit, Broker, namespaces, needs, process, recipes};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};

use self::caller::{Caller, LISTEN};
use crate::{CORELINE, coreline};

const SCHEMAS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/serializers/schemas");
const QUICK_GROUPS: [&str; 4] = ["--set", "offsets.topic.num.partitions=2", "--set", "group.initial.rebalance.delay.ms=0"];

/// Compiling all modules of these packages would take longer than the test.
static PYTHON: Recipe = Recipe {
    folder: "serializers-python",
    needs: recipes::PYTHON.needs,
    build: &[
        recipes::PYTHON.build[0],
        &["venv/bin/pip", "install", "-q", "--no-compile", "--only-binary=:all:", "--require-hashes", "-r", "requirements.txt"],
    ],
    run: recipes::PYTHON.run,
};

/// The types are checked here, because that needs the installed packages.
static NODE: Recipe = Recipe {
    folder: "serializers-node",
    needs: recipes::NODE.needs,
    build: &[&["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts"], &["node", "node_modules/typescript/bin/tsc"]],
    run: recipes::NODE.run,
};

static JEST: Recipe =
    Recipe { run: &["node", "./node_modules/jest/bin/jest.js", "--config", "./jest.config.js", "--runInBand", "--forceExit"], ..NODE };

static GO: Recipe = Recipe {
    folder: "serializers-go",
    needs: recipes::FRANZ.needs,
    build: &[&["go", "vet", "-mod=readonly", "."], &["go", "build", "-mod=readonly", "-o", "serializers", "."]],
    run: &["./serializers"],
};

/// Returns its standard output and its standard error.
fn run(program: &[String], arguments: &[&str]) -> (String, String) {
    let mut command = Command::new(&program[0]);
    command.args(&program[1..]).args(arguments).env("NO_PROXY", "*").env("no_proxy", "*");
    let output = process::run(&mut command, PATIENCE).unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(output.status.success(), "{program:?} {arguments:?}: {out}\n{err}");
    (out, err)
}

fn order(writer: &str) -> Value {
    json!({ "writer": writer, "amount": 7, "customer": { "name": "Zoë" } })
}

/// Each library writes, and so does HTTP produce. Then each reads all, and so does HTTP consume.
fn exchange(libraries: &[(&str, &'static Recipe)]) {
    let programs: Vec<_> = libraries.iter().filter_map(|(name, recipe)| Some((*name, prepare(recipe)?))).collect();
    if programs.is_empty() {
        return;
    }
    let data = testkit::dir();
    let broker = Broker::start(CORELINE, data.path(), &[&QUICK_GROUPS[..], &["--shards", "1", "--set", LISTEN]].concat());
    let caller = Caller::of(&broker.log.text());
    let (bootstrap, registry) = (broker.addr.to_string(), format!("http://{}", caller.address));
    let formats = [("avro", "avro"), ("protobuf", "protobuf"), ("json", "jsonschema")];
    let topics: Vec<(String, &str)> =
        formats.iter().flat_map(|(name, format)| ["prefix", "header"].map(|place| (format!("{name}-{place}"), *format))).collect();
    for (topic, _) in &topics {
        coreline(&bootstrap, &["topic", "create", topic, "-c", "confluent.value.schema.validation=true"], "").unwrap();
    }
    for (_, program) in &programs {
        run(program, &["write", &bootstrap, &registry, SCHEMAS]);
    }
    let mut orders: Vec<Value> = programs.iter().map(|(name, _)| order(name)).collect();
    orders.push(order("http"));
    for (topic, format) in &topics {
        let id = caller.get(&format!("/subjects/{topic}-value/versions/latest")).ok()["id"].clone();
        let body = json!({ "value_schema_id": id, "value_message": "shop.Order", "records": [{ "value": order("http") }] });
        caller.in_format(format).post(&format!("/topics/{topic}"), body).ok();
        let read = caller.in_format(format).get(&format!("/topics/{topic}/partitions/0/records")).ok();
        let records = read["records"].as_array().unwrap();
        assert_eq!(Vec::from_iter(records.iter().map(|record| record["value"].clone())), orders, "{topic}");
        for record in &records[..programs.len()] {
            assert_eq!(record["headers"][0]["name"] == "__value_schema_id", topic.ends_with("header"), "{topic}: {record}");
        }
    }
    for (name, program) in &programs {
        let (printed, _) = run(program, &["read", &bootstrap, &registry, SCHEMAS, &(topics.len() * orders.len()).to_string()]);
        let read: Vec<Value> = printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        for (topic, _) in &topics {
            let values = read.iter().filter(|record| record["topic"] == **topic).map(|record| record["value"].clone());
            assert_eq!(values.collect::<Vec<_>>(), orders, "{name} reads {topic}");
        }
    }
}

#[test]
fn pythons_serializers_and_http_read_each_others_records() {
    exchange(&[("python", &PYTHON)]);
}

#[test]
#[ignore = "long: installs the serializers of three libraries"]
fn the_serializers_of_three_libraries_read_each_others_records() {
    exchange(&[("python", &PYTHON), ("javascript", &NODE), ("go", &GO)]);
}

#[test]
#[ignore = "long: installs the package, and needs root for a network of its own"]
fn the_end_to_end_tests_of_confluents_javascript_package_pass() {
    needs!("ip");
    namespaces::on_own_thread(|| {
        let Some(jest) = prepare(&JEST) else { return };
        // Those tests have fixed ports, on which this host may run something else.
        if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
            return skipped(&format!("this machine allows no network namespaces: {error}"));
        }
        namespaces::run(Command::new("ip").args(["link", "set", "lo", "up"])).unwrap();
        let (files, _) = run(&jest, &["--listTests"]);
        assert!(files.lines().count() >= 3, "{files}");
        // Each has a registry of its own. Two of them send one schema in different layouts, and the first would be served to both.
        for file in files.lines() {
            let (data, mut command) = (testkit::dir(), testkit::command(CORELINE));
            command
                .current_dir(&data)
                .args(["serve", "--shards", "1", "--http-listen", "127.0.0.1:8081", "--set", "journal.memory.dir="])
                .args(QUICK_GROUPS);
            let _broker = Broker::run(command);
            let (_, said) = run(&jest, &["--runTestsByPath", file]);
            let summary = said.lines().find(|line| line.starts_with("Tests:")).unwrap();
            assert!(summary.contains("passed") && !summary.contains("skipped"), "{said}");
            report(summary);
        }
    });
}
