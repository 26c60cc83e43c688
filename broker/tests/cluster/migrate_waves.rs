//! `coreline migrate` in waves: what becomes of the rules that operators change in between, and what is refused before any work.

use std::fs;

use coreline_testkit::nodes::Cluster;
use coreline_testkit::process::Ended;
use coreline_testkit::{Broker, cli, dir, frames};
use coreline_wire::ApiKey;
use coreline_wire::acl::{Acl, Operation, ResourceType};
use coreline_wire::message::import::{self, Control, ControlResponse};
use coreline_wire::record::crc32c::crc32c;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{OffsetCommitRequest, UpdateFeaturesRequest};
use kafka_protocol::protocol::StrBytes;

use crate::CORELINE;
use crate::migrate::{CUTOVER, Side, until};

fn protected() -> Side {
    Side::start("--set authorization.mode=on --set super.users=User:ANONYMOUS --set share.coordinator.state.topic.num.partitions=1")
}

fn run_all(side: &Side, lines: &[&str]) {
    lines.iter().for_each(|line| drop(side.ok(line)));
}

fn rules(side: &Side) -> String {
    ["acl list", "quota list", "config list group"].map(|line| side.ok(line)).concat()
}

/// Runs a command after its dry run, which must change nothing and list the same changes. Returns them, and all that the real run said.
#[track_caller]
fn as_announced(target: &Side, source: &Side, options: &str) -> (Vec<String>, String) {
    let changes = |text: &str, verb: &str| {
        let lines = text.lines().filter_map(|line| line.trim_start_matches("coreline: ").strip_prefix(verb));
        Vec::from_iter(lines.filter(|line| !line.starts_with("delete the copies")).map(str::to_owned))
    };
    let before = rules(target);
    let planned = changes(&target.migrate(source, &format!("{options} --dry-run")).ok(), "would ");
    assert_eq!(rules(target), before);
    let said = target.migrate(source, options).fails_with(0, &[]);
    assert_eq!(changes(&said, "will "), planned, "{said}");
    assert_eq!(planned.is_empty(), rules(target) == before);
    (planned, said)
}

fn ledger(target: &Side) -> Option<String> {
    target.ok("topic list --internal").split_whitespace().find(|word| word.starts_with("__coreline-migration-")).map(str::to_owned)
}

fn control(target: &Side, control: &Control) -> import::Imports {
    let answer = frames::ask_bytes(&mut target.broker.connect(), ApiKey::ImportControl.code(), 0, &import::encode(control));
    import::decode::<ControlResponse>(&answer).unwrap().unwrap()
}

#[test]
fn three_waves_and_a_cancel_undo_no_change_of_either_operator() {
    let source = protected();
    let target = protected();
    run_all(&source, &["topic create shop-a shop-b logs", "offsets commit live shop-a:0=0", "acl add ann --consume shop-a --group live"]);
    run_all(
        &source,
        &["acl add bob --allow read --topic logs", "acl add eve --deny read --topic *", "acl add cy --allow describe --cluster"],
    );
    run_all(&source, &["quota set --user ann producer_byte_rate=1000", "quota set --user bob producer_byte_rate=1000"]);
    source.ok("config set group live consumer.session.timeout.ms=50000");
    as_announced(&target, &source, "--once");
    assert_eq!(rules(&target), rules(&source));
    as_announced(&target, &source, &format!("{CUTOVER} --topic shop-a"));
    let (removed, said) = as_announced(&target, &source, "--cancel --exclude shop-a");
    assert!(removed.is_empty() && said.contains("no ACL, quota or group setting is removed"), "{said}");
    let health = target.ok("cluster health");
    assert!(!health.contains("locked for") && !target.ok("topic list").contains("migration"), "{health}");

    run_all(&target, &["acl remove cy --allow describe --cluster --execute", "quota set --user ann producer_byte_rate=9000"]);
    run_all(&source, &["acl remove ann --consume shop-a --group live --execute", "config unset group live consumer.session.timeout.ms"]);
    run_all(&source, &["quota set --user bob producer_byte_rate=2000", "acl add dan --deny write --topic shop-*"]);
    let (changes, said) = as_announced(&target, &source, &format!("{CUTOVER} --topic shop-b"));
    let quota = "change the quota producer_byte_rate of user=bob from 1000 to 2000";
    assert_eq!(changes, ["add the ACL 'deny User:dan write on topic shop-b'", quota]);
    for named in ["cy describe on cluster' is not copied", "user=ann stays at 9000", "ann read on group live' stays", "group 'live' stays"]
    {
        assert!(said.contains(named), "{named} in {said}");
    }

    source.ok("acl remove bob --allow read --topic logs --execute");
    run_all(&target, &["topic add-partitions shop-a --to 2", "topic shrink shop-a --to 1 --execute"]);
    let (changes, said) = as_announced(&target, &source, CUTOVER);
    assert_eq!(changes, ["remove the ACL 'allow User:bob read on topic logs'"]);
    assert!(said.contains("topic 'shop-a' is left alone"), "{said}");
    assert_eq!(ledger(&target), None, "the cutover of all topics ends the migration");
    let said = target.migrate(&source, "--dry-run").fails_with(1, &["may be in use; add --exclude shop-a"]);
    assert!(!said.contains("delete"), "{said}");
}

