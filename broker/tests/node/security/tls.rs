//! TLS on listeners for clients: records, certificates of clients, the exchange of certificates, and what is refused.

use std::fs;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use coreline_storage::io::page_cache;
use coreline_testkit::{self as testkit, Broker, PATIENCE, connect, dir, frame, needs, process, read_frame};
use nix::sys::signal::Signal;

use super::certificates::Authority;
use super::server;
use super::stream::{self, coreline, produce, subject_at};
use crate::CORELINE;

#[track_caller]
fn fails(result: Result<String, String>, part: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(part)), "expected an error with {part:?}: {result:?}");
}

#[test]
fn records_from_memory_and_from_files_arrive_whole() {
    needs!("openssl");
    let (data, home, authority) = (dir(), dir(), Authority::new("ca"));
    let (own, ca) = (authority.issue("server", "/CN=server"), authority.truststore());
    // As Kafka's documentation writes it: in a properties file, on one line.
    let inline = |path| fs::read_to_string(path).unwrap().trim().replace('\n', " \\\n  ");
    let file = home.path().join("server.properties");
    fs::write(&file, format!("ssl.keystore.key={}\nssl.keystore.certificate.chain={}\n", inline(&own.key), inline(&own.certificate)))
        .unwrap();
    let start = |settings: &[&str]| {
        let mut command = server::command(data.path(), &[("TLS", "SSL")], settings);
        command.arg("--config").arg(&file);
        Broker::run(command)
    };
    let run = |broker: &Broker, line: &str| {
        coreline(home.path(), &format!("{line} -b {} --tls -X ssl.ca.location={ca}", server::address(broker, "TLS"))).unwrap()
    };
    let broker = start(&[]);
    run(&broker, "topic create t");
    let mut stream = stream::over(connect(server::address(&broker, "TLS")), &stream::config(&ca, None));
    let mut expected = String::new();
    for (offset, len) in (0..).zip([1, 8_100, 16_300, 16_384, 65_500, 3, 900_000, 700_001, 1_000_000, 1_000_000, 1_000_000, 1_000_000]) {
        let value: String = (0..len).map(|i| char::from(b'a' + (i % 23) as u8)).collect();
        assert_eq!(produce(&mut stream, "t", value.as_bytes()), offset);
        stream.conn.refresh_traffic_keys().unwrap();
        expected += &(value + "\n");
    }
    assert!(run(&broker, "consume t -o start -n 12") == expected, "from memory");
    let shown =
        run(&broker, "config list broker 1 --json") + &coreline(home.path(), &format!("config --config {}", file.display())).unwrap();
    assert!(!(shown + &broker.log.text()).contains("PRIVATE KEY"));
    broker.stop();
    assert_eq!(read_frame(&mut stream), None, "a stop says goodbye in TLS");
    let partition = fs::read_dir(data.path().join("topics")).unwrap().next().unwrap().unwrap().path();
    let segment = fs::File::open(partition.join("00000000000000000000.log")).unwrap();
    for (setting, fills_page_cache) in [("read.direct.bytes=33554432", false), ("read.direct.bytes=0", true)] {
        let broker = start(&[setting]);
        assert!(run(&broker, "consume t -o 6 -n 6") == expected.split_inclusive('\n').skip(6).collect::<String>(), "with {setting}");
        assert_eq!(page_cache::is_resident(segment.as_fd(), 1 << 20, 4 << 20), fills_page_cache, "with {setting}");
        broker.stop();
    }
}

