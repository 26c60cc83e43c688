//! Kafka's `server.properties` as a configuration: accepted, ignored and rejected settings, in files from different editors.

use std::path::Path;

use super::{Config, ConfigBuilder, ConfigError};

/// The file of a Kafka node that is both broker and controller.
const COMBINED: &str = "\
# The order service's test broker.
log.dirs=/srv/orders/log
log.retention.hours=24
num.partitions=3
node.id=4
process.roles=controller,broker
controller.listener.names=VOTES
controller.quorum.bootstrap.servers=orders.test:7001
listener.security.protocol.map=APPS:PLAINTEXT,VOTES:PLAINTEXT,UNUSED:SASL_SSL
listeners=APPS://:9092,VOTES://:7001
advertised.listeners=APPS://orders.test:9092,VOTES://orders.test:7001
inter.broker.listener.name=APPS
socket.request.max.bytes=50000000
num.network.threads=2
num.io.threads=6
";

fn read(text: &str) -> Result<Config, ConfigError> {
    let mut builder = ConfigBuilder::new();
    builder.file("server.properties", text);
    builder.finish()
}

fn problems(text: &str) -> Vec<String> {
    read(text).map_or_else(|error| error.0.iter().map(ToString::to_string).collect(), |_| Vec::new())
}

/// Where the only listener binds, and the address that it advertises.
fn only_listener(config: &Config) -> (String, String) {
    let [listener] = config.client_listeners() else { panic!("{:?}", config.client_listeners()) };
    let advertised = listener.advertised("0.0.0.0:9092".parse().expect("an address")).expect("advertised");
    (listener.bind_address().to_string(), advertised.to_string())
}

#[test]
fn a_file_of_kafka_is_taken_and_what_has_no_effect_is_one_sentence() {
    let config = read(COMBINED).expect("valid");
    assert_eq!((config.num_partitions, config.retention_ms()), (3, 24 * 3_600_000));
    assert_eq!(only_listener(&config), ("0.0.0.0:9092".into(), "orders.test:9092".into()));
    assert_eq!(config.data_dir().display().to_string(), "/srv/orders/log");
    let [note] = config.notes() else { panic!("{:?}", config.notes()) };
    assert!(
        note.starts_with("server.properties: these settings have no effect here: process.roles, controller.quorum.bootstrap.servers ("),
        "{note}"
    );
    assert!(note.contains("num.network.threads, num.io.threads (each shard does this work for itself"), "{note}");
    assert_eq!(config.entry("num.partitions").map(|(_, e)| e.source.to_string()).as_deref(), Some("server.properties:4"));
}

#[test]
fn a_listener_without_a_host_is_this_host_for_clients() {
    let config = read("listeners=PLAINTEXT://:9092\n").expect("valid");
    let (bound, advertised) = only_listener(&config);
    let host = advertised.strip_suffix(":9092").expect("the same port");
    assert!(bound == "0.0.0.0:9092" && !host.is_empty() && host != "0.0.0.0", "{advertised}");
    assert!(config.notes()[0].contains(host), "{:?}", config.notes());
    assert_eq!(only_listener(&read("listeners=PLAINTEXT://0.0.0.0:9092").expect("valid")), (bound, advertised));
}

#[test]
fn the_file_of_a_larger_cluster_says_what_will_not_work() {
    let config = read("default.replication.factor=3\noffsets.topic.replication.factor=3\nmin.insync.replicas=2\n").expect("valid");
    assert_eq!(config.notes().len(), 2, "{:?}", config.notes());
    assert!(config.notes()[1].ends_with("the cluster has one node: consumer groups cannot work; set it to 1"), "{:?}", config.notes());
}

#[test]
fn a_setting_of_an_earlier_release_is_passed_over() {
    let notes = read("ssl.kernel.enable=probe\n").expect("valid").notes().concat();
    assert!(notes.contains("these settings have no effect here: ssl.kernel.enable (kernel TLS was removed"), "{notes}");
}

