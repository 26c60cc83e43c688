//! The layering tables: which crate may use which, which module of the broker may use which, which files do I/O.

use crate::source::Source;

pub(crate) const CRATE_RULE: &str = "Crates depend downwards, as CRATE_TABLE says. Think about the layering before you change it: wire knows bytes and no I/O, \
storage knows disks and no sockets, controller and coordinator know neither each other nor a reactor, and the bench harness measures any \
Kafka-protocol server and so never sees the broker.";

/// Crate and what it may use. The tests of any crate may use the test kit.
const CRATE_TABLE: &[(&str, &[&str])] = &[
    ("reactor", &[]),
    ("wire", &[]),
    ("text", &[]),
    ("auth", &["text"]),
    ("registry", &[]),
    ("schema", &[]),
    ("tuning", &["text"]),
    ("storage", &["wire", "reactor"]),
    ("metadata", &["wire", "text", "auth", "registry", "storage", "tier"]),
    ("controller", &["wire", "auth", "registry", "storage", "tier", "metadata"]),
    ("coordinator", &["wire", "text", "metadata"]),
    ("client", &["wire", "text", "auth", "registry"]),
    ("http", &["text", "auth", "registry"]),
    ("tier", &["wire", "http"]),
    ("health", &["wire", "text"]),
    ("balancer", &["wire", "text", "health"]),
    ("reports", &["wire", "text", "auth", "registry", "client", "http", "tier", "health", "balancer", "schema"]),
    ("transfer", &["wire", "text", "auth", "registry", "client", "http", "tier", "health", "schema", "reports"]),
    (
        "cli",
        &["wire", "text", "auth", "registry", "tuning", "client", "http", "tier", "health", "balancer", "transfer", "schema", "reports"],
    ),
    ("console", &["wire", "text", "auth", "registry", "client", "http", "tier", "health", "balancer", "schema", "reports"]),
    (
        "dataplane",
        &[
            "wire",
            "text",
            "auth",
            "registry",
            "tuning",
            "reactor",
            "storage",
            "metadata",
            "controller",
            "coordinator",
            "client",
            "http",
            "tier",
            "health",
            "balancer",
            "schema",
        ],
    ),
    ("offline", &["wire", "text", "storage", "metadata", "client", "reports", "dataplane"]),
    (
        "broker",
        &[
            "dataplane",
            "wire",
            "text",
            "auth",
            "registry",
            "tuning",
            "reactor",
            "storage",
            "metadata",
            "controller",
            "coordinator",
            "client",
            "http",
            "tier",
            "health",
            "offline",
            "balancer",
            "transfer",
            "reports",
            "cli",
            "console",
            "schema",
        ],
    ),
    ("bench-harness", &["wire", "text", "tuning", "client", "http", "health"]),
    ("testkit", &["wire", "storage"]),
];

fn allowed(krate: &str) -> &'static [&'static str] {
    CRATE_TABLE.iter().find(|(name, _)| *name == krate).map_or(&[], |(_, allowed)| allowed)
}

/// Checks the dependencies in the manifests.
pub(crate) fn manifests(manifests: &[(String, String)]) -> Vec<String> {
    let mut complaints = Vec::new();
    for (krate, text) in manifests {
        let mut is_for_tests = false;
        for line in text.lines() {
            if line.starts_with('[') {
                is_for_tests = line == "[dev-dependencies]";
            }
            let name = line.split(['=', '.', ' ']).next().unwrap_or("");
            if name.starts_with("glommio") && krate != "reactor" {
                complaints.push(format!("{krate}/Cargo.toml: glommio's timers and I/O never complete on a shard; use the reactor"));
            }
            let Some(used) = name.strip_prefix("coreline-").filter(|_| line.contains("workspace") || line.contains("path")) else {
                continue;
            };
            let used = if used == "bench" { "bench-harness" } else { used };
            if !(allowed(krate).contains(&used) || is_for_tests && used == "testkit") {
                complaints.push(format!("{krate}/Cargo.toml: must not depend on {used}"));
            }
        }
    }
    complaints
}

