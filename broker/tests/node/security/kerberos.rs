//! GSSAPI with a real KDC and the command line: logins, refusals with their causes, and starts that are refused.

use std::fs::{self, File};
use std::io::Write;

use coreline_cli::scram::Hash::Sha512;
use coreline_testkit::kdc::SERVICE;
use coreline_testkit::waiting::wait_until;
use coreline_testkit::{self as testkit, Broker, cli, machine, needs, process};
use serde_json::Value;

use super::certificates::Authority;
use super::realm::{HOUR_SECONDS, LISTENER, Realm, address};
use super::server;
use super::talker::{Talker, framed, handshake, message, sized};

const REALM: &str = "EXAMPLE.COM";
const BY_CACHE: &str = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=GSSAPI";
/// All that a client learns.
const REFUSED: &str = "Authentication failed: invalid credentials for SASL mechanism GSSAPI";

/// Sends a first message that must be refused, and waits for its cause in the log.
#[track_caller]
fn refuses(broker: &Broker, token: &[u8], cause: &str) {
    let mut talker = Talker::to(address(broker));
    assert_eq!(talker.call(1, &handshake("GSSAPI")).error_code, 0);
    let answer = talker.call(2, &message(token));
    assert_eq!((answer.error_code, answer.error_message.as_deref(), &answer.auth_bytes[..]), (58, Some(REFUSED), &[][..]), "{cause}");
    assert!(talker.is_closed());
    broker.log.wait_for(cause).unwrap();
}

/// Another thread may still be in the library then.
#[test]
fn a_command_ends_with_its_exit_code_and_without_the_destructors_of_the_library() {
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &["root", "alice"]) else { return };
    let broker = Broker::run(realm.broker_command("d", "SASL_PLAINTEXT", ""));
    for (user, code) in [("root", 0), ("alice", 1)] {
        let mut command = realm.client(address(&broker).port(), &format!("topic create of-{user} -F {user}.properties"));
        // The dynamic linker then tells what it calls.
        let ran = cli::feed(command.env("LD_DEBUG", "libs"), b"");
        let calls = |step: &str| ran.err.lines().any(|line| line.contains(step) && line.contains("libgssapi_krb5"));
        assert_eq!((ran.code, calls("calling init"), calls("calling fini")), (Some(code), true, false), "{}", ran.err);
    }
}

