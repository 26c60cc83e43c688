//! Changes of settings that would delete records: the count, `--execute`, and protected topics. Also what a repeated command says.

use coreline_testkit::cli::{self, Ran};
use coreline_testkit::client::text;
use coreline_testkit::frames::{ask, connect};
use coreline_testkit::nodes::Cluster;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::{
    AlterConfigsRequest, IncrementalAlterConfigsRequest, alter_configs_request as whole, incremental_alter_configs_request as single,
};
use serde_json::{Value, json};

use crate::CORELINE;
use crate::backup::{records, run};
use crate::catch_up::catch_up;

const DAY_MS: i64 = 86_400_000;
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

fn start(nodes: usize) -> Cluster {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.arguments = ["--set", "log.retention.check.interval.ms=100"].map(String::from).into();
    if nodes == 1 {
        let node = cluster.add();
        cluster.spawn(node);
        cluster.wait_until_whole();
    } else {
        cluster.found(nodes);
    }
    cluster
}

fn ran(cluster: &Cluster, line: &str) -> Ran {
    cli::run(CORELINE, cluster.address(0), &Vec::from_iter(line.split(' ')), "")
}

fn row(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str::<Value>(&run(cluster, &format!("{line} --json"))).unwrap()[0].take()
}

/// Ten keys in turn. Records that are more than a week apart get segments of their own.
fn produce(cluster: &Cluster, topic: &str, count: usize, days_old: i64) {
    let timestamp = coreline_cli::now_ms() - days_old * DAY_MS;
    let line = |n: usize| format!("{}\n", json!({ "key": (n % 10).to_string(), "value": "v", "timestamp": timestamp }));
    cluster.try_coreline(0, &["produce", topic, "-f", "json"], &(0..count).map(line).collect::<String>()).unwrap();
}

/// The error code of each change in one IncrementalAlterConfigs request.
fn incremental(cluster: &Cluster, node: usize, changes: &[(i8, &str, &str, Option<&str>)]) -> Vec<ErrorCode> {
    let resource = |(kind, name, key, value): &(i8, &str, &str, Option<&str>)| {
        let config = single::AlterableConfig::default().with_name(text(key)).with_value(value.map(text));
        let resource = single::AlterConfigsResource::default().with_resource_type(*kind).with_resource_name(text(name));
        resource.with_configs(vec![config.with_config_operation(value.is_none().into())])
    };
    let request = IncrementalAlterConfigsRequest::default().with_resources(changes.iter().map(resource).collect());
    let response = ask(&mut connect(cluster.address(node).parse().unwrap()), 1, &request);
    response.responses.iter().map(|result| ErrorCode::from_code(result.error_code)).collect()
}

#[test]
fn a_change_that_deletes_says_how_many_and_needs_execute_and_a_harmless_one_does_not() {
    let mut cluster = start(1);
    run(&cluster, "config set broker all log.retention.ms=90d");
    run(&cluster, "topic create t -p 1 -c retention.ms=-1");
    run(&cluster, "topic create follows -p 1");
    for (count, days_old) in [(70, 100), (200, 30), (30, 0)] {
        produce(&cluster, "t", count, days_old);
    }
    produce(&cluster, "follows", 40, 30);
    let one_broker = format!("config set broker {} log.retention.bytes=0", cluster.id(0));
    for (line, said) in [
        ("topic alter t --set retention.ms=7d", "270 records of topic 't' at once, by retention.ms=604800000"),
        ("topic alter t --set retention.ms=14", "300 records"),
        ("config set topic t retention.bytes=1", "270 records"),
        ("topic alter t --set cleanup.policy=compact", "300 records of topic 't' when compaction reaches them"),
        ("topic alter t --set retention.ms=2m", "270 records of topic 't' at once, and up to 30 more as they expire in the next 5 minutes"),
        ("config set broker all log.retention.ms=1m", "40 records of topic 'follows' as they expire"),
        ("topic alter follows --set retention.ms=1d", "40 records of topic 'follows' at once"),
        (one_broker.as_str(), "340 records"),
    ] {
        ran(&cluster, line).fails_with(1, &[said, "nothing was changed", "--execute"]);
        ran(&cluster, &format!("{line} --dry-run")).fails_with(0, &[said]);
    }
    // These came late, so an inherited retention counts from their arrival.
    for (line, later) in [("config set broker all log.retention.ms=1d", 40), ("topic alter t --unset retention.ms", 300)] {
        let said = ran(&cluster, &format!("{line} --dry-run")).fails_with(0, &[&format!("later on, up to {later} records go sooner")]);
        assert!(!said.contains("--execute"), "{said}");
    }
    assert_eq!(run(&cluster, "config get topic t retention.ms"), "-1\n");
    for line in ["topic alter t --set retention.ms=200d --set retention.bytes=1GiB", "config set broker all log.retention.ms=60d"] {
        assert_eq!(ran(&cluster, line).fails_with(0, &[]), "");
    }
    assert_eq!(row(&cluster, "topic alter t --set retention.ms=50d --execute")["deletes"]["records"], 70);
    cluster.wait_for("retention", |cluster| match records(cluster, "t").len() {
        230 => Ok(()),
        left => Err(format!("{left} records")),
    });
    assert_eq!(records(&cluster, "follows").len(), 40);
    run(&cluster, "config set broker all log.retention.bytes=0 --execute");
    for line in ["topic alter t --unset retention.bytes", "config unset topic t retention.bytes"] {
        ran(&cluster, line).fails_with(1, &["230 records", "nothing was changed"]);
    }
}

