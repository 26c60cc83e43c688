//! Runs the commands of `secured-cluster.md`, and checks whom the resulting cluster lets in.
//!
//! A host is a directory and a loopback address, which replace the page's absolute paths and host names. `host.sh` has the stand-ins.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use coreline_auth::pem::Pem;
use coreline_auth::trust::Trust;
use coreline_testkit::{PATIENCE, needs, process};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;

const PAGE: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operate/secured-cluster.md"));
const NODES: &str = "n1.example.com,n2.example.com,n3.example.com";

#[test]
fn ten_steps_give_a_cluster_that_admits_only_its_nodes_and_users() {
    needs!("openssl");
    let hosts = Hosts::new();
    let steps: Vec<&str> = PAGE.split("\n**").skip(1).collect();
    assert_eq!(steps.len(), 10);
    for step in &steps[1..] {
        hosts.follow(step, if step.contains("```sh one-host") { &[1] } else { &[1, 2, 3] });
    }
    let shop = "-X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=shop -X sasl.password.location=shop.password";
    let read = hosts.ok(1, &format!("echo book | coreline produce orders {shop} >&2; coreline consume orders -g shop -n 1 {shop}"));
    assert_eq!(read, "book\n");
    hosts.fails(1, &format!("coreline topic create other {shop}"), "TOPIC_AUTHORIZATION_FAILED");
    hosts.fails(1, "coreline topic list -X sasl.password.location=shop.password", "invalid credentials");
    hosts.fails(2, "coreline topic list --timeout 2s -b SSL://n1.example.com:9092 -X ssl.ca.location=ca.pem", "SASL");

    // Another host has a certificate of the same authority, and lists itself.
    steps[1..5].iter().for_each(|step| hosts.follow(step, &[4]));
    hosts.fails(4, commands(steps[5]), "a node needs one of cluster.ssl.nodes");
    hosts.ok(4, &format!("stop; start --set cluster.ssl.nodes={NODES},n4.example.com; logged 'see its log, its cluster.ssl.nodes'"));
    hosts.ok(1, "logged 'refused: .*CN=n4.example.com'");
    assert!(hosts.ok(1, "coreline cluster health --wait=1m").starts_with("healthy: 3 brokers"));

    steps[2..5].iter().for_each(|step| hosts.follow(step, &[3]));
    hosts.ok(3, "logged 'CLUSTER now uses'; stop");
    let recover = "coreline cluster recover --data-dir /var/lib/coreline --keystore /etc/coreline/node.pem --truststore ca.pem";
    hosts.fails(3, recover, "add --nodes");
    hosts.ok(3, &format!("until grep 'leads the metadata quorum' <({recover} --nodes {NODES} 2>&1); do sleep 0.2; done"));

    for (edit, part) in [
        ("/ssl.nodes/d", "needs cluster.ssl.nodes"),
        ("/cluster.join/d", "would run alone"),
        ("/ssl.nodes/s/,/:9093,/", "without ports or wildcards"),
        ("/ssl.nodes/s/=.*/= []/", "cluster.ssl.nodes"),
    ] {
        hosts.fails(3, &format!("sed '{edit}' /etc/coreline/coreline.toml >wrong.toml; coreline config --config wrong.toml"), part);
    }
    let elsewhere = "coreline config --config /etc/coreline/coreline.toml --set advertised.listeners=SASL_SSL://other:9092 2>&1 >/dev/null";
    assert!(hosts.ok(3, elsewhere).contains("is not for other"));
    let only_own = format!("openssl x509 -in node.crt >own.crt; mv own.crt node.crt\n{}{}", commands(steps[4]), commands(steps[5]));
    hosts.fails(3, &only_own, "add the intermediate certificates");
}