#[test]
fn a_login_with_a_keytab_or_a_cache_has_tls_rules_tokens_quotas_and_a_line_in_the_audit_log() {
    needs!("openssl", "tar");
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &["root", "alice", "App/host"]) else { return };
    let authority = Authority::new("ca");
    let lines = format!(
        "ssl.keystore.location={}\naudit.log.path=audit.log\nlog.level=debug\n\
         sasl.kerberos.principal.to.local.rules=RULE:[2:$1@$0](.*@EXAMPLE.COM)s/@.*/-service//L,DEFAULT\n",
        authority.issue("server", "/CN=server").keystore
    );
    let broker = Broker::run(realm.broker_command("d", "SASL_SSL", &lines));
    let tls = format!("--tls -X ssl.truststore.location={}", authority.truststore());
    let run = |line: &str| realm.feed(&broker, &format!("{line} {tls}"), "one\n");
    run("acl add alice --produce t -F root.properties").ok();
    run("acl add app-service --consume t -F root.properties").ok();
    run("quota set --user alice producer_byte_rate=1 -F root.properties").ok();
    run("topic create t -F alice.properties").ok();
    run("topic create u -F alice.properties").fails(1, "AUTHORIZATION_FAILED");
    let of_librdkafka = "-X security.protocol=SASL_PLAINTEXT -X sasl.kerberos.keytab=App-host.keytab";
    run(&format!("offsets get t {of_librdkafka}")).ok();
    realm.kinit("root");
    run(&format!("produce t {BY_CACHE}")).ok();
    assert_eq!(run("consume t -e -F App-host.properties").ok(), "one\n");
    run("schema list -F root.properties").ok();
    run("backup create backups -F root.properties").ok();

    let token: Value = serde_json::from_str(&run("token create --json -F alice.properties").ok()).unwrap();
    let [id, hmac] = ["id", "hmac"].map(|field| token[0][field].as_str().unwrap());
    let left_seconds = token[0]["max_ms"].as_u64().unwrap() / 1000 - std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert!((HOUR_SECONDS / 2..=HOUR_SECONDS + 1).contains(&left_seconds), "it ends with the ticket, not in {left_seconds} s");
    let jaas = format!("a.ScramLoginModule required username=\"{id}\" password=\"{hmac}\" tokenauth=true;");
    realm.write("token.properties", &format!("sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={jaas}\n"));
    run("offsets get t -F token.properties").ok();

    let mut slow = realm.client(address(&broker).port(), &format!("produce t -F alice.properties {tls}"));
    let mut slow = process::Ended(slow.spawn().unwrap());
    writeln!(slow.0.stdin.take().unwrap(), "{}", "x".repeat(1000)).unwrap();
    wait_until("alice is throttled", || broker.metric("coreline_produce_throttled_total") > 0.0);

    let audit = || fs::read_to_string(realm.path("audit.log")).unwrap();
    let login = |line: &str| line.contains(r#""principal":"User:app-service""#) && line.contains(r#""kerberos":"App/host@EXAMPLE.COM""#);
    wait_until("the login in the audit log", || audit().lines().any(login));
    let mut bundle = realm.client(0, "debug bundle --data-dir d --config d-server.properties --output bundle.tar.gz");
    cli::feed(bundle.env_remove("CORELINE_BROKERS"), b"").ok();
    let bundle = realm.command("tar").args(["-xOf", "bundle.tar.gz"]).output().unwrap().stdout;
    assert!(bundle.len() > 1000);
    // The file ends with the key's 32 bytes and its version.
    let keytab = fs::read(realm.keytab(SERVICE)).unwrap();
    let key = &keytab[keytab.len() - 36..][..32];
    let in_hex: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    for text in [bundle, audit().into_bytes(), broker.log.text().into_bytes()] {
        assert!([key, in_hex.as_bytes()].iter().all(|secret| !text.windows(secret.len()).any(|part| part == *secret)));
    }
}

#[test]
fn a_replayed_cut_foreign_or_misdirected_ticket_is_refused_and_the_log_names_the_cause() {
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &["root", "eve/admin"]) else { return };
    let Some(foreign) = Realm::start("OTHER.COM", HOUR_SECONDS, &["root"]) else { return };
    let lines = "sasl.kerberos.principal.to.local.rules=RULE:[1:$1]\nconnection.failed.authentication.delay.ms=0";
    let broker = realm.broker("d", lines);
    let token = realm.unused_token("-F root.properties");
    assert!(Talker::to(address(&broker)).begin("GSSAPI", &token).is_ok());
    refuses(&broker, &token, "the login is a replay");
    broker.kill();
    let broker = realm.broker("d", lines);
    refuses(&broker, &token, "the login is a replay");

    refuses(&broker, &foreign.unused_token("-F root.properties"), "unknown service name");
    assert!(broker.log.text().contains("kafka/localhost@OTHER.COM"));
    realm.replace_key(SERVICE, 7, 1);
    refuses(&broker, &realm.unused_token("-F root.properties"), "the key in the keytab is wrong");
    realm.replace_key(SERVICE, 1, 1);
    realm.add("http/localhost");
    realm.kinit("root");
    refuses(&broker, &realm.unused_token(&format!("{BY_CACHE} -X sasl.kerberos.service.name=http")), "http/localhost@EXAMPLE.COM");
    realm.run(&broker, "topic list -F eve-admin.properties").fails(1, REFUSED);
    assert!(broker.log.wait_for("eve/admin@EXAMPLE.COM").unwrap().contains("local.rules give no name: no rule matches"));

    // The ticket in the cache is for the old key, and the KDC issues new ones for the new key.
    realm.run(&broker, &format!("topic list {BY_CACHE}")).ok();
    realm.change_key(SERVICE, 2);
    refuses(&broker, &realm.unused_token("-F root.properties"), "the keytab or the ticket is old");
    realm.write_key(&realm.keytab(SERVICE), SERVICE, 2, 2);
    for options in [BY_CACHE, "-F root.properties"] {
        realm.run(&broker, &format!("topic list {options}")).ok();
    }

    let token = realm.unused_token("-F root.properties");
    refuses(&broker, &token[..token.len() - 1], "cut short or malformed");
    for len in (0..token.len()).step_by(7) {
        assert_eq!(Talker::to(address(&broker)).begin("GSSAPI", &token[..len]).err(), Some(58), "{len} bytes");
    }
    // A valid ticket alone is no login: the last message needs its session key.
    let mut thief = Talker::to(address(&broker));
    assert!(thief.begin("GSSAPI", &token).is_ok());
    let offer = thief.say("").unwrap().auth_bytes;
    assert_eq!(thief.say(offer).err(), Some(58));
}

