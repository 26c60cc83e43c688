//! Keystores with a past: expired keys beside their renewals, and authorities that have kept their name with a new key.

use std::fs;
use std::time::SystemTime;

use coreline_cli::tls::pem::Pem;
use coreline_testkit::{dir, needs};

use super::certificates::Authority;
use super::server;
use super::talker::shell;

const DAY: i64 = 86_400;

fn read(authority: &Authority, file: &str) -> Pem {
    Pem::read(authority.path(file).to_str().unwrap()).unwrap().with_passwords(Some("secret"), None)
}

/// Checks that a store shows exactly the certificates of these files in so many days.
#[track_caller]
fn shows(authority: &Authority, store: &str, days: i64, files: &[&str]) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 + days * DAY;
    let pem = read(authority, store);
    let shown = pem.identity_at(&pem, now).unwrap().cert.clone();
    let expected: Vec<_> = files.iter().flat_map(|file| read(authority, file).certificates().unwrap()).collect();
    let places: Vec<_> = shown.iter().map(|der| expected.iter().position(|other| other == der)).collect();
    assert!(shown == expected, "{store} in {days} days shows {places:?} of {files:?}");
}

#[test]
fn the_first_key_with_a_valid_certificate_is_used() {
    needs!("openssl");
    let authority = Authority::new("ca");
    for (file, days) in [("expired", -5), ("short", 10), ("long", 300)] {
        authority.issue_for(file, "/CN=own", days);
    }
    let sh = |line: &str| shell(&authority.path(""), line).unwrap();
    sh("cat expired.pem short.pem long.pem ca.pem >store; cat long.pem expired.pem >reversed");
    shows(&authority, "store", 0, &["short.crt", "ca.pem"]);
    shows(&authority, "store", 20, &["long.crt", "ca.pem"]);
    shows(&authority, "store", 500, &["expired.crt", "ca.pem"]);
    shows(&authority, "reversed", 0, &["long.crt"]);

    // A renewal may keep the key.
    sh("openssl x509 -req -in expired.csr -CA ca.pem -CAkey ca.key -days 30 -out again.crt && cat expired.pem again.crt ca.pem >same-key");
    shows(&authority, "same-key", 1, &["again.crt", "ca.pem"]);
}

#[test]
fn the_issuer_is_the_authority_that_has_signed() {
    needs!("openssl");
    let authority = Authority::new("root");
    let sh = |line: &str| shell(&authority.path(""), line).unwrap();
    let with_identifiers = "basicConstraints=CA:TRUE";
    let without = "basicConstraints=CA:TRUE\nsubjectKeyIdentifier=none\nauthorityKeyIdentifier=none";
    // A signature with SHA-1 cannot be checked, so only the identifiers tell.
    for (extensions, hash) in [(with_identifiers, "sha256"), (without, "sha256"), (with_identifiers, "sha1")] {
        fs::write(authority.path("as-authority"), extensions).unwrap();
        sh(&format!(
            "set -e; ask() {{ openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $1.key -out $1.csr -subj /CN=$2; }}
            sign() {{ openssl x509 -req -in $1.csr -CA ca.pem -CAkey ca.key -extfile as-authority -days $2 -out $3; }}
            ask old issuing; ask new issuing; ask own own
            sign old 300 old.crt; sign new 2 brief.crt; sign new 300 new.crt
            openssl x509 -req -{hash} -in own.csr -CA new.crt -CAkey new.key -extfile <(sed s/TRUE/FALSE/ as-authority) -days 99 -out own.crt
            pack() {{ openssl pkcs12 -export -inkey own.key -in own.crt -certfile <(cat ${{@:2}}) -passout pass:secret -out $1; }}
            pack first old.crt brief.crt ca.pem new.crt; pack last new.crt ca.pem brief.crt old.crt"
        ));
        shows(&authority, "first", 5, &["own.crt", "new.crt", "ca.pem"]);
        shows(&authority, "last", 5, &["own.crt", "new.crt", "ca.pem"]);
    }
}

#[test]
fn the_end_of_an_authority_in_the_truststore_is_seen() {
    needs!("openssl");
    let (authority, other) = (Authority::new("ca"), Authority::new("clients"));
    let keystore = authority.issue("server", "/CN=server").keystore;
    for (of, name) in [(&authority, "ca"), (&other, "clients")] {
        // It leaves the files that `openssl ca` needs.
        of.issue("any", "/CN=any");
        let script = format!(
            "set -e; openssl req -new -key ca.key -subj /CN={name} -out ca.csr; echo basicConstraints=CA:TRUE >as-authority
            sign() {{ openssl ca -batch -notext -config config -selfsign -keyfile ca.key -md sha256 -rand_serial -preserveDN \
                -extfile as-authority -in ca.csr -startdate 200101000000Z -enddate $(date -u -d \"$1 days\" +%y%m%d%H%M%SZ) -out $2; }}
            sign 5 short.pem; sign -3 expired.pem"
        );
        shell(&of.path(""), &script).unwrap();
    }
    let [own, own_short, own_expired] = ["ca.pem", "short.pem", "expired.pem"].map(|file| authority.path(file));
    for (files, days) in [
        (vec![&own_short], 5.0),
        (vec![&own_expired], -3.0),
        (vec![&own_expired, &own], 100.0),
        (vec![&own, &other.path("short.pem")], 5.0),
        (vec![&own, &other.path("expired.pem")], 100.0),
    ] {
        let (data, store) = (dir(), authority.path("trusted.pem"));
        fs::write(&store, String::from_iter(files.iter().map(|file| fs::read_to_string(file).unwrap()))).unwrap();
        let stores = [format!("ssl.keystore.location={keystore}"), format!("ssl.truststore.location={}", store.display())];
        let mut broker = server::start(data.path(), &[("TLS", "SSL")], &[&stores[0], &stores[1], "ssl.client.auth=required"]);
        let left = broker.metric("coreline_tls_certificate_left_seconds") / 86_400.0;
        assert!((days - 0.5..=days).contains(&left), "{files:?}: {left} days");
        let (status, said) = broker.http("GET /cluster/health HTTP/1.1");
        assert_eq!((status == 503, said.contains("the authority CN=ca")), (days < 0.0, days < 0.0), "{files:?}: {said}");
        if days < 0.0 {
            broker.expect_errors(&["which has expired"]);
        }
        broker.stop();
    }
}