#[test]
fn a_first_wave_opens_neither_the_targets_own_topics_nor_its_own_to_everybody() {
    let source = protected();
    let target = Side::start("--set authorization.mode=on --set super.users=User:ANONYMOUS --set allow.everyone.if.no.acl.found=true");
    run_all(&source, &["topic create logs pay", "acl add bob --allow read --topic lo*"]);
    target.ok("topic create local");
    for options in [format!("{CUTOVER} --dry-run"), CUTOVER.to_owned()] {
        target.migrate(&source, &options).fails_with(1, &["everybody could use 1 topic without an ACL, such as 'pay'"]);
    }
    source.ok("acl add ann --allow read --topic pay");
    let (changes, said) = as_announced(&target, &source, "--once");
    assert_eq!(changes.len(), 2, "{said}");
    assert!(changes.contains(&"add the ACL 'allow User:bob read on topic logs'".to_owned()), "{said}");
    assert!(said.contains("it concerns what the target serves already"), "{said}");
    target.ok("acl remove ann --allow read --topic pay --execute");
    target.migrate(&source, CUTOVER).fails(1, "without an ACL, such as 'pay'");
    target.migrate(&source, &format!("{CUTOVER} --keep-rights")).ok();
}

#[test]
fn a_wave_waits_for_offsets_in_a_transaction_that_writes_only_to_topics_that_stay() {
    let source = Side::start("");
    let target = Side::start("");
    run_all(&source, &["topic create input t"]);
    let mut job = source.transaction("job");
    job.write_offset("input", 0).unwrap();
    let wave = format!("{CUTOVER} --topic input");
    target.migrate(&source, &format!("{wave} --cutover-timeout 1s")).fails(1, "group 'job' has offsets in an open transaction");
    job.end(true).unwrap();
    target.migrate(&source, &wave).ok();
    assert!(target.ok("offsets get -g job").contains("input"));
}

#[test]
fn a_target_without_share_groups_is_refused_before_anything_is_copied() {
    let source = Side::start("--set share.coordinator.state.topic.num.partitions=1");
    let target = Side::start("");
    run_all(&source, &["topic create jobs", "group reset workers --share --topic jobs --to 0 --execute"]);
    let off = FeatureUpdateKey::default().with_feature("share.version".into()).with_upgrade_type(2);
    let answer = frames::ask(&mut target.broker.connect(), 1, &UpdateFeaturesRequest::default().with_feature_updates(vec![off]));
    assert_eq!(answer.error_code, 0);
    for options in ["--dry-run", CUTOVER] {
        target.migrate(&source, options).fails(1, "group 'workers' is a share group, and the target has none");
    }
    assert_eq!(target.ok("topic list"), "");
}