#[test]
fn a_protected_topic_refuses_every_client_on_every_node_but_only_what_lets_records_go() {
    let mut cluster = start(3);
    run(&cluster, "config set broker all log.retention.ms=90d");
    run(&cluster, "topic create t -p 6 -r 1 -c delete.protection.enable=true");
    run(&cluster, "topic create own -r 1 -c delete.protection.enable=true -c retention.ms=-1");
    cluster.wait_until_whole();
    catch_up(&cluster);
    produce(&cluster, "t", 100, 30);
    produce(&cluster, "own", 5, 85);

    let refused = ["100 records of topic 't'", "--unset delete.protection.enable"];
    ran(&cluster, "topic alter t --set retention.ms=7d --execute").fails_with(1, &refused);
    ran(&cluster, "topic alter t --set retention.ms=7d --unset delete.protection.enable --execute").fails_with(1, &refused);
    ran(&cluster, "config set broker all log.retention.ms=7d --execute").fails_with(1, &["topic 't' go", refused[1]]);
    for line in ["topic trim t -o end", "topic trim t -o end --dry-run"] {
        ran(&cluster, line).fails_with(1, &["POLICY_VIOLATION", refused[1]]);
    }
    for node in 0..3 {
        for change in [(TOPIC, "t", "retention.bytes", Some("0")), (BROKER, "", "log.retention.ms", None)] {
            assert_eq!(incremental(&cluster, node, &[change]), [ErrorCode::PolicyViolation], "{change:?}");
        }
        // Replacing all settings removes the retention, and the protection with it.
        let resource = whole::AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name(text("own"));
        let config = whole::AlterableConfig::default().with_name(text("retention.ms")).with_value(Some(text("1000")));
        let request = AlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
        let response = ask(&mut connect(cluster.address(node).parse().unwrap()), 2, &request);
        assert_eq!(ErrorCode::from_code(response.responses[0].error_code), ErrorCode::PolicyViolation);
    }
    // Each of these alone is harmless.
    run(&cluster, "topic create fresh -r 1");
    let both = [(TOPIC, "fresh", "delete.protection.enable", Some("true")), (BROKER, "", "log.retention.bytes", Some("1000000000"))];
    run(&cluster, "topic alter t own --unset delete.protection.enable");
    assert_eq!(incremental(&cluster, 0, &both), [ErrorCode::None, ErrorCode::PolicyViolation]);
    run(&cluster, "topic alter t --set delete.protection.enable=true");
    for later in ["retention.ms=89d", "cleanup.policy=compact", "segment.ms=1h"] {
        ran(&cluster, &format!("topic alter t --set {later} --execute")).fails_with(1, &[refused[1]]);
    }
    run(&cluster, "topic alter t --set retention.ms=200d --set max.message.bytes=2000000");
    assert_eq!((records(&cluster, "t").len(), records(&cluster, "own").len()), (100, 5));

    cluster.kill(&[2]);
    cluster.wait_for("a refusal", |cluster| match ran(cluster, "topic alter t --set retention.ms=40d --execute") {
        ran if ran.err.contains("no leader can tell how many go in 2 of its partitions") && ran.code == Some(1) => Ok(()),
        ran => Err(ran.err),
    });
}

#[test]
fn a_repeated_command_says_unchanged_and_another_value_is_shown_beside_the_old_one() {
    let cluster = start(1);
    run(&cluster, "topic create t -p 1");
    for line in [
        "topic alter t --set retention.ms=1d --set min.cleanable.dirty.ratio=0.50 --set delete.protection.enable=TRUE",
        "topic alter t --unset delete.protection.enable",
        "topic add-partitions t --to 2",
        "config set broker all log.retention.ms=1d",
        "config unset broker all log.retention.ms",
        "config set group g consumer.session.timeout.ms=50s",
        "config set client-metrics apps interval.ms=60000",
        "quota set --user ann --client-id app producer_byte_rate=1MiB",
        "quota set --user ann producer_byte_rate=1MiB",
        "quota unset --user ann producer_byte_rate",
    ] {
        let statuses =
            [" --dry-run", "", " --dry-run", ""].map(|option| row(&cluster, &format!("{line}{option}"))["status"] == "unchanged");
        assert_eq!(statuses, [false, false, true, true], "{line}");
    }
    assert!(
        run(&cluster, "topic alter t --set retention.ms=2d --dry-run")
            .contains("would be changed: retention.ms from 86400000 to 172800000")
    );
    let changes = json!([{ "setting": "segment.ms", "old": "604800000", "was_default": true, "new": "5000" }]);
    assert_eq!(row(&cluster, "topic alter t --set retention.ms=1d --set segment.ms=5s")["changes"], changes);
    ran(&cluster, "schema config --compatibility FULL").fails_with(0, &["changed from BACKWARD to FULL"]);
    ran(&cluster, "schema config --compatibility FULL").fails_with(0, &["unchanged"]);
}
