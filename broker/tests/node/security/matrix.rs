//! The authorization matrix: every API and version with different rights, against what Apache Kafka 4.4.0 answered.
//!
//! `record-matrix.sh` writes `kafka-4.4-matrix.txt`. A line has one case in the versions that answer alike, and for each set of rights:
//! the error codes (`x` for those that say nothing about rights), the authorized operations, and what the answer reveals.
//!
//! | rights | |
//! |---|---|
//! | `none` | no rule |
//! | `missing` | no rule, and the topic or group does not exist |
//! | `exact`, `prefixed` | what the case needs, by name or by prefix |
//! | `but1`, `but2` | in place of that need, every operation that does not imply it |
//! | `deny1`, `deny2` | everything on `*`, and a DENY of that need by prefix |

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use coreline_testkit as testkit;
use coreline_wire::acl::{Acl, CLUSTER_NAME, Operation, Permission, ResourceType};
use coreline_wire::api::{self, ApiKey};
use kafka_protocol::messages::{DescribeClientQuotasRequest, InitProducerIdRequest, ListConfigResourcesRequest};
use uuid::Uuid;

use super::asking::{Client, coreline, everything, protected, rule, until};
use super::matrix_cases::{self, Case, GROUP, Names, TOPIC, TRANSACTIONAL_ID};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/security/kafka-4.4-matrix.txt");
const NOBODY: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const REFUSALS: [&str; 5] = ["29", "30", "31", "53", "65"];

/// Differences on purpose: the case, Kafka's answer, ours. Each must occur.
const DIFFERENT: &[(&str, &str, &str)] = &[
    // The id of a topic that may not be described is unknown. Kafka refuses it, and so tells that it exists.
    ("DeleteTopics by id", "29", "100"),
    ("Fetch", "0,29", "0,100"),
    ("Metadata by id", "0,29", "0,100"),
    ("OffsetFetch", "0,29", "0,100"),
    ("Produce", "29", "100"),
    // A topic that Metadata creates is in its answer already.
    ("Metadata creating", "0,3,ops:120,topic", "0,ops:120,topic"),
    ("Metadata creating", "0,3,ops:dd8,topic", "0,ops:dd8,topic"),
];

/// The sets of rights of a case, each at an address of its own.
fn clients(place: usize, case: &Case) -> Vec<(String, Ipv4Addr, Vec<Acl>)> {
    let name = |resource, by_prefix| match resource {
        ResourceType::Cluster => CLUSTER_NAME,
        _ if by_prefix => "m-*",
        ResourceType::Topic => case.topic,
        ResourceType::Group => case.group,
        _ => TRANSACTIONAL_ID,
    };
    let allow = |needs: &[(ResourceType, Operation)], host, by_prefix| -> Vec<Acl> {
        needs.iter().map(|&(resource, operation)| rule(host, Permission::Allow, operation, resource, name(resource, by_prefix))).collect()
    };
    let mut clients = Vec::new();
    let mut add = |rights: String, acls: &dyn Fn(Ipv4Addr) -> Vec<Acl>| {
        let host = Ipv4Addr::new(127, 1, place as u8, clients.len() as u8 + 1);
        clients.push((rights, host, acls(host)));
    };
    add("none".into(), &|_| Vec::new());
    if !case.needs.is_empty() {
        add("exact".into(), &|host| allow(case.needs, host, false));
    }
    if case.needs.iter().any(|(resource, _)| *resource != ResourceType::Cluster) {
        add("prefixed".into(), &|host| allow(case.needs, host, true));
    }
    for (number, &(resource, needed)) in (1..).zip(case.needs) {
        use Operation::*;
        let implies = |other| {
            other == needed || matches!((other, needed), (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs))
        };
        let others = resource.operations().iter().filter(|other| !implies(**other)).map(|other| (resource, *other));
        let rest: Vec<_> = case.needs.iter().copied().filter(|need| *need != (resource, needed)).chain(others).collect();
        add(format!("but{number}"), &|host| allow(&rest, host, false));
        add(format!("deny{number}"), &|host| {
            [everything(host), vec![rule(host, Permission::Deny, needed, resource, name(resource, true))]].concat()
        });
    }
    clients
}