/// Checks the paths in a file.
pub(crate) fn crate_uses(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    for (line, text) in source.code_lines() {
        for &(folder, _) in CRATE_TABLE.iter().filter(|_| text.contains("coreline_")) {
            let name = format!("coreline_{}", folder.trim_end_matches("-harness"));
            // A folder such as `model_test/` holds only tests.
            if folder == "testkit" && source.path.contains("_test/") {
                continue;
            }
            // A crate's binary uses its own library.
            if folder != source.krate() && text.contains(&format!("{name}::")) && !allowed(source.krate()).contains(&folder) {
                complaints.push(format!("{}:{line}: uses {folder}", source.path));
            }
        }
    }
    complaints
}

pub(crate) const COMMAND_LINE_RULE: &str = "The running server does not use the command line: only `main.rs` and `start/` do. Think: what both \
need belongs below them, in broker/common/health (rules and messages), broker/common/client (Kafka requests) or broker/common/http.";

pub(crate) const COMMAND_LINE_CRATE_RULE: &str = "Only the broker's crate depends on the command line, so that the console and the load tester \
are built without it. Think: what they share with it belongs in broker/tools/reports or below, and the console runs commands through `Process`.";

/// Checks that the table lets no other crate use the command line.
pub(crate) fn command_line_dependents() -> Vec<String> {
    let others = CRATE_TABLE.iter().filter(|(krate, allowed)| *krate != "broker" && allowed.contains(&"cli"));
    others.map(|(krate, _)| format!("CRATE_TABLE lets {krate} use the command line")).collect()
}

/// Checks who in the broker names the command line, also in tests and comments.
pub(crate) fn command_line_uses(source: &Source) -> Vec<String> {
    let Some(file) = source.path.strip_prefix("broker/src/") else { return Vec::new() };
    if file == "main.rs" || file.starts_with("start/") {
        return Vec::new();
    }
    // As a whole word, because `coreline_client` begins with it.
    let names_it = |text: &str| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').any(|word| word == "coreline_cli");
    let lines = (1..).zip(source.text.lines()).filter(|(_, text)| names_it(text));
    lines.map(|(line, _)| format!("{}:{line}: uses the command line", source.path)).collect()
}

pub(crate) const MODULE_RULE: &str = "Inside the broker every folder is a layer of its own and uses only those below it: start -> cluster -> record_path -> replication -> \
transaction_lines -> peer -> net -> dispatch -> handler -> shard -> coordinator -> partition -> controller -> quorum -> telemetry -> security -> request -> quota -> tls -> config -> metadata -> runtime -> purgatory -> metrics -> spare -> nouns. There are no \
exceptions: move what is used down, pass it in, or let the upper layer call.";

/// Layers from the top. A file outside a folder may share one with others; a folder may not.
const BROKER_LAYERS: &[&[&str]] = &[
    &["main"],
    &["start"],
    &["cluster"],
    &["record_path"],
    &["replication"],
    &["transaction_lines"],
    &["peer"],
    &["net"],
    &["dispatch"],
    &["handler"],
    &["shard"],
    &["coordinator"],
    &["partition"],
    &["tier"],
    &["controller"],
    &["quorum"],
    &["telemetry"],
    &["security"],
    &["request"],
    &["quota"],
    &["tls"],
    &["config"],
    &["metadata"],
    &["fetch_session"],
    &["runtime"],
    &["purgatory"],
    &["metrics"],
    &["spare"],
    &[
        "error",
        "join",
        "program",
        "limits",
        "log_level",
        "planted",
        "protocol_text",
        "random",
        "sandbox",
        "secret",
        "stage",
        "sys",
        "time",
        "visible",
    ],
];

fn layer_of(layers: &[&[&str]], path: &str) -> Option<usize> {
    let depth = |prefix: &str| path == prefix || path.strip_prefix(prefix).is_some_and(|rest| rest.starts_with(['/', '.']));
    let fits = layers.iter().enumerate().flat_map(|(i, layer)| layer.iter().map(move |prefix| (i, *prefix)));
    fits.filter(|(_, prefix)| depth(prefix)).max_by_key(|(_, prefix)| prefix.len()).map(|(i, _)| i)
}

