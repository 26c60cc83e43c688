//! Documents that repeat what the code says: the README's test command, and the tables of APIs, settings, metrics and limits.

use coreline_dataplane::metrics::registry;
use coreline_health::health::limits;
use coreline_metadata::config::{BROKER_KEYS, TOPIC_KEYS, print};
use coreline_wire::api;

use crate::source::{documents, root};

pub(crate) const RULE: &str = "What a document says twice is generated from the code. Run `CORELINE_UPDATE_DOCS=1 cargo test --test tidy`, read the \
difference, and commit it. Think: does the change belong into the notes of the next version?";

/// Checks all of them, or rewrites them when `CORELINE_UPDATE_DOCS` is set.
pub(crate) fn check() -> Vec<String> {
    let update = std::env::var_os("CORELINE_UPDATE_DOCS").is_some();
    let mut complaints = Vec::new();
    let mut document = |name: &str, make: &dyn Fn(&str) -> Result<String, String>| {
        let path = root().join(name);
        let present = std::fs::read_to_string(&path).unwrap_or_default();
        match make(&present) {
            Err(complaint) => complaints.push(format!("{name}: {complaint}")),
            Ok(wanted) if wanted == present => {}
            Ok(wanted) if update => std::fs::write(&path, wanted).expect("the document can be written"),
            Ok(wanted) => complaints.push(format!("{name}: {}", first_difference(&present, &wanted))),
        }
    };
    document("broker/README.md", &|text| replaced(text, "api-table", &api_table()));
    document("broker/docs/reference/config.md", &|text| replaced(text, "settings", &print::docs()));
    document("broker/docs/reference/metrics.md", &|text| replaced(text, "metrics", &metric_table()));
    document("broker/docs/reference/limits.md", &|text| replaced(text, "limits", &limit_table()?));
    let read = |name: &str| std::fs::read_to_string(root().join(name)).unwrap_or_default();
    complaints.extend(own_marks(&read("broker/tests/config/kafka-4.4.tsv")));
    complaints.extend(test_command(&read("README.md"), &read(".ci/run")));
    complaints.extend(unlisted_metrics("metrics/registry.rs", &read("broker/server/dataplane/src/metrics/registry.rs")));
    // The release notes name what is withdrawn.
    complaints.extend(
        documents().iter().filter(|(path, _)| !path.ends_with("releases.md")).flat_map(|(path, text)| unlisted_metrics(path, text)),
    );
    complaints
}

/// The table of served APIs.
fn api_table() -> String {
    let mut out = String::from("| key | API | versions |\n|---|---|---|\n");
    for spec in api::ALL {
        let served = if spec.min == spec.max { spec.min.to_string() } else { format!("{}-{}", spec.min, spec.max) };
        out.push_str(&format!("| {} | {} | {served} |\n", spec.key.code(), spec.name));
    }
    out
}

fn metric_table() -> String {
    let mut all = registry::declared();
    all.sort_by_key(|metric| metric.name);
    let section = |(title, kind): (&str, &str)| {
        let of_kind = all.iter().filter(|metric| metric.kind.name() == kind);
        let rows = String::from_iter(of_kind.map(|metric| format!("| `{}` | {} |\n", metric.name, metric.help.trim())));
        format!("## {title}\n\n| metric | meaning |\n|---|---|\n{rows}")
    };
    [("Counters", "counter"), ("Gauges", "gauge"), ("Histograms", "histogram")].map(section).join("\n")
}

fn limit_table() -> Result<String, String> {
    let mut out = String::from("| `limit` | counts | for each | default | at the limit | what to do |\n|---|---|---|---|---|---|\n");
    for limit in limits::ALL {
        let default_of = |name: &&str| {
            let key =
                BROKER_KEYS.iter().find(|key| key.name == *name).ok_or(format!("the limit {} names no setting: {name}", limit.name))?;
            Ok(key.default_value().to_string())
        };
        let defaults = limit.settings.iter().map(default_of).collect::<Result<Vec<String>, String>>()?;
        let default = match limit.name {
            "connection_files" => "see [sizing](../operate/sizing.md#budgets)".to_owned(),
            "producers" => coreline_storage::log::producer_state::PRODUCERS_MAX.to_string(),
            "delegation_tokens_of_user" => "a tenth of the cluster's".to_owned(),
            "share_partitions" => format!("its share of {}", defaults[0]),
            "scrub_seconds" => "the interval, a week".to_owned(),
            _ => Vec::from_iter(defaults.into_iter().filter(|text| !text.is_empty())).join(", "),
        };
        let scope = format!("{:?}", limit.scope).to_lowercase();
        out += &format!("| `{}` | {} | {scope} | {default} | {} | {} |\n", limit.name, limit.counts, limit.beyond, limit.advice());
    }
    Ok(out)
}

/// Names of metrics that the table lacks: a wrong one in an alert, or a declaration that `registry::declared` has missed.
fn unlisted_metrics(path: &str, text: &str) -> Vec<String> {
    let all = registry::declared();
    // With the colons, which tell a module's path from a metric.
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"_:".contains(c));
    let named = words.filter(|word| word.strip_prefix("coreline_").is_some_and(|rest| rest.contains('_') && !rest.contains(':')));
    // The load tester's own test holds these against what `watch` exports.
    let named = named.filter(|word| !word.starts_with("coreline_watch_"));
    let declared = text.split(" name: \"").skip(1).filter_map(|rest| rest.split('"').next());
    let unlisted = named.chain(declared).filter(|name| all.iter().all(|metric| metric.name != *name));
    unlisted.map(|name| format!("{path}: {name} is not among the metrics of `registry::declared`")).collect()
}