#[test]
fn the_marks_outlast_a_kill_of_every_node_of_the_target() {
    let source = Side::start("");
    let mut target = Cluster::start(CORELINE, 3);
    let brokers = Vec::from_iter((0..3).map(|node| target.address(node))).join(",");
    let run = |line: &str| cli::run(CORELINE, &brokers, &Vec::from_iter(line.split_whitespace()), "");
    let wave = |topic: &str| run(&format!("migrate --from {} {CUTOVER} --topic {topic}", source.broker.addr));
    run_all(&source, &["topic create a b", "quota set --user ann producer_byte_rate=1000", "quota set --user bob producer_byte_rate=1000"]);
    wave("a").ok();
    run("quota set --user ann producer_byte_rate=9000").ok();
    source.ok("quota unset --user bob producer_byte_rate");
    target.kill(&[0, 1, 2]);
    (0..3).for_each(|node| target.spawn(node));
    until(|| run("cluster health").out, |health| health.starts_with("healthy"));
    wave("b").fails_with(0, &["will remove the quota producer_byte_rate of user=bob", "user=ann stays at 9000"]);
    until(|| run("quota list").out, |quotas| quotas.contains("9000") && !quotas.contains("bob"));
}

#[test]
fn a_cancel_before_any_cutover_lists_what_it_takes_and_leaves_the_operators_rules() {
    let source = protected();
    let target = protected();
    run_all(&source, &["topic create a b", "acl add bob --deny read --topic a", "quota set --user ann producer_byte_rate=1000"]);
    run_all(&source, &["acl add both --allow read --topic a", "quota set --user own producer_byte_rate=1000"]);
    run_all(&target, &["acl add both --allow read --topic a", "quota set --user own producer_byte_rate=7000"]);
    let before = rules(&target);
    assert_eq!(as_announced(&target, &source, "--once").0.len(), 2);
    assert!(as_announced(&target, &source, "--cancel --topic a").0.is_empty());
    assert_eq!(as_announced(&target, &source, "--cancel").0.len(), 2);
    assert_eq!(rules(&target), before);
    assert_eq!(as_announced(&target, &source, "--once").0.len(), 2, "a new beginning brings them again");
}

#[test]
fn no_rule_that_was_removed_on_the_target_returns_after_a_cancel() {
    let source = protected();
    let target = protected();
    run_all(&source, &["topic create t", "acl add bob --allow read --topic t", "acl add eve --deny read --topic t"]);
    run_all(&source, &["quota set --user ann producer_byte_rate=1000", "quota set --user cy producer_byte_rate=1000"]);
    source.ok("config set group g consumer.session.timeout.ms=50000");
    target.migrate(&source, "--once").ok();
    target.migrate(&source, "--cancel").ok();
    assert_eq!(ledger(&target), None, "nothing is left to remember");

    assert_eq!(as_announced(&target, &source, "--once").0.len(), 5);
    run_all(&target, &["acl remove bob --allow read --topic t --execute", "quota unset --user ann producer_byte_rate"]);
    run_all(&target, &["config unset group g consumer.session.timeout.ms", "quota set --user cy producer_byte_rate=9000"]);
    for round in 0..2 {
        let (removed, said) = as_announced(&target, &source, "--cancel");
        assert_eq!(removed, ["remove the ACL 'deny User:eve read on topic t'"]);
        assert!(said.contains(&format!("topic '{}' stays", ledger(&target).unwrap())), "{said}");
        target.migrate(&source, "--cancel").fails(1, "no unfinished migration");
        assert!(target.ok("cluster health").starts_with("healthy"));
        if round == 0 {
            target.ok("quota unset --user cy producer_byte_rate");
        }
        let (added, said) = as_announced(&target, &source, "--once");
        assert_eq!(added, ["add the ACL 'deny User:eve read on topic t'"]);
        assert_eq!(said.matches("it was removed on the target").count(), 4, "{said}");
    }

    target.migrate(&source, "--cancel").ok();
    target.ok(&format!("topic delete {}", ledger(&target).unwrap()));
    as_announced(&target, &source, "--once");
    assert_eq!(rules(&target), rules(&source));
}