/// Checks every use of one module of the broker by another, in both of its crates.
pub(crate) fn broker_modules(sources: &[Source]) -> Vec<String> {
    ["broker/src/", "broker/server/dataplane/src/"].into_iter().flat_map(|root| modules(sources, root, BROKER_LAYERS)).collect()
}

/// Checks every use of one module of storage by another.
pub(crate) fn storage_modules(sources: &[Source]) -> Vec<String> {
    modules(sources, "storage/src/", STORAGE_LAYERS)
}

fn modules(sources: &[Source], root: &str, layers: &[&[&str]]) -> Vec<String> {
    let mut complaints = Vec::new();
    for source in sources {
        let Some(file) = source.path.strip_prefix(root).filter(|f| *f != "lib.rs") else { continue };
        let Some(from) = layer_of(layers, file.trim_end_matches(".rs")) else {
            complaints.push(format!("{}: belongs to no layer; add it to the table", source.path));
            continue;
        };
        for (line, module) in module_uses(source) {
            if layer_of(layers, &module).is_none_or(|to| to < from) {
                complaints.push(format!("{}:{line}: uses {module}, which lies above it", source.path));
            }
        }
        // A name that lib.rs gives out again would hide where it comes from.
        for (line, text) in source.code_lines() {
            if text.split("crate::").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_uppercase() || c == '{')) {
                complaints.push(format!("{}:{line}: name the module, not what lib.rs exports", source.path));
            }
        }
    }
    complaints
}

pub(crate) const STORAGE_RULE: &str = "Inside storage every folder is a layer of its own and uses only those below it: repair -> verify -> disks -> store -> recovery -> cleaner -> \
checkpoint -> log -> journal -> segment -> space -> data_dir, snapshot_file -> io -> nouns. There are no exceptions: move what is used down, pass it in, or \
let the upper layer call.";

/// Layers from the top. A file outside a folder may share one with others; a folder may not.
const STORAGE_LAYERS: &[&[&str]] = &[
    &["repair"],
    &["verify"],
    &["disks"],
    &["store"],
    &["recovery"],
    &["cleaner"],
    &["checkpoint"],
    &["log"],
    &["journal"],
    &["segment"],
    &["space"],
    &["data_dir", "snapshot_file"],
    &["io"],
    &["aside", "config", "error", "limits", "notify", "planted", "signal", "tally"],
];

pub(crate) const BENCH_RULE: &str = "Inside the load tester every folder is a layer of its own and uses only those below it, as BENCH_LAYERS \
says. Results, figures and reports depend on nothing that runs a load. Think: a type that a result holds belongs in result/, and the code \
that fills it stays above.";

/// Layers from the top. A file outside a folder may share one with others; a folder may not.
const BENCH_LAYERS: &[&[&str]] = &[
    &["main"],
    &["cli"],
    &["capture"],
    &["watch"],
    &["hosts"],
    &["neighbours"],
    &["compare"],
    &["slo"],
    &["run"],
    &["load"],
    &["tool"],
    &["floor"],
    &["adapter"],
    &["disk"],
    &["scenario"],
    &["guard"],
    &["target"],
    &["admin"],
    &["client"],
    &["probe"],
    // Nothing from here on runs a load.
    &["conclusion"],
    &["report"],
    &["history"],
    &["result"],
    &["stages"],
    &["cost"],
    &["objective"],
    &["stats"],
    &["clock", "cpus", "error", "identity", "interrupt", "number", "units"],
];

/// Checks every use of one module of the load tester by another.
pub(crate) fn bench_modules(sources: &[Source]) -> Vec<String> {
    modules(sources, "bench-harness/src/", BENCH_LAYERS)
}