#[test]
fn any_key_of_the_service_counts_and_the_brokers_own_trouble_is_no_refusal() {
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &["root"]) else { return };
    realm.replace_key(SERVICE, 1, 7);
    let broker = realm.broker("d", "");
    realm.run(&broker, "topic list -F root.properties").ok();

    // The library makes another name of the broker's, which the KDC does not know.
    let settings = fs::read_to_string(realm.path("krb5.conf")).unwrap();
    realm.write("krb5.conf", &settings.replace("qualify_shortname = \"\"", "qualify_shortname = other.test"));
    realm.run(&broker, "topic list -F root.properties").ok();
    assert!(realm.log().contains("kafka/localhost.other.test"));

    let gets_no_answer = |cause: &str| {
        let mut talker = Talker::to(address(&broker));
        talker.call(1, &handshake("GSSAPI"));
        talker.write(&framed(2, &message(realm.unused_token("-F root.properties"))));
        assert!(talker.is_closed(), "{cause}");
        broker.log.wait_for(cause).unwrap();
    };
    fs::write(realm.keytab(SERVICE), [5, 2, 0]).unwrap();
    gets_no_answer("there is no key for kafka/localhost");
    realm.replace_key(SERVICE, 1, 1);
    let replay_cache = realm.path("d/kerberos.rcache2");
    fs::remove_file(&replay_cache).unwrap();
    fs::create_dir(&replay_cache).unwrap();
    gets_no_answer("Is a directory");
    fs::remove_dir(&replay_cache).unwrap();
    realm.run(&broker, "topic list -F root.properties").ok();
}

#[test]
fn the_largest_token_of_active_directory_is_read_and_a_much_larger_one_is_not() {
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &[]) else { return };
    let broker = realm.broker("d", "");
    refuses(&broker, &[0x60; 65_535], "cut short or malformed");
    refuses(&broker, &[0x60; 128 * 1024 + 1], "the SASL message is too long");
    let mut talker = Talker::to(address(&broker));
    talker.write(&framed(2, &message([0x60; 140_000])));
    assert!(talker.is_closed());
    assert_eq!(Talker::to(address(&broker)).begin("SCRAM-SHA-512", format!("n,,n=a,r={}", "x".repeat(70_000))).err(), Some(58));
}

#[test]
fn an_expired_ticket_and_a_wrong_clock_are_told_apart() {
    let Some(library) = machine::faketime() else { return };
    for (ticket_hours, cause) in [(1, "the ticket has expired"), (10, "the clock of this broker differs")] {
        let Some(realm) = Realm::start(REALM, ticket_hours * HOUR_SECONDS, &["root"]) else { return };
        let mut command = realm.broker_command("d", "SASL_PLAINTEXT", "");
        command.env("LD_PRELOAD", &library).env("FAKETIME", "+2h").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        refuses(&Broker::run(command), &realm.unused_token("-F root.properties"), cause);
    }
}