#[test]
fn a_certificate_says_who_a_client_is() {
    needs!("openssl");
    let (data, home, authority, other) = (dir(), dir(), Authority::new("ca"), Authority::new("ca"));
    let (own, ca) = (authority.issue("server", "/CN=server"), authority.truststore());
    // One certificate is trusted by itself. Its holder is no authority.
    let pinned = other.issue("pinned", "/O=shop/CN=pinned");
    fs::write(authority.path("trusted.pem"), [&ca, &pinned.certificate].map(|path| fs::read_to_string(path).unwrap()).concat()).unwrap();
    let settings = [
        &format!("ssl.keystore.location={}", own.keystore),
        &format!("ssl.truststore.location={}", authority.path("trusted.pem").display()),
        "ssl.client.auth=required",
        "listener.name.either.ssl.client.auth=requested",
        "listener.name.either.ssl.enabled.protocols=TLSv1.2",
        "listener.name.mutual.ssl.principal.mapping.rules=RULE:^CN=(.*),O=shop$/$1/L",
        "authorization.mode=off",
        "log.level=debug",
    ];
    let broker = server::start(data.path(), &[("MUTUAL", "SSL"), ("EITHER", "SSL")], &settings);
    let list = |listener: &str, keystore: &str| {
        let at = server::address(&broker, listener);
        coreline(home.path(), &format!("topic list -b SSL://{at} -X ssl.truststore.location={ca} -X ssl.keystore.location={keystore}"))
    };
    let alice = authority.issue("alice", "/O=shop/CN=Alice");
    // Without extensions `openssl x509` writes the first version of the format, up to OpenSSL 3.1.
    let plainly_signed = |signer: &Authority, by: &str, file: &str, more: &[&str]| {
        signer.issue(file, &format!("/O=shop/CN={file}"));
        signer.openssl(&format!("x509 -req -in {file}.csr {by} -set_serial 7 -days 9 -out {file}.crt"), more);
        let keystore = signer.path(&format!("{file}.pem"));
        fs::write(&keystore, ["key", "crt"].map(|ending| fs::read_to_string(keystore.with_extension(ending)).unwrap()).concat()).unwrap();
        keystore.display().to_string()
    };
    let (by_authority, by_pinned) = ("-CA ca.pem -CAkey ca.key", "-CA pinned.crt -CAkey pinned.key");
    for (listener, keystore, user) in [
        ("MUTUAL", &alice.keystore, "User:alice "),
        ("EITHER", &alice.keystore, "User:CN=Alice,O=shop "),
        ("MUTUAL", &pinned.keystore, "User:pinned "),
        ("MUTUAL", &plainly_signed(&authority, by_authority, "bare", &[]), "User:bare "),
        ("EITHER", &String::new(), "User:ANONYMOUS "),
    ] {
        list(listener, keystore).unwrap();
        broker.log.wait_for(user).unwrap();
    }
    fails(list("MUTUAL", &authority.issue("bob", "/O=bank/CN=bob").keystore), "closed the connection");
    broker.log.wait_for("ssl.principal.mapping.rules give no name for the certificate of").unwrap();
    fails(list("MUTUAL", ""), "the broker requires a certificate; name yours with -X ssl.keystore.location");
    let refused = [
        other.issue("mallory", "/O=shop/CN=alice").keystore,
        plainly_signed(&other, by_authority, "forged", &[]),
        plainly_signed(&other, by_pinned, "child", &[]),
        plainly_signed(&other, by_pinned, "extended", &["-extfile", "extensions"]),
    ];
    for listener in ["MUTUAL", "EITHER"] {
        fails(list(listener, &authority.issue_for("old", "/O=shop/CN=old", -1).keystore), "which has expired");
        refused.iter().for_each(|keystore| fails(list(listener, keystore), "does not accept this side's certificate"));
    }

    // A profile with Java's file, which is not used for other brokers.
    let (file, at) = (home.path().join("client.properties"), server::address(&broker, "MUTUAL"));
    fs::write(&file, format!("security.protocol=SSL\nssl.keystore.type=PEM\nssl.keystore.location={}\n", alice.keystore)).unwrap();
    fails(
        coreline(home.path(), &format!("topic list -b {at} -F {} -X ssl.ca.location={}", file.display(), pinned.certificate)),
        "not from an authority",
    );
    coreline(home.path(), &format!("profile create p -b {at} -F {} -X ssl.ca.location={ca}", file.display())).unwrap();
    assert_eq!(fs::metadata(home.path().join("coreline/profiles.toml")).unwrap().permissions().mode() & 0o777, 0o600);
    coreline(home.path(), "topic list").unwrap();
    coreline(home.path(), &format!("topic list -b {}", broker.addr)).unwrap();
    broker.stop();
}

