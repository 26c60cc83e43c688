//! Which chains of certificates are accepted: those that common commands make, and none that an authority has not allowed.

use std::path::Path;

use coreline_cli::tls::explain;
use coreline_cli::tls::pem::Pem;
use coreline_cli::tls::trust::Trust;
use coreline_testkit::{self as testkit, needs};
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;

use super::server;
use super::talker::shell;

/// `issue NAME ISSUER EXTENSIONS [OPTION...]` writes NAME.crt with its chain; `key`, `subject` and `serial` may be set for it.
const ISSUE: &str = r#"set -e; CA=basicConstraints=CA:TRUE
issue() {
  cp ${key:-ec}.key $1.key; tr ' ' '\n' <<<"$3" >extensions
  openssl req -new -key $1.key -subj ${subject:-/CN=$1} |
    openssl x509 -req -CA $2.crt -CAkey $2.key -set_serial ${serial:-7} ${3:+-extfile extensions} "${@:4}" | cat - $2.crt >$1.crt
}
root() { openssl req -x509 -newkey rsa:2048 -nodes -keyout $1.key -out $1.crt -subj /CN=root; }
"#;

fn make(home: &Path, commands: &str) {
    let first = "[ -e ca.crt ] || { root ca; openssl ecparam -genkey -name prime256v1 -noout -out ec.key; }";
    shell(home, &format!("{ISSUE}{first}\n{commands}")).unwrap_or_else(|why| panic!("{commands}: {why}"));
}

#[test]
fn chains_are_judged_as_by_java_and_refused_with_their_reason() {
    needs!("openssl");
    let home = testkit::dir();
    let read = |name: &str| Pem::read(home.path().join(name).to_str().unwrap()).unwrap();
    for (commands, refusal) in [
        ("issue a ca $CA,pathlen:1; issue b a $CA,pathlen:0; issue own b ''", None),
        ("issue a ca $CA,pathlen:2147483647; issue own a $CA", None),
        ("issue a ca \"$CA certificatePolicies=critical,1.2.3\"; issue own a extendedKeyUsage=anyExtendedKeyUsage", None),
        ("serial=0x$(printf 7f%.0s {1..24}) issue own ca 2.25.329800735698586629295641978511506172918=ASN1:NULL", None),
        ("issue own ca $CA -sha384 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max", None),
        ("issue own ca '' -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:20", None),
        ("issue a ca \"$CA nameConstraints=permitted;DNS:a.test\"; issue own a subjectAltName=DNS:a.test", None),
        ("issue own a \"$CA subjectAltName=DNS:b.test\"", Some("has constraints")),
        ("issue own a subjectAltName=DNS:b.test", Some("has constraints")),
        ("issue a ca basicConstraints=CA:FALSE; issue own a $CA", Some("is no authority")),
        ("subject=/CN=root issue a ca ''; issue own a ''", Some("is no authority")),
        ("issue a ca \"$CA keyUsage=digitalSignature\"; issue own a $CA", Some("keyCertSign")),
        ("issue a ca $CA,pathlen:0; issue b a $CA; issue own b ''", Some("pathlen")),
        ("issue a ca $CA -days 1; issue own a ''", Some("has expired")),
        ("issue own ca $CA -days 1", Some("has expired")),
        ("issue own ca \"$CA extendedKeyUsage=serverAuth\"", Some("lacks clientAuth")),
        ("issue own ca keyUsage=keyEncipherment", Some("lacks digitalSignature")),
        ("issue own ca 1.2.3.4=critical,ASN1:NULL", Some("critical extension 1.2.3.4")),
        ("issue own ca '' -sha1", Some("SHA-1")),
        ("openssl genrsa -out short.key 1024; key=short issue own ca ''", Some("less than 2048 bits")),
        ("root other; issue own other $CA -sigopt rsa_padding_mode:pss", Some("not from an authority")),
        ("issue a other $CA; for _ in 1 2 3 4; do issue b a $CA; issue a b $CA; done; issue own a ''", Some("not from an authority")),
    ] {
        make(home.path(), commands);
        let (trust, chain) = (Trust::new(&read("ca.crt")).unwrap(), read("own.crt").certificates().unwrap());
        let in_two_days = UnixTime::since_unix_epoch(std::time::Duration::from_secs(UnixTime::now().as_secs() + 2 * 86_400));
        let said = trust.verify_client_cert(&chain[0], &chain[1..], in_two_days).err().map(|error| explain(&error, "it"));
        assert!(refusal.map_or(said.is_none(), |part| said.as_ref().is_some_and(|said| said.contains(part))), "{commands}: {said:?}");
    }
}

#[test]
fn a_client_with_a_pss_key_only_p521_and_no_subject_gets_in_by_its_uri() {
    needs!("openssl");
    let home = testkit::dir();
    make(
        home.path(),
        "key=ca issue server ca subjectAltName=DNS:a.test; cat server.key >>server.crt; openssl genpkey -algorithm RSA-PSS -out pss.key",
    );
    let settings = ["ssl.keystore.location=server.crt", "ssl.truststore.location=ca.crt", "ssl.client.auth=required", "log.level=debug"];
    let mut command = server::command(Path::new("d"), &[("TLS", "SSL")], &settings);
    command.current_dir(home.path());
    let broker = testkit::Broker::run(command);
    assert!(broker.log.text().contains("the certificate of listener TLS is not for 127.0.0.1"));
    for (version, key) in [("tls1_2", "ca"), ("tls1_3", "pss")] {
        make(home.path(), &format!("key={key} subject=/ issue own ca subjectAltName=critical,URI:spiffe://shop/{version}"));
        make(
            home.path(),
            &format!("openssl s_client -connect {} -{version} -groups P-521 -cert own.crt -key own.key", server::address(&broker, "TLS")),
        );
        broker.log.wait_for(&format!("User:URI:spiffe://shop/{version}")).unwrap();
    }
}