#[test]
fn without_the_kdc_a_broker_starts_and_open_connections_and_holders_of_a_ticket_go_on() {
    let Some(mut realm) = Realm::start(REALM, HOUR_SECONDS, &["root"]) else { return };
    let lines = "listener.name.krb.gssapi.connections.max.reauth.ms=1000";
    let broker = realm.broker("d", lines);
    realm.kinit("root");
    realm.run(&broker, &format!("topic create t {BY_CACHE}")).ok();
    let mut reader = process::Ended(realm.client(address(&broker).port(), "consume t -o 0 -n 2 -F root.properties").spawn().unwrap());
    let read = testkit::Log::collect(reader.0.stdout.take().unwrap());
    realm.feed(&broker, &format!("produce t {BY_CACHE}"), "before\n").ok();
    read.wait_for("before").unwrap();

    realm.stop();
    let again = broker.metric("coreline_reauthentications_total");
    wait_until("logins without the KDC", || broker.metric("coreline_reauthentications_total") >= again + 2.0);
    realm.feed(&broker, &format!("produce t {BY_CACHE}"), "after\n").ok();
    read.wait_for("after").unwrap();
    realm.run(&broker, "topic list -F root.properties --timeout 1s").fails(1, "Cannot contact any KDC");
    broker.stop();
    let broker = realm.broker("d", lines);
    assert_eq!(realm.run(&broker, &format!("consume t -e {BY_CACHE}")).ok(), "before\nafter\n");
}

#[test]
fn a_client_with_a_keytab_gets_a_new_ticket_when_the_broker_has_lost_the_old_key() {
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &["root"]) else { return };
    let broker = realm.broker("d", "connections.max.reauth.ms=1000");
    realm.run(&broker, "topic create t -F root.properties").ok();
    let mut reader = process::Ended(realm.client(address(&broker).port(), "consume t -o 0 -F root.properties").spawn().unwrap());
    let read = testkit::Log::collect(reader.0.stdout.take().unwrap());
    realm.feed(&broker, "produce t -F root.properties", "before\n").ok();
    read.wait_for("before").unwrap();
    realm.change_key(SERVICE, 2);
    realm.replace_key(SERVICE, 2, 2);
    broker.log.wait_for("the keytab or the ticket is old").unwrap();
    realm.feed(&broker, "produce t -F root.properties", "after\n").ok();
    read.wait_for("after").unwrap();
}

#[test]
fn after_handshake_v0_the_messages_are_bare_and_the_last_has_no_answer() {
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &["root"]) else { return };
    let any_host = format!("a.Krb5LoginModule required useKeyTab=true keyTab=\"{}\";", realm.keytab(SERVICE).display());
    let broker = realm.broker("d", &format!("sasl.kerberos.service.name=kafka\nsasl.jaas.config={any_host}"));
    let mut talker = Talker::to(address(&broker));
    assert_eq!(talker.call(0, &handshake("GSSAPI")).error_code, 0);
    realm.intercept("-F root.properties", |mut message, next| {
        for _ in 0..2 {
            talker.write(&sized(&message));
            message = next(testkit::read_frame(&mut talker.0).unwrap());
        }
        talker.write(&sized(&message));
    });
    assert!(talker.is_served());

    // Without a principal in the JAAS line, the service's name decides which keys of the keytab count.
    realm.add("host/localhost");
    realm.write_key(&realm.keytab(SERVICE), "host/localhost", 1, 1);
    realm.kinit("root");
    refuses(&broker, &realm.unused_token(&format!("{BY_CACHE} -X sasl.kerberos.service.name=host")), "host/localhost@EXAMPLE.COM");
}