/// What matters of an answer.
fn summary(case: &Case, names: Names, answer: &str) -> String {
    let numbers = |field: &'static str| answer.split(field).skip(1).map(|rest| rest.split([',', ' ']).next().unwrap());
    let telling = |code| if REFUSALS.contains(&code) || ["0", "3", "100"].contains(&code) { code } else { "x" };
    let mut words: Vec<String> = numbers("error_code: ").map(telling).collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect();
    let operations = numbers("authorized_operations: ").map(|bits| bits.parse::<i32>().unwrap()).filter(|bits| *bits != i32::MIN);
    if !case.name.ends_with("of all") {
        words.extend(operations.map(|bits| format!("ops:{bits:x}")));
    }
    let has_records = answer.contains("records: Some(b\"\\");
    let shown = [("topic", answer.contains(names.topic)), ("group", answer.contains(names.group)), ("records", has_records)];
    let shown = shown.into_iter().chain([("offset", answer.contains("committed_offset: 1")), ("id", answer.contains(TRANSACTIONAL_ID))]);
    words.extend(shown.filter(|(_, is_shown)| *is_shown).map(|(what, _)| what.to_owned()));
    words.join(",")
}

/// Creates what the cases name.
fn prepare(admin: &mut Client) -> Names {
    let mut names = Names { topic: TOPIC, id: admin.topic(TOPIC), group: GROUP, for_real: false };
    until("a record", || (admin.produce(TOPIC) == 0).then_some(()));
    until("a producer id", || (admin.call(4, &InitProducerIdRequest::default().with_transactional_id(None)).error_code == 0).then_some(()));
    matrix_cases::committed(admin, &mut names);
    matrix_cases::initialized(admin);
    names
}

fn ask(admin: &mut Client, client: &mut Client, case: &Case, names: Names, version: i16) -> String {
    let mut names = Names { topic: case.topic, group: case.group, ..names };
    (case.prepare)(admin, &mut names);
    summary(case, names, &(case.ask)(client, names, version))
}

/// The answers by case and version.
fn run(to: SocketAddr) -> BTreeMap<(String, i16), String> {
    let (mut admin, cases) = (Client::admin(to), matrix_cases::all());
    let names = prepare(&mut admin);
    let acls: Vec<Acl> = cases.iter().enumerate().flat_map(|(place, case)| clients(place, case)).flat_map(|(_, _, acls)| acls).collect();
    admin.add_acls(&acls);
    // Kafka applies rules after it has answered, but before it knows a later topic.
    admin.topic("later");
    let missing = Names { topic: "m-missing", id: Uuid::from_u128(77), group: "m-absent", ..names };
    let mut answers: BTreeMap<(String, i16), String> = BTreeMap::new();
    for (place, case) in cases.iter().enumerate() {
        for (rights, host, _) in clients(place, case) {
            let mut client = Client::new(to, host);
            for version in case.versions.clone() {
                let line = answers.entry((case.name.clone(), version)).or_default();
                *line += &format!(" {rights}={}", ask(&mut admin, &mut client, case, names, version));
                if rights == "none" {
                    *line += &format!(" missing={}", summary(case, missing, &(case.ask)(&mut client, missing, version)));
                }
            }
        }
    }
    answers
}

fn write(answers: &BTreeMap<(String, i16), String>) -> String {
    let answers: Vec<_> = answers.iter().collect();
    let line =
        |alike: &[(&(String, i16), &String)]| format!("{} v{}-{}:{}\n", alike[0].0.0, alike[0].0.1, alike[alike.len() - 1].0.1, alike[0].1);
    answers.chunk_by(|a, b| a.0.0 == b.0.0 && a.1 == b.1).map(line).collect()
}

fn read(text: &str) -> BTreeMap<(String, i16), String> {
    let mut answers = BTreeMap::new();
    for (head, answer) in text.lines().map(|line| line.split_once(':').unwrap()) {
        let (case, versions) = head.rsplit_once(" v").unwrap();
        let (first, last) = versions.split_once('-').unwrap();
        answers.extend((first.parse().unwrap()..=last.parse().unwrap()).map(|version| ((case.to_owned(), version), answer.to_owned())));
    }
    answers
}