#[test]
fn a_certificate_is_no_use_without_its_key() {
    needs!("openssl");
    let (data, authority) = (dir(), Authority::new("ca"));
    let [own, alice] = ["server", "alice"].map(|name| authority.issue(name, &format!("/CN={name}")));
    let (keystore, truststore) =
        (format!("ssl.keystore.location={}", own.keystore), format!("ssl.truststore.location={}", authority.truststore()));
    let settings = [&keystore, &truststore, "ssl.client.auth=required", "listener.name.old.ssl.enabled.protocols=TLSv1.2"];
    let broker = server::start(data.path(), &[("NEW", "SSL"), ("OLD", "SSL")], &settings);
    let read = |path: &str| coreline_cli::tls::pem::Pem::read(path).unwrap();
    for (keystore, is_served) in [(&alice.keystore, true), (&own.keystore, false)] {
        let key = std::sync::Arc::clone(&read(keystore).identity(&read(keystore)).unwrap().key);
        let identity = rustls::sign::CertifiedKey::new(read(&alice.certificate).certificates().unwrap(), key);
        let trust = coreline_cli::tls::trust::Trust::new(&read(&authority.truststore())).unwrap();
        let config = coreline_cli::tls::client_config(trust, Some(identity.into())).unwrap();
        for listener in ["NEW", "OLD"] {
            let mut stream = stream::over(connect(server::address(&broker, listener)), &config);
            let answered = stream.write_all(&frame(18, 0, 1, &[])).and_then(|()| std::io::Read::read_exact(&mut stream, &mut [0; 4]));
            assert_eq!(answered.is_ok(), is_served, "{listener}");
        }
    }
    broker.stop();
}

#[test]
fn certificates_are_exchanged_without_a_closed_connection() {
    needs!("openssl", "setsid");
    let (data, home, authority) = (dir(), dir(), Authority::new("ca"));
    let path = authority.issue("server", "/CN=first").keystore;
    let broker = server::start_service(data.path(), &[("TLS", "SSL")], &[&format!("listener.name.tls.ssl.keystore.location={path}")]);
    let (at, config) = (server::address(&broker, "TLS"), stream::config(&authority.truststore(), None));
    let run = |line: &str| coreline(home.path(), &format!("{line} -b {}", broker.addr));
    let alter = |value: &str| run(&format!("config set broker 1 listener.name.tls.ssl.keystore.location={value}"));
    let replace = |new: &str| fs::rename(new, &path).unwrap();
    run("topic create t").unwrap();
    let mut open = stream::over(connect(at), &config);
    assert_eq!(produce(&mut open, "t", b"before"), 0);
    assert!((99.0..=100.0).contains(&(broker.metric("coreline_tls_certificate_left_seconds") / 86_400.0)));

    let foreign = authority.issue("foreign", "/CN=foreign");
    fs::write(&foreign.keystore, [&foreign.key, &authority.truststore()].map(|path| fs::read_to_string(path).unwrap()).concat()).unwrap();
    for (new, why) in [(authority.issue_for("old", "/CN=old", -1).keystore, "has expired"), (foreign.keystore, "belongs to the key")] {
        replace(&new);
        fails(alter(&path), why);
        assert_eq!((subject_at(at, &config).as_str(), broker.metric("coreline_tls_certificate_refused")), ("CN=first", 1.0));
    }
    fails(alter(&authority.truststore()), "changes at a restart");
    replace(&authority.issue("next", "/CN=altered").keystore);
    alter(&path).unwrap();
    assert_eq!((subject_at(at, &config).as_str(), broker.metric("coreline_tls_certificate_refused")), ("CN=altered", 0.0));
    for subject in ["CN=signalled", "CN=noticed"] {
        replace(&authority.issue_for("next", &format!("/{subject}"), 30).keystore);
        if subject == "CN=signalled" {
            broker.signal(Signal::SIGHUP);
        }
        broker.log.wait_for(&format!("now uses the certificate of {subject}")).unwrap();
        assert_eq!(subject_at(at, &config), subject);
    }
    assert!(broker.metric("coreline_tls_certificate_left_seconds") / 86_400.0 <= 30.0);
    assert_eq!(produce(&mut open, "t", b"after"), 1);
    broker.stop();
}