/// Settings of brokers and topics whose mark "Coreline's own" contradicts `listing`, in which Kafka has described its settings.
fn own_marks(listing: &str) -> Vec<String> {
    // Kafka has these, but its listing leaves them out.
    let unlisted = [
        "super.users",
        "allow.everyone.if.no.acl.found",
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "internal.segment.bytes",
    ];
    let of_kafka: Vec<&str> = listing.lines().filter_map(|line| line.split('\t').nth(1)).chain(unlisted).collect();
    let mut complaints = Vec::new();
    // Confluent's settings are neither Kafka's nor Coreline's, and their names say so.
    for key in BROKER_KEYS.iter().chain(TOPIC_KEYS).filter(|key| !key.name.starts_with("confluent.")) {
        let is_own = !of_kafka.contains(&key.name);
        if is_own != key.doc_text().contains("Coreline's own") {
            let remedy = if is_own { "Kafka lacks it, so end its comment with" } else { "Kafka has it, so its comment must not say" };
            complaints.push(format!("the setting {}: {remedy} \"Coreline's own.\"", key.name));
        }
    }
    complaints
}

/// The text with the block between `<!-- NAME -->` and `<!-- /NAME -->` replaced.
fn replaced(text: &str, name: &str, block: &str) -> Result<String, String> {
    let (open, close) = (format!("<!-- {name} -->\n"), format!("<!-- /{name} -->"));
    let missing = || format!("has no block from {} to {close}", open.trim());
    let (before, rest) = text.split_once(&open).ok_or_else(missing)?;
    let (_, after) = rest.split_once(&close).ok_or_else(missing)?;
    Ok(format!("{before}{open}{block}{close}{after}"))
}

/// `.ci/run` runs exactly the test command that the README gives first.
fn test_command(readme: &str, script: &str) -> Vec<String> {
    match readme.lines().map(str::trim).find(|line| line.starts_with("cargo test")) {
        None => vec!["README.md: gives no `cargo test` command on a line of its own".into()],
        Some(command) if script.lines().any(|line| line == command) => Vec::new(),
        Some(command) => vec![format!(".ci/run: does not run the README's test command `{command}` as a line of its own")],
    }
}

fn first_difference(present: &str, wanted: &str) -> String {
    let line = present.lines().zip(wanted.lines()).position(|(a, b)| a != b).unwrap_or(present.lines().count().min(wanted.lines().count()));
    let show = |text: &str| text.lines().nth(line).unwrap_or("(end)").to_string();
    format!("line {}: has {:?}, the code says {:?}", line + 1, show(present), show(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_or_missing_block_is_found() {
        let text = "a\n<!-- t -->\nold\n<!-- /t -->\nb\n";
        assert_eq!(replaced(text, "t", "new\n").as_deref(), Ok("a\n<!-- t -->\nnew\n<!-- /t -->\nb\n"));
        assert!(replaced("a\n", "t", "new\n").is_err());
        assert!(first_difference("a\nb\n", "a\nc\n").contains("line 2"));
    }

    #[test]
    fn a_test_command_that_ci_does_not_run_is_found() {
        let readme = "x\n```sh\ncargo test --workspace\n```\ncargo test --test tidy\n";
        assert!(test_command(readme, "set -e\ncargo test --workspace\n").is_empty());
        assert_eq!(test_command(readme, "cargo test --workspace --quiet\n").len(), 1);
        assert_eq!(test_command("run the tests", "cargo test\n").len(), 1);
    }

    #[test]
    fn a_metric_that_the_table_lacks_is_found() {
        assert!(unlisted_metrics("a", "`coreline_open_listeners > 0`, coreline_broker::log_level, coreline_*.deb").is_empty());
        assert_eq!(unlisted_metrics("a", "increase(coreline_gone_total[1m]) MetricSpec { name: \"kafka_new\" }").len(), 2);
    }

    #[test]
    fn a_missing_or_wrong_mark_of_an_own_setting_is_found() {
        let complaints = own_marks("BROKER\tshards\nBROKER\tlog.dirs\n");
        let about = |start: &str| complaints.iter().any(|complaint| complaint.starts_with(start));
        assert!(about("the setting shards: Kafka has it") && about("the setting listeners: Kafka lacks it"));
        assert!(!about("the setting log.dirs:") && !about("the setting cpus:"));
    }

    #[test]
    fn the_page_of_settings_has_ten_first_then_each_once_and_those_without_effect_last() {
        fn names(text: &str) -> Vec<&str> {
            text.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect()
        }
        let page = print::docs();
        let (first, rest) = page.split_once("## Broker settings\n").expect("the heading");
        let (with_effect, last) = rest.split_once("## Broker settings without effect\n").expect("the heading");
        let by_subject = names(with_effect.split("\n## ").next().expect("a section"));
        let without_effect = names(last.split("\n## ").next().expect("a section"));
        assert_eq!(names(first).iter().filter(|name| by_subject.contains(name)).count(), 10);
        assert_eq!(by_subject.len() + without_effect.len(), BROKER_KEYS.len());
        assert!(without_effect.contains(&"log.preallocate") && !with_effect.contains("has no effect"));
    }

    #[test]
    fn the_table_has_every_api() {
        assert_eq!(api_table().lines().count(), api::ALL.len() + 2);
    }
}