#[test]
fn only_a_server_certificate_with_a_listed_name_is_a_node() {
    needs!("openssl");
    let hosts = Hosts::new();
    let read = |file: &str| Pem::read(&hosts.root(1).join(file).to_string_lossy()).expect("it was written");
    let listed = ServerName::try_from("a.shop.test").expect("a name");
    for (name, signing, is_node) in [
        ("DNS:a.shop.test", "sign", true),
        ("DNS:web.shop.test,DNS:A.Shop.Test", "sign serverAuth,clientAuth", true),
        ("DNS:web.shop.test", "sign serverAuth,clientAuth", false),
        ("DNS:*.shop.test", "sign", false),
        ("DNS:a.shop.test.other.test", "sign", false),
        ("URI:a.shop.test", "sign", false),
        ("", "sign", false),
        ("DNS:a.shop.test", "sign clientAuth", false),
        ("DNS:a.shop.test", "openssl req -x509 -in node.csr -key node.key -copy_extensions copy -out node.crt", false),
    ] {
        let extension = if name.is_empty() { String::new() } else { format!("-addext 'subjectAltName={name}'") };
        hosts.ok(1, &format!("request node a.shop.test {extension}; {signing}"));
        let chain = read("node.crt").certificates().expect("a chain");
        for authority in ["../root.crt", "../issuing.crt"] {
            let mut trust = Trust::new(&read(authority)).expect("an authority");
            trust.only_nodes(vec![listed.clone()]);
            let dialling = trust.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
            let dialled = trust.verify_server_cert(&chain[0], &chain[1..], &listed, &[], UnixTime::now());
            assert_eq!([dialling.is_ok(), dialled.is_ok()], [is_node; 2], "{name}, {signing}, {authority}: {dialling:?}, {dialled:?}");
        }
    }
}

/// The code block of a step. The step without one is the authority's.
fn commands(step: &str) -> &str {
    step.split("```").nth(1).and_then(|block| block.split_once('\n')).map_or("sign", |(_, commands)| commands)
}

/// Hosts 1 to 4 and their authority.
struct Hosts(tempfile::TempDir);

impl Hosts {
    fn new() -> Hosts {
        let hosts = Hosts(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary folder"));
        (1..=4).for_each(|host| fs::create_dir(hosts.root(host)).expect("a new folder"));
        hosts.ok(1, "authority");
        hosts
    }

    fn root(&self, host: u8) -> PathBuf {
        self.0.path().join(host.to_string())
    }

    /// Runs a step on these hosts at the same time.
    fn follow(&self, step: &str, hosts: &[u8]) {
        std::thread::scope(|scope| {
            for host in hosts {
                scope.spawn(|| self.ok(*host, commands(step)));
            }
        });
    }

    fn ok(&self, host: u8, script: &str) -> String {
        let log = || process::tail(&fs::read(self.root(host).join("log")).unwrap_or_default());
        self.run(host, script).unwrap_or_else(|why| panic!("on host {host}:\n{script}\n{why}\n\nits log:\n{}", log()))
    }

    fn fails(&self, host: u8, script: &str, part: &str) {
        let outcome = self.run(host, script);
        assert!(outcome.as_ref().is_err_and(|why| why.contains(part)), "{script}\n{outcome:?}");
    }

    fn run(&self, host: u8, script: &str) -> Result<String, String> {
        // Addresses of this process alone, so that the page's ports are free.
        let [.., high, low] = std::process::id().to_be_bytes();
        let (root, address) = (self.root(host), |host: u8| format!("127.{}.{low}.{host}", high | 128));
        let script = script.replace("DNS:$(", "IP:$(").replace("0.0.0.0", &address(host));
        let script = (1..=4).fold(script, |script, host| script.replace(&format!("n{host}.example.com"), &address(host)));
        let script = script.replace("/etc/", "./etc/").replace("/var/", "./var/");
        let programs = Path::new(env!("CARGO_BIN_EXE_coreline")).parent().expect("a folder").display();
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", &format!("{}\n{script}", include_str!("host.sh"))]).current_dir(&root);
        command.env("HOST", address(host)).env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap_or_default()));
        command.env("XDG_CONFIG_HOME", &root).env_remove("CORELINE_BROKERS").env_remove("CORELINE_PROFILE");
        let output = process::run(&mut command, PATIENCE)?;
        if output.status.success() { Ok(String::from_utf8_lossy(&output.stdout).into_owned()) } else { Err(process::tail(&output.stderr)) }
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for root in (1..=4).filter_map(|host| fs::canonicalize(self.root(host)).ok()) {
            let pid = fs::read_to_string(root.join("pid")).ok().and_then(|pid| pid.trim().parse().ok());
            // The number of a node that has ended may belong to another process by now.
            if let Some(pid) = pid.filter(|pid| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == root)) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }
}