#[test]
fn both_ends_say_when_only_one_speaks_tls() {
    needs!("openssl");
    let (data, home, authority) = (dir(), dir(), Authority::new("ca"));
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let broker =
        server::start(data.path(), &[("TLS", "SSL")], &[&keystore, "ssl.cipher.suites=TLS_RSA_WITH_NULL_MD5,TLS_AES_256_GCM_SHA384"]);
    let (at, ca) = (server::address(&broker, "TLS"), authority.truststore());
    for _ in 0..3 {
        fails(coreline(home.path(), &format!("topic list -b {at}")), "if this listener has TLS, add --tls");
    }
    fails(coreline(home.path(), &format!("topic list -b {} --tls -X ssl.ca.location={ca}", broker.addr)), "does this listener have TLS?");
    broker.log.wait_for("the client speaks TLS, but this listener does not").unwrap();
    assert_eq!(broker.log.text().matches("the client does not speak TLS, but this listener does").count(), 1, "one line a minute");
    assert_eq!(broker.metric("coreline_tls_handshake_failures_total"), 3.0);
    let openssl = |version: &str| {
        let output = process::run(Command::new("openssl").args(["s_client", "-connect", &at.to_string(), version]), PATIENCE).unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    assert!(openssl("-tls1_3").contains("Cipher is TLS_AES_256_GCM_SHA384") && openssl("-tls1_2").contains("Cipher is (NONE)"));
    broker.stop();
}

#[test]
fn stores_that_cannot_be_used_stop_the_start_and_say_why() {
    needs!("openssl");
    let (data, authority) = (dir(), Authority::new("ca"));
    let own = authority.issue("server", "/CN=server");
    authority.openssl("pkcs12 -export -in server.pem -passout pass:secret -out server.p12", &[]);
    authority.openssl("pkey -in server.key -aes128 -passout pass:secret -out encrypted.pem", &[]);
    fs::write(authority.path("server.jks"), [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2]).unwrap();
    let keystore = |file: &str| format!("ssl.keystore.location={}", authority.path(file).display());
    for (setting, part) in [
        (keystore("server.p12"), "is encrypted: set ssl.keystore.password"),
        (keystore("server.jks"), "is damaged or cut off"),
        (keystore("encrypted.pem"), "is encrypted: set ssl.key.password"),
        (keystore("server.crt"), "has no private key"),
        (keystore("missing.pem"), "cannot read "),
        ("ssl.client.auth=required".into(), "needs either ssl.truststore.location"),
        ("ssl.enabled.protocols=TLSv1.1".into(), "neither TLSv1.2 nor TLSv1.3"),
        ("ssl.keystore.key=x".into(), "is a secret"),
    ] {
        let first = format!("ssl.keystore.location={}", own.keystore);
        let args = ["--listen", "SSL://127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--set", &first, "--set", &setting];
        let (code, said) = testkit::refused(CORELINE, &args, |command| _ = command.arg("--data-dir").arg(data.path()));
        assert!(code == Some(2) && said.concat().contains(part), "{setting}: {said:?}");
    }
}