/// Names after `crate::` or `coreline_dataplane::`, whose modules are layers of the broker too.
/// Also inside `use crate::{a, b::c};` on one or many lines.
fn module_uses(source: &Source) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let lines: Vec<(usize, &str)> = source.code_lines().collect();
    for (i, (number, text)) in lines.iter().enumerate() {
        if text.contains("coreline_coordinator::") {
            found.push((*number, "coordinator".to_owned()));
        }
        // A path in a string is the name of a logger.
        let text = text.split('"').step_by(2).collect::<String>();
        for rest in ["crate::", "coreline_dataplane::"].into_iter().flat_map(|root| text.split(root).skip(1)) {
            if let Some(group) = rest.strip_prefix('{') {
                let mut all = group.to_string();
                for (_, next) in lines[i + 1..].iter().take_while(|_| !group.contains("};")) {
                    all.push_str(next);
                    if next.contains("};") {
                        break;
                    }
                }
                let mut depth = 0;
                let top = all.chars().take_while(|c| *c != ';').filter(|c| {
                    depth += i32::from(*c == '{') - i32::from(*c == '}');
                    depth == 0
                });
                let top: String = top.collect();
                found.extend(top.split(',').map(|item| (*number, first_word(item.trim()))));
            } else {
                found.push((*number, first_word(rest)));
            }
        }
    }
    found.retain(|(_, word)| word.starts_with(|c: char| c.is_ascii_lowercase()));
    found
}

fn first_word(text: &str) -> String {
    text.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect()
}

pub(crate) const IO_RULE: &str = "Only shells name the reactor or touch sockets and files; everything else is sans-I/O and takes now, randomness and \
bytes as arguments. Think: can the decision be separated from the doing, so that only the doing stays here? If this really is a new shell, add it \
to the list.";

/// Files and folders that may name the reactor.
const REACTOR_HOMES: &[&str] = &[
    "broker/server/dataplane/src/time.rs",
    "storage/src/io/",
    "broker/server/dataplane/src/net/",
    "broker/server/dataplane/src/peer/sockets.rs",
    "broker/src/quorum/",
    "broker/server/dataplane/src/runtime/",
    "broker/src/start/",
];

/// Crates without any I/O.
const PURE_CRATES: &[&str] = &["wire", "health", "balancer"];