#[test]
fn after_a_wave_of_an_earlier_release_a_doubtful_right_blocks_the_cutover() {
    let source = protected();
    let target = protected();
    run_all(&source, &["topic create a b", "acl add ann --allow read --topic a", "quota set --user ann producer_byte_rate=1000"]);
    run_all(&source, &["acl add bob --allow read --topic b", "acl add eve --allow read --topic b"]);
    target.migrate(&source, "--once").ok();
    target.migrate(&source, &format!("{CUTOVER} --topic a")).ok();
    // That release has no ledger. The note of a copy has the marks that it could keep: here that of bob's rule.
    target.ok(&format!("topic delete {}", ledger(&target).unwrap()));
    let acl = serde_json::to_vec(&Acl::allow("User:bob", Operation::Read, ResourceType::Topic, "b")).unwrap();
    let mark = (u64::from(crc32c(&acl)) << 32) | u64::from(crc32fast::hash(&acl));
    let note = format!(r#"{{"from":[],"protection":[false,false],"has_rights":true,"complete_ms":0,"rules":[{mark}]}}"#);
    let copy = control(&target, &Control::List).topics.remove(0);
    control(&target, &Control::Note { run: copy.state.run, notes: vec![(copy.id, note)] });

    run_all(&source, &["acl remove bob --allow read --topic b --execute", "acl remove eve --allow read --topic b --execute"]);
    run_all(&target, &["acl remove ann --allow read --topic a --execute", "quota unset --user ann producer_byte_rate"]);
    let before = rules(&target);
    for dry_run in ["--dry-run", ""] {
        target.migrate(&source, &format!("{CUTOVER} {dry_run}")).fails_with(1, &["by 1 ACL", "User:eve", "nothing was changed"]);
    }
    assert_eq!(rules(&target), before);
    let (changes, _) = as_announced(&target, &source, &format!("{CUTOVER} --keep-rights"));
    assert_eq!(changes, ["remove the ACL 'allow User:bob read on topic b'"]);
}

#[test]
fn a_fence_that_would_shut_out_the_command_itself_is_refused_at_first() {
    let source = Side::start("--set allow.everyone.if.no.acl.found=true");
    let target = Side::start("");
    run_all(&source, &["topic create t", "acl mode report", "acl add ANONYMOUS --admin", "acl mode on"]);
    let fenced = format!("{CUTOVER} --without-acls --fence acl");
    for dry_run in ["--dry-run", ""] {
        target.migrate(&source, &format!("{fenced} {dry_run}")).fails(1, "no ACL covers topic 't'");
    }
    assert_eq!(target.ok("topic list"), "");
    source.ok("acl add ANONYMOUS --allow read,describe-configs --topic t");
    target.migrate(&source, &fenced).ok();
}

#[test]
fn so_it_is_for_a_login_by_token_unless_its_owner_is_a_super_user() {
    let listeners = "--set listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0";
    let rights = "--set authorization.mode=on --set allow.everyone.if.no.acl.found=true --set super.users=User:ANONYMOUS;User:root";
    let home = dir();
    let data = home.path().join("data");
    let options = format!("--shards 1 {listeners} {rights}");
    let mut command = coreline_testkit::command(CORELINE);
    command.args(["serve", "--admin-listen", "127.0.0.1:0", "--data-dir"]).arg(&data).args(options.split(' '));
    let source = Broker::run(command);
    let target = Side::start("");
    let address = source.log.wait_for("listener SASL_PLAINTEXT on ").unwrap().trim().to_owned();
    let run = |at: &str, line: String| cli::run(CORELINE, at, &Vec::from_iter(line.split(' ')), "the password").ok();
    let login = |name: &str, options: String| {
        let file = home.path().join(name);
        fs::write(&file, format!("security.protocol=SASL_PLAINTEXT\nsasl.jaas.config=a.ScramLoginModule required {options};\n")).unwrap();
        file.display().to_string()
    };
    let open = source.addr.to_string();
    run(&open, "topic create t".into());
    run(&open, "acl add ann --allow all --cluster".into());
    let [of_ann, of_root] = ["ann", "root"].map(|user| {
        run(&open, format!("user create {user} --local {}", data.display()));
        let file = login(user, format!(r#"username="{user}" password="the password""#));
        let made: serde_json::Value = serde_json::from_str(&run(&address, format!("token create --json -F {file}"))).unwrap();
        let file = login(user, format!(r#"username={} password={} tokenauth="true""#, made[0]["id"], made[0]["hmac"]));
        format!("migrate --from {address} --from-config {file} {CUTOVER} --without-acls --without-users --fence acl")
    });
    for dry_run in ["--dry-run", ""] {
        target.feed(&format!("{of_ann} {dry_run}"), "").fails_with(1, &["no ACL covers topic 't'", "allow User:ann Read"]);
    }
    assert_eq!(target.ok("topic list --internal").matches("__coreline").count() + target.ok("topic list").len(), 0);
    target.ok(&format!("{of_root} --dry-run"));
    target.ok(&of_root);
}

#[test]
fn groups_that_the_target_would_refuse_are_named_before_anything_is_copied() {
    let source = Side::start("--set offset.metadata.max.bytes=9000 --set share.coordinator.state.topic.num.partitions=1");
    let target = Side::start("--set share.coordinator.state.topic.num.partitions=1");
    run_all(&source, &["topic create first jobs events long", "offsets commit readers events:0=0"]);
    let partition = OffsetCommitRequestPartition::default().with_committed_metadata(Some("m".repeat(5000).into()));
    let topic = OffsetCommitRequestTopic::default().with_name(StrBytes::from("long").into()).with_partitions(vec![partition]);
    let commit = OffsetCommitRequest::default().with_group_id(StrBytes::from("wordy").into()).with_topics(vec![topic]);
    assert_eq!(frames::ask(&mut source.broker.connect(), 8, &commit).topics[0].partitions[0].error_code, 0);
    for topic in ["first", "jobs"] {
        source.ok(&format!("group reset workers --share --topic {topic} --to 0 --execute"));
    }
    target.migrate(&source, &format!("{CUTOVER} --topic first")).ok();
    target.ok("group reset readers --share --topic first --to 0 --execute");
    let home = dir();
    let mut command = cli::command(CORELINE, target.broker.addr, &["consume", "first", "-g", "workers", "--share"]);
    let worker = Ended::logging_to(&mut command, fs::File::create(home.path().join("worker")).unwrap()).unwrap();
    until(|| target.ok("group list workers"), |listed| listed.contains("Stable"));
    let before = target.ok("topic list");
    let causes = ["share group 'workers' has members", "'readers' is a consumer group on the source", "'wordy' has committed metadata"];
    for options in ["--dry-run", "--once", CUTOVER] {
        target.migrate(&source, options).fails_with(1, &causes);
        assert_eq!(target.ok("topic list"), before);
    }
    drop(worker);
}

#[test]
fn a_dry_run_sees_that_retention_has_overtaken_a_copy_and_takes_the_source_from_its_file() {
    let source = Side::start("");
    let target = Side::start("");
    run_all(&source, &["topic create t", "produce t -v 0"]);
    let home = dir();
    let file = home.path().join("source.properties");
    let migrate = |options: &str| target.feed(&format!("migrate --from-config {} {options}", file.display()), "");
    fs::write(&file, "client.id=mover\n").unwrap();
    migrate("--once").fails(2, "no bootstrap.servers");
    fs::write(&file, format!("bootstrap.servers={}\n", source.broker.addr)).unwrap();
    migrate("--once").ok();
    run_all(&source, &["produce t -v 1", "produce t -v 2", "topic trim t -o 2"]);
    migrate("--dry-run").fails(1, "deleted offsets 1 to 1");
}