#[test]
fn a_keytab_that_hangs_holds_up_no_other_login() {
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &["root"]) else { return };
    let broker = realm.broker("d", "");
    realm.feed(&broker, "user create bob -F root.properties", "bob-secret\n").ok();
    let (token, keytab) = (realm.unused_token("-F root.properties"), realm.keytab(SERVICE));
    fs::remove_file(&keytab).unwrap();
    assert!(realm.command("mkfifo").arg(&keytab).status().unwrap().success());
    // Once this is open, the broker's read of the pipe waits.
    let pipe = File::options().read(true).write(true).open(&keytab).unwrap();
    let mut waiting = [(); 8].map(|()| Talker::to(address(&broker)));
    for talker in &mut waiting {
        talker.call(1, &handshake("GSSAPI"));
        talker.write(&framed(2, &message(&token)));
    }
    let mut bob = Talker::to(address(&broker));
    assert!(bob.scram(Sha512, "bob", "bob-secret").is_ok() && bob.is_served());
    assert!(waiting.iter_mut().all(Talker::is_closed), "no answer, so that clients try again");
    broker.log.wait_for("the ticket was not checked in time").unwrap();
    assert!(Talker::to(address(&broker)).scram(Sha512, "bob", "bob-secret").is_ok());
    realm.replace_key(SERVICE, 1, 1);
    drop(pipe);
    realm.run(&broker, "topic list -F root.properties").ok();
}

#[test]
fn a_start_and_a_command_name_what_is_missing() {
    let Some(realm) = Realm::start(REALM, HOUR_SECONDS, &["root"]) else { return };
    // The loader takes this file for the library, and fails.
    realm.write("libgssapi_krb5.so.2", "");
    let refused = |lines: &str, libraries: &str, part: &str| {
        let (mut child, log) = testkit::spawn(realm.broker_command("d", "SASL_PLAINTEXT", lines).env("LD_LIBRARY_PATH", libraries));
        assert!(!testkit::wait(&mut child, &log).success() && log.text().contains(part), "{part}:\n{}", log.text());
    };
    let (folder, line) = (realm.path("").display().to_string(), format!("sasl.jaas.config={}", realm.jaas(SERVICE)));
    refused("", &folder, "install the package libgssapi-krb5-2");
    refused(&line.replace("kafka-localhost.keytab", "absent"), "", "cannot read the keytab");
    refused(&line.replace("kafka-localhost.keytab", "krb5.conf"), "", "is not a keytab");
    refused(&line.replace("kafka/localhost", "kafka/elsewhere"), "", "kafka/elsewhere@EXAMPLE.COM");
    refused("sasl.kerberos.principal.to.local.rules=RULE:[1:$1", "", "local.rules: expected DEFAULT or RULE");
    let http = "http.listen=127.0.0.1:0\nlistener.name.krb.sasl.enabled.mechanisms=GSSAPI";
    refused(http, "", "offers only GSSAPI, and the HTTP API takes no tickets");

    let mut without = server::command(&realm.path("e"), &[(LISTENER, "SASL_PLAINTEXT")], &[]);
    without.env("LD_LIBRARY_PATH", &folder);
    let without = Broker::run(without);
    let mut command = realm.client(address(&without).port(), "topic list -F root.properties");
    cli::feed(command.env("LD_LIBRARY_PATH", &folder), b"").fails(2, "install the package libgssapi-krb5-2");

    let broker = realm.broker("d", "");
    let fails = |options: &str, code, part: &str| realm.run(&broker, &format!("topic list {BY_CACHE} {options}")).fails(code, part);
    fails("", 1, "run kinit");
    fails("-X sasl.kerberos.keytab=absent", 2, "cannot read the keytab absent");
    fails("-X sasl.kerberos.keytab=root.keytab -X sasl.kerberos.principal=bob", 1, "has no key for bob");
    fails("-X sasl.kerberos.keytab=root.keytab -X sasl.kerberos.service.name=kafak", 1, "check sasl.kerberos.service.name");
    realm.change_key("root", 2);
    fails("-X sasl.kerberos.keytab=root.keytab", 1, "is wrong or old");
}