#[test]
fn cve_2023_50976_every_api_and_version_is_authorized_as_by_kafka() {
    if let Ok(target) = std::env::var("CORELINE_MATRIX_TARGET") {
        return std::fs::write(RECORDED, write(&run(target.parse().unwrap()))).unwrap();
    }
    let data = testkit::dir();
    let (broker, _) = protected(data.path(), &["log.durability.class=replicated", "transaction.state.log.num.partitions=2"]);
    let (ours, kafka) = (run(broker.addr), read(&std::fs::read_to_string(RECORDED).unwrap()));
    assert!(ours.keys().eq(kafka.keys()), "the cases have changed: record them again");
    let (mut differences, mut used) = (BTreeMap::new(), BTreeSet::new());
    for ((case, ours), kafka) in ours.iter().zip(kafka.values()) {
        for (ours, kafka) in ours.split(' ').zip(kafka.split(' ')).filter(|(ours, kafka)| ours != kafka) {
            // Topics are named by id only from version 10 on.
            let may_differ = !ours.ends_with("100") || case.1 >= 10 || case.0.ends_with("by id");
            let answers = (kafka.split_once('=').unwrap().1, ours.split_once('=').unwrap().1);
            match DIFFERENT.iter().position(|(name, kafka, ours)| case.0 == *name && (*kafka, *ours) == answers && may_differ) {
                Some(place) => _ = used.insert(place),
                None => *differences.entry(case.clone()).or_insert_with(String::new) += &format!(" Kafka {kafka}, ours {};", answers.1),
            }
        }
    }
    assert!(differences.is_empty(), "\n{}", write(&differences));
    assert_eq!(used, (0..DIFFERENT.len()).collect(), "these differences do not occur any more");
    println!("{} answers compared", ours.values().map(|line| line.matches('=').count()).sum::<usize>());
}

#[test]
fn the_matrix_has_every_api_and_version() {
    // `by_user.rs` has the rights on tokens.
    let needs_login = |api: &str| api.starts_with("Sasl") || api.ends_with("Token");
    let cases = matrix_cases::all();
    for spec in api::ALL.iter().filter(|spec| !needs_login(spec.name)) {
        for version in spec.min..=spec.max {
            assert!(cases.iter().any(|case| case.key == spec.key.code() && case.versions.contains(&version)), "{} v{version}", spec.name);
        }
    }
}

/// Everything that the cases could change, as the administrator sees it.
fn state(admin: &mut Client, to: SocketAddr) -> Vec<String> {
    let commands =
        ["topic describe m-*", "group lag", "transaction list --json", "user list", "config list", "config list broker-logger 1"];
    let mut state: Vec<String> = commands.map(|line| super::asking::ok(to, line)).into();
    state.push(format!("{:?}", admin.call(3, &matrix_cases::describe_acls(None))));
    state.push(format!("{:?}", admin.call(1, &DescribeClientQuotasRequest::default())));
    state.push(format!("{:?}", admin.call(1, &ListConfigResourcesRequest::default())));
    state
}

#[test]
fn a_user_without_rights_learns_nothing_and_changes_nothing() {
    let data = testkit::dir();
    let (broker, mut admin) = protected(data.path(), &[]);
    let names = Names { for_real: true, ..prepare(&mut admin) };
    let missing = Names { topic: "m-missing", id: Uuid::from_u128(77), group: "m-absent", ..names };
    let (before, mut nobody) = (state(&mut admin, broker.addr), Client::new(broker.addr, NOBODY));
    for case in matrix_cases::all().iter().filter(|case| !case.needs.is_empty() && case.key != ApiKey::DescribeCluster.code()) {
        for version in case.versions.clone() {
            let [of_existing, of_missing] = [names, missing].map(|names| (case.ask)(&mut nobody, names, version));
            let masked = of_missing
                .replace(missing.topic, TOPIC)
                .replace(missing.group, GROUP)
                .replace(&missing.id.to_string(), &names.id.to_string());
            assert_eq!(of_existing, masked, "{} v{version} tells what exists", case.name);
            assert!(!of_missing.contains(TOPIC) && !of_missing.contains(GROUP), "{} v{version}: {of_missing}", case.name);
            let said = summary(case, names, &of_existing);
            let is_listing =
                case.name.ends_with("of all") || [ApiKey::ListGroups, ApiKey::DescribeLogDirs].map(ApiKey::code).contains(&case.key);
            assert!(
                is_listing || said.split(',').any(|code| REFUSALS.contains(&code) || code == "100"),
                "{} v{version}: {said}",
                case.name
            );
        }
    }
    assert_eq!(state(&mut admin, broker.addr), before);
    assert_eq!(
        coreline(broker.addr, "acl check ANONYMOUS describe cluster --host 127.0.0.2"),
        (1, "denied: no ACL allows it\n".to_owned())
    );
}
