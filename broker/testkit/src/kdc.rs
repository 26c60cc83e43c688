//! `Kdc`: a real MIT KDC on loopback, with its realm, its keytabs and its `krb5.conf` in a temporary folder.
//!
//! Every program that uses Kerberos gets [`Kdc::environment`], so that it reads nothing of the host's and asks no other server.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::process::Ended;
use crate::{cli, machine, probe, waiting};

/// The principal of the brokers, without its realm.
pub const SERVICE: &str = "kafka/localhost";
const ENCRYPTION: &str = "aes256-cts-hmac-sha1-96";

pub struct Kdc {
    pub realm: &'static str,
    process: Option<Ended>,
    port: u16,
    dir: TempDir,
}

impl Kdc {
    /// Starts a realm whose tickets last so many seconds. `None`, and a printed skip, if MIT Kerberos is not installed.
    pub fn start(realm: &'static str, ticket_seconds: u64) -> Option<Kdc> {
        ["krb5kdc", "kdb5_util", "kadmin.local", "kinit", "ktutil"].into_iter().all(machine::has).then_some(())?;
        let mut kdc = Kdc { realm, process: None, port: probe::free_port(), dir: tempfile::tempdir().unwrap() };
        let (dir, port) = (kdc.dir.path().display(), kdc.port);
        let clients = format!(
            "[libdefaults]\ndefault_realm = {realm}\ndns_lookup_kdc = false\ndns_lookup_realm = false\ndns_uri_lookup = false\n\
             rdns = false\ndns_canonicalize_hostname = false\nqualify_shortname = \"\"\nudp_preference_limit = 1\n\
             [realms]\n{realm} = {{\nkdc = 127.0.0.1:{port}\n}}\n"
        );
        let modules = database_modules().map(|folder| format!("[dbmodules]\ndb_module_dir = {}\n", folder.display())).unwrap_or_default();
        let server = format!(
            "[kdcdefaults]\nkdc_listen = \"\"\nkdc_tcp_listen = 127.0.0.1:{port}\n{modules}[logging]\nkdc = STDERR\n\
             [realms]\n{realm} = {{\ndatabase_name = {dir}/principals\nkey_stash_file = {dir}/stash\nmax_life = {ticket_seconds}s\n\
             supported_enctypes = {ENCRYPTION}:normal\ndefault_principal_flags = +preauth\n}}\n"
        );
        fs::write(kdc.path("krb5.conf"), clients).unwrap();
        fs::write(kdc.path("kdc.conf"), server).unwrap();
        kdc.run("kdb5_util", &["create", "-s", "-P", "master-password"], "");
        kdc.resume();
        Some(kdc)
    }

    /// Starts the KDC's process, and waits until it listens.
    pub fn resume(&mut self) {
        let log = File::options().create(true).append(true).open(self.path("kdc.log")).unwrap();
        let mut process = Ended::logging_to(self.command("krb5kdc").arg("-n"), log).unwrap();
        waiting::wait_for("the KDC", || {
            assert_eq!(process.0.try_wait().unwrap(), None, "{}", self.log());
            TcpStream::connect(("127.0.0.1", self.port))
        });
        self.process = Some(process);
    }

    pub fn stop(&mut self) {
        self.process = None;
    }

    /// A file in its folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A line for each ticket that was issued or refused.
    pub fn log(&self) -> String {
        fs::read_to_string(self.path("kdc.log")).unwrap()
    }

    /// The variables for a client or a broker of this realm, in C or in Java.
    pub fn environment(&self) -> Vec<(String, String)> {
        let dir = self.dir.path().display();
        let all = [
            ("KRB5_CONFIG", format!("{dir}/krb5.conf")),
            ("KRB5_KDC_PROFILE", format!("{dir}/kdc.conf")),
            ("KRB5CCNAME", format!("FILE:{dir}/tickets")),
            ("KRB5_CLIENT_KTNAME", format!("FILE:{dir}/none")),
            ("JAVA_TOOL_OPTIONS", format!("-Djava.security.krb5.conf={dir}/krb5.conf")),
        ];
        all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// A program with that environment, in the KDC's folder.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.envs(self.environment()).current_dir(self.dir.path());
        command
    }

    /// Creates a principal, and returns its keytab.
    pub fn add(&self, principal: &str) -> PathBuf {
        let keytab = self.keytab(principal);
        self.run("kadmin.local", &["addprinc", "-pw", &password(1), principal], "");
        self.write_key(&keytab, principal, 1, 1);
        keytab
    }

    /// Gives a principal the key of this version, which must be its next one.
    pub fn change_key(&self, principal: &str, version: u32) {
        self.run("kadmin.local", &["cpw", "-pw", &password(version), principal], "");
    }

    /// Appends to a keytab the key that a principal has at `version`, and labels it with `label`. The KDC need not have that key yet.
    pub fn write_key(&self, keytab: &Path, principal: &str, version: u32, label: u32) {
        let script =
            format!("addent -password -p {principal} -k {label} -e {ENCRYPTION}\n{}\nwkt {}\n", password(version), keytab.display());
        self.run("ktutil", &[], &script);
    }

    /// Replaces a principal's keytab at once, by one with only that key.
    pub fn replace_key(&self, principal: &str, version: u32, label: u32) {
        self.write_key(&self.path("next.keytab"), principal, version, label);
        fs::rename(self.path("next.keytab"), self.keytab(principal)).unwrap();
    }

    pub fn keytab(&self, principal: &str) -> PathBuf {
        self.path(&format!("{}.keytab", principal.replace('/', "-")))
    }

    /// Empties the default ticket cache, and puts a new ticket of this principal into it.
    pub fn kinit(&self, principal: &str) {
        self.run("kinit", &["-k", "-t", self.keytab(principal).to_str().unwrap(), principal], "");
    }

    /// The JAAS line of a principal that has a keytab.
    pub fn jaas(&self, principal: &str) -> String {
        let options = format!("keyTab=\"{}\" principal=\"{principal}@{}\"", self.keytab(principal).display(), self.realm);
        format!("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true {options};")
    }

    /// A `client.properties` of that principal, as Kafka's manual has it.
    pub fn client_properties(&self, principal: &str) -> String {
        let head = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=GSSAPI\nsasl.kerberos.service.name=kafka";
        format!("{head}\nsasl.jaas.config={}\n", self.jaas(principal))
    }

    /// The lines that give the listener of this name the key of [`SERVICE`].
    pub fn server_properties(&self, listener: &str) -> String {
        format!("sasl.kerberos.service.name=kafka\nlistener.name.{listener}.gssapi.sasl.jaas.config={}\n", self.jaas(SERVICE))
    }

    fn run(&self, program: &str, arguments: &[&str], input: &str) {
        let mut command = self.command(program);
        cli::feed(command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()), input.as_bytes()).ok();
    }
}

fn password(version: u32) -> String {
    format!("password-{version}")
}

/// `.ci/run` only unpacks the KDC's package, so its modules are not where the library looks for them.
fn database_modules() -> Option<PathBuf> {
    let programs = std::env::split_paths(&std::env::var_os("PATH")?).find(|folder| folder.join("krb5kdc").is_file())?;
    let folders = fs::read_dir(programs.join("../lib")).ok()?.flatten();
    folders.map(|folder| folder.path().join("krb5/plugins/kdb")).find(|folder| folder.is_dir())
}
