//! Keystores and truststores as `openssl` and `keytool` write them: PKCS12, JKS and keys with a password.

use std::fs;
use std::path::Path;

use coreline_cli::tls::pem::Pem;
use coreline_cli::tls::trust::Trust;
use coreline_testkit::{self as testkit, needs};

use super::certificates::Authority;
use super::server;
use super::talker::shell;

fn read(authority: &Authority, file: &str, passwords: [Option<&str>; 2]) -> Pem {
    Pem::read(authority.path(file).to_str().unwrap()).unwrap().with_passwords(passwords[0], passwords[1])
}

/// The length of the chain.
fn open(authority: &Authority, file: &str, passwords: [Option<&str>; 2]) -> Result<usize, String> {
    let store = read(authority, file, passwords);
    store.identity(&store).map(|identity| identity.cert.len())
}

/// Changes and cuts a store at many places.
fn damage(authority: &Authority, file: &str, passwords: [Option<&str>; 2]) {
    let whole = fs::read(authority.path(file)).unwrap();
    for at in (0..whole.len()).step_by(7) {
        fs::write(authority.path("damaged"), &whole[..at]).unwrap();
        assert!(open(authority, "damaged", passwords).is_err(), "cut at {at}");
        fs::write(authority.path("damaged"), [&whole[..at], &[!whole[at]], &whole[at + 1..]].concat()).unwrap();
        // The checksum's algorithm has a NULL parameter, which nothing reads or covers. Its place varies with the lengths of the keys.
        let is_unread = whole.len() - at < 100 && whole[at..].starts_with(&[5, 0, 4]);
        assert!(open(authority, "damaged", passwords).is_err() || is_unread, "changed at {at}");
        // Without the checksum, the damage reaches the decoders.
        let _ = open(authority, "damaged", [None, passwords[1]]);
    }
}

#[test]
fn what_openssl_writes_opens_with_its_password_alone() {
    needs!("openssl");
    let (authority, password) = (Authority::new("ca"), Some("sésame"));
    let sh = |line: &str| shell(&authority.path(""), line).unwrap();
    authority.issue("own", "/CN=own");
    authority.issue("unrelated", "/CN=unrelated");
    let export = "pkcs12 -export -in own.pem -certfile <(cat unrelated.crt ca.pem)";
    for (command, options) in [
        ("pkey -in own.key", "-aes256"),
        ("pkey -in own.key", "-traditional -aes192"),
        ("pkey -in own.key", "-traditional -des3"),
        ("pkcs8 -topk8 -in own.key", "-v1 PBE-SHA1-3DES"),
        ("pkcs8 -topk8 -in own.key", "-v2 des3 -v2prf hmacWithSHA1"),
        ("pkcs8 -topk8 -in own.key", "-v1 PBE-MD5-DES -provider legacy -provider default"),
        (export, ""),
        (export, "-legacy"),
        (export, "-legacy -keypbe PBE-SHA1-2DES -certpbe PBE-SHA1-RC2-128 -macalg sha512"),
        ("pkcs8 -topk8 -in own.key", "-v2 aes256 -v2prf hmacWithSHA512-256"),
        ("pkcs8 -topk8 -in own.key", "-v2 aes128 -v2prf hmacWithSHA512-224"),
        (export, "-macalg sha512-256"),
        (export, "-macalg sha512-224"),
        (export, "-certpbe NONE -iter 1"),
    ] {
        let certificates = if command == export { "/dev/null" } else { "own.crt ca.pem" };
        sh(&format!("openssl {command} {options} -passout pass:sésame | cat - {certificates} >store"));
        assert_eq!([[password, None], [None, password]].map(|both| open(&authority, "store", both)), [Ok(2), Ok(2)], "{options}");
        assert!(open(&authority, "store", [None; 2]).is_err_and(|why| why.contains("is encrypted: set ssl.key")), "{options}");
        assert!(
            open(&authority, "store", [Some("hunter2"), None]).is_err_and(|why| why.contains("given password") && !why.contains("hunter2"))
        );
    }
    damage(&authority, "store", [password; 2]);
    let trust = |file| Trust::new(&read(&authority, file, [password, None])).unwrap();
    assert!(!trust("store").overlaps(&trust("ca.pem")), "the chain of a key is not trusted");
    sh(&format!("openssl x509 -in ca.pem -outform DER -out ca.der && openssl {export} -passout pass: -out free"));
    assert!(trust("ca.der").overlaps(&trust("ca.pem")) && open(&authority, "free", [None; 2]) == Ok(2));
}

#[test]
fn broker_and_command_line_use_the_stores_of_keytool() {
    needs!("openssl", "keytool");
    let authority = Authority::new("ca");
    let sh = |line: &str| shell(&authority.path(""), line);
    authority.issue("own", "/CN=own");
    let commands = "set -e; openssl pkcs12 -export -in own.pem -name own -passout pass:of-p12 -out own.p12
        keytool -importkeystore -srckeystore own.p12 -srcstorepass of-p12 -srcalias own -destkeystore own.jks -deststoretype JKS \
          -deststorepass of-jks -destkeypass of-key
        keytool -importcert -noprompt -file ca.pem -keystore own.jks -storepass of-jks
        keytool -importcert -noprompt -file ca.pem -keystore own.p12 -storepass of-p12
        printf 'ssl.%s\n' keystore.{location=own.jks,password=of-jks} key.password=of-key truststore.{location=own.p12,password=of-p12} >a.properties
        printf 'ssl.%s\n' keystore.{location=own.p12,password=of-p12} truststore.location=own.jks >b.properties";
    sh(commands).unwrap();
    assert!(open(&authority, "own.jks", [Some("of-jks"), None]).is_err_and(|why| why.ends_with("check ssl.key.password")));
    damage(&authority, "own.jks", [Some("of-jks"), Some("of-key")]);
    let mut command = server::command(Path::new("d"), &[("TLS", "SSL")], &["ssl.client.auth=required", "super.users=User:CN=own"]);
    command.args(["--config", "a.properties"]).current_dir(authority.path(""));
    let broker = testkit::Broker::run(command);
    for file in ["a", "b"] {
        let shown =
            sh(&format!("coreline config list broker 1 --all -b SSL://{} -F {file}.properties", server::address(&broker, "TLS"))).unwrap();
        assert!(shown.contains("own.jks") && !(shown + &broker.log.text()).contains("of-jks"));
    }
}