/// Checks who does I/O.
pub(crate) fn io_homes(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    for (line, text) in source.code_lines() {
        if text.contains("coreline_reactor::") && !REACTOR_HOMES.iter().any(|home| source.path.starts_with(home)) {
            complaints.push(format!("{}:{line}: names the reactor", source.path));
        }
        if PURE_CRATES.contains(&source.krate())
            && ["std::fs", "std::net", "SystemTime", "Instant::now", "async fn"].iter().any(|t| text.contains(t))
        {
            complaints.push(format!("{}:{line}: {} does no I/O, reads no clock and never waits", source.path, source.krate()));
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_crate_dependency_is_found() {
        let manifest = |krate: &str, text: &str| manifests(&[(krate.to_string(), text.to_string())]);
        assert_eq!(
            manifest("storage", "[package]\nname = \"coreline-storage\"\n[dependencies]\ncoreline-wire.workspace = true\n"),
            Vec::<String>::new()
        );
        assert_eq!(manifest("storage", "glommio.workspace = true\n").len(), 1);
        assert_eq!(manifest("console", "coreline-cli.workspace = true\n").len(), 1);
        assert_eq!(manifest("bench-harness", "coreline-cli.workspace = true\n").len(), 1);
        assert_eq!(manifest("wire", "coreline-storage.workspace = true\n").len(), 1);
        assert_eq!(manifest("bench-harness", "coreline-broker = { path = \"../broker\" }\n").len(), 1);
        assert_eq!(crate_uses(&Source::new("tuning/src/a.rs", "use coreline_wire::api;\n")).len(), 1);
        assert!(crate_uses(&Source::new("broker/src/a.rs", "use coreline_wire::api;\n")).is_empty());
    }

    #[test]
    fn a_use_of_the_command_line_in_the_running_server_is_found() {
        let found = |path: &str, text: &str| command_line_uses(&Source::new(path, text)).len();
        assert_eq!(found("broker/src/shard/health.rs", "use coreline_cli::health::Facts;\n"), 1);
        assert_eq!(found("broker/src/lib.rs", "pub use coreline_cli as commands;\n"), 1);
        assert_eq!(found("broker/src/net/operator.rs", "use coreline_client::local::SOCKET_NAME;\n"), 0);
        assert_eq!(found("broker/src/start/cli.rs", "use coreline_cli::help;\n"), 0);
        assert_eq!(found("broker/src/main.rs", "coreline_cli::run(&command);\n"), 0);
    }

    #[test]
    fn an_arrow_that_goes_up_is_found_in_every_spelling() {
        let up = |path: &str, text: &str| broker_modules(&[Source::new(path, text)]).into_iter().filter(|c| c.starts_with(path)).count();
        assert_eq!(up("broker/src/partition/append.rs", "use crate::net::send;\n"), 1);
        assert_eq!(up("broker/src/partition/append.rs", "let x = crate::dispatch::y();\n"), 1);
        assert_eq!(
            up("broker/src/metadata/image.rs", "use crate::{\n    stage::Stage,\n    dispatch::{a, b},\n};\n"),
            2,
            "the group and what is in it"
        );
        assert_eq!(up("broker/src/handler/fetch.rs", "use crate::partition::x;\nuse crate::metadata::y;\n"), 0);
        assert_eq!(up("broker/src/handler/fetch.rs", "use crate::start::shards::run;\n"), 1);
        assert_eq!(up("broker/src/partition/append.rs", "#[cfg(test)]\nuse a;\n// crate::net is above\n"), 0);
        assert_eq!(up("broker/src/quorum/log.rs", "use coreline_dataplane::{shard, time};\nuse coreline_coordinator::Now;\n"), 2);
        assert_eq!(up("broker/src/brand_new.rs", ""), 1, "a module without a layer is found");
    }

    #[test]
    fn folders_of_storage_are_strictly_ordered() {
        let up = |path: &str, text: &str| storage_modules(&[Source::new(path, text)]).len();
        assert_eq!(up("storage/src/log/read/reader.rs", "use crate::checkpoint::table::CheckpointFile;\n"), 1);
        assert_eq!(up("storage/src/log/read/reader.rs", "let x = crate::store::open();\n"), 1);
        assert_eq!(up("storage/src/log/read/reader.rs", "use crate::Store;\n"), 1, "a root export hides the arrow");
        assert_eq!(up("storage/src/log/read/reader.rs", "use crate::journal::Ticket;\nuse crate::io::Disk;\n"), 0);
        assert_eq!(up("storage/src/brand_new.rs", ""), 1, "a module without a layer is found");
    }

    #[test]
    fn a_result_that_uses_the_load_is_found() {
        let up = |path: &str, text: &str| bench_modules(&[Source::new(path, text)]).len();
        assert_eq!(up("bench-harness/src/result/figures.rs", "use crate::run::Progress;\n"), 1);
        assert_eq!(up("bench-harness/src/report/terminal.rs", "let x = crate::compare::blocks(1, 0);\n"), 1);
        assert_eq!(up("bench-harness/src/run/mod.rs", "use crate::result::RunResult;\n"), 0);
    }

    #[test]
    fn io_outside_the_shells_is_found() {
        assert_eq!(io_homes(&Source::new("broker/server/dataplane/src/partition/append.rs", "use coreline_reactor::sleep;\n")).len(), 1);
        assert!(io_homes(&Source::new("broker/server/dataplane/src/net/accept.rs", "use coreline_reactor::RingSocket;\n")).is_empty());
        assert_eq!(io_homes(&Source::new("wire/src/frame.rs", "let t = std::time::Instant::now();\n")).len(), 1);
        assert_eq!(io_homes(&Source::new("broker/server/balancer/src/planner.rs", "use std::fs;\n")).len(), 1);
    }
}