#[test]
fn what_protects_and_what_cannot_be_is_refused_all_at_once() {
    let text = "listeners=SAFE://:9092\nssl.engine.factory.class=a.B\nssl.client.auth=none\nauthorizer.class.name=org.example.Authorizer\n\
                log.dirs=/a,/b,/a/\nprocess.roles=controller\nlog.retention.huors=3\nnum.partitions=3 # three\ncruise.control.metrics.reporter.topic=x\n";
    let expected = [
        ("1: listeners: listener SAFE has no protocol", "listener.security.protocol.map"),
        ("6: process.roles: is the configuration of a controller alone", "use the broker's file"),
        ("2: ssl.engine.factory.class: has no effect here (there are no Java", "remove this line if that"),
        ("4: authorizer.class.name: Java classes cannot be loaded", "StandardAuthorizer is built in"),
        ("5: log.dirs: names /a/", "twice"),
        ("7: log.retention.huors: unknown key", "log.retention.hours?"),
        ("8: num.partitions: It takes a 32-bit integer", "a comment needs a line of its own"),
    ];
    let found = problems(text);
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (start, part) in expected {
        assert!(
            found.iter().any(|line| line.starts_with(&format!("server.properties:{start}")) && line.contains(part)),
            "{start}: {found:#?}"
        );
    }
}

#[test]
fn two_names_for_one_setting_are_one() {
    let config = read("broker.id=7\nlog.dir=/a\n").expect("valid");
    assert_eq!((config.node_id, config.log_dirs.as_str()), (7, "/a"));
    let config = read("broker.id=-1\nlog.dir=/a\nlog.dirs=/b,\n").expect("valid");
    assert_eq!((config.node_id, config.log_dirs.as_str()), (1, "/b"));
}

#[test]
fn whatever_saved_the_file_it_is_read_alike() {
    let dir = tempfile::tempdir().expect("a directory");
    let toml = "# a comment\nnum.partitions = 3\n[log]\nretention.hours = 24\n";
    for (name, clean) in [("server.properties", COMBINED), ("coreline.toml", toml)] {
        let path = dir.path().join(name);
        let load = |bytes: &[u8]| {
            std::fs::write(&path, bytes).expect("written");
            Config::load(Some(&path), &[], &[])
        };
        let wanted = load(clean.as_bytes()).expect("valid");
        assert_eq!(wanted.num_partitions, 3);
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let windows = clean.replace('\n', "\r\n");
        for (form, bytes) in [
            ("windows", windows.clone().into_bytes()),
            ("macintosh", clean.replace('\n', "\r").into_bytes()),
            ("mark", [b"\xEF\xBB\xBF", windows.as_bytes()].concat()),
            ("utf-16", [&[0xFF, 0xFE], &utf16(&windows)[..]].concat()),
            ("blanks at the end", clean.replace('\n', "  \t\n").into_bytes()),
            ("no last line end", clean.trim_end().into()),
        ] {
            assert_eq!(load(&bytes), Ok(wanted.clone()), "{name}, {form}");
        }
    }
    let refused = |path: &Path| Config::load(Some(path), &[], &[]).map(|_| ()).map_err(|error| error.to_string()).expect_err("refused");
    assert!(refused(dir.path()).ends_with(": is a folder; name a file in it"));
    let empty = dir.path().join("e.toml");
    std::fs::write(&empty, "\u{FEFF}\r\n").expect("written");
    assert!(refused(&empty).contains("e.toml: is empty, perhaps because saving it failed"), "{}", refused(&empty));
    let latin = dir.path().join("l.toml");
    std::fs::write(&latin, b"# caf\xE9\n").expect("written");
    assert!(refused(&latin).ends_with("l.toml:1: is not UTF-8 (byte 0xE9): save the file as UTF-8"), "{}", refused(&latin));
}
