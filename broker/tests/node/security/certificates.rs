//! Authorities and certificates for tests, made by the `openssl` program.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// An authority with a directory for what it issues.
pub(crate) struct Authority(TempDir);

/// The files of a certificate, all PEM.
#[derive(Clone)]
pub(crate) struct Issued {
    /// The key and the certificate.
    pub(crate) keystore: String,
    pub(crate) key: String,
    pub(crate) certificate: String,
}

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

impl Authority {
    pub(crate) fn new(name: &str) -> Authority {
        let authority = Authority(tempfile::tempdir().unwrap());
        authority.openssl(&format!("req -x509 {NEW_KEY} -keyout ca.key -out ca.pem -days 400 -subj"), &[&format!("/CN={name}")]);
        authority
    }

    /// The file with its own certificate.
    pub(crate) fn truststore(&self) -> String {
        self.path("ca.pem").display().to_string()
    }

    /// A file in its directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// A certificate for clients and for servers on the loopback address, valid for 100 days. The subject is like `/O=shop/CN=alice`.
    pub(crate) fn issue(&self, file: &str, subject: &str) -> Issued {
        self.issue_for(file, subject, 100)
    }

    /// The same with an end after this many days; it has expired if they are negative.
    pub(crate) fn issue_for(&self, file: &str, subject: &str, days: i32) -> Issued {
        let extensions = "subjectAltName=DNS:localhost,IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n";
        std::fs::write(self.path("extensions"), extensions).unwrap();
        let config = "[ca]\ndefault_ca=own\n[own]\ndatabase=issued\nnew_certs_dir=.\nserial=serial\npolicy=any\nunique_subject=no\n[any]\n";
        std::fs::write(self.path("config"), config).unwrap();
        std::fs::write(self.path("issued"), "").unwrap();
        self.openssl(&format!("req {NEW_KEY} -keyout {file}.key -out {file}.csr -utf8 -multivalue-rdn -subj"), &[subject]);
        // Only `openssl ca` can set a start in the past, which an expired certificate needs.
        let end = Command::new("date").args(["-u", "-d", &format!("{days} days"), "+%y%m%d%H%M%SZ"]).output().unwrap().stdout;
        let sign = "ca -batch -notext -config config -cert ca.pem -keyfile ca.key -md sha256 -rand_serial -preserveDN -extfile extensions";
        let dates = format!("-startdate 200101000000Z -enddate {}", String::from_utf8(end).unwrap().trim());
        self.openssl(&format!("{sign} {dates} -in {file}.csr -out {file}.crt"), &[]);
        let [keystore, key, certificate] = ["pem", "key", "crt"].map(|ending| self.path(&format!("{file}.{ending}")).display().to_string());
        std::fs::write(&keystore, [&key, &certificate].map(|path| std::fs::read_to_string(Path::new(path)).unwrap()).concat()).unwrap();
        Issued { keystore, key, certificate }
    }

    /// Runs `openssl` in its directory, with the words of `line` and further arguments.
    pub(crate) fn openssl(&self, line: &str, more: &[&str]) {
        let output =
            Command::new("openssl").args(line.split(' ')).args(more).current_dir(self.0.path()).output().expect("openssl is installed");
        assert!(output.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
