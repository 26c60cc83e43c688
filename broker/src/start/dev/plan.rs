//! What a throw-away cluster looks like: the arguments of its nodes, and how its addresses are printed.

use std::net::SocketAddr;
use std::path::Path;

use coreline_cli::failure::Failure;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A file that the directory of every cluster has.
pub(super) const FIRST_LOG: &str = "node-1.log";
/// With `--login`: the first administrator, the file from which the nodes take it, and the settings for its clients.
pub(super) const USER: &str = "admin";
pub(super) const USER_FILE: &str = "first-user";
pub(super) const CLIENT_FILE: &str = "client.properties";
const PROTOCOL: &str = "SASL_PLAINTEXT";
const MECHANISM: &str = "SCRAM-SHA-256";

/// The settings that make the cluster a throw-away one, with their aliases.
const OWN_SETTINGS: [&str; 12] = [
    "log.dirs",
    "log.dir",
    "node.id",
    "broker.id",
    "listeners",
    "advertised.listeners",
    "admin.listen",
    "console.listen",
    "http.listen",
    "cluster.join",
    "cluster.listen",
    "cluster.advertise",
];

/// `--set` overrides these.
const DEFAULTS: [&str; 4] = [
    // A test would spend most of its time waiting for further members.
    "group.initial.rebalance.delay.ms=0",
    "group.streams.initial.rebalance.delay.ms=0",
    // The nodes share this host's CPUs.
    "shards=1",
    // A killed node would leave its memory in /dev/shm.
    "journal.memory.dir=",
];

/// Checks a value of `--set`.
pub(super) fn setting(pair: &str) -> Result<String, String> {
    match pair.split_once('=').map(|(key, _)| key.trim()) {
        None => Err("expected KEY=VALUE".into()),
        Some(key) if OWN_SETTINGS.contains(&key) => Err(format!("`coreline dev` chooses {key} itself; `coreline serve` lets you set it")),
        Some(_) => Ok(pair.to_owned()),
    }
}

/// The id and the addresses of a node.
pub(super) struct Node {
    pub(super) id: u8,
    pub(super) kafka: SocketAddr,
    pub(super) cluster: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) console: SocketAddr,
    pub(super) http: SocketAddr,
}

impl Node {
    /// The name of the file with the node's log, in the cluster's directory.
    pub(super) fn log(&self) -> String {
        format!("node-{}.log", self.id)
    }

    /// The arguments that start this one of `all` nodes in the cluster's directory.
    pub(super) fn arguments(&self, all: &[Node], settings: &[String], login: bool) -> Vec<String> {
        let mut arguments = vec![
            "serve".to_owned(),
            format!("--node-id={}", self.id),
            format!("--data-dir=node-{}", self.id),
            format!("--listen={}://{}", if login { PROTOCOL } else { "PLAINTEXT" }, self.kafka),
            format!("--admin-listen={}", self.admin),
            format!("--console-listen={}", self.console),
            format!("--http-listen={}", self.http),
        ];
        if all.len() > 1 {
            arguments.push(format!("--cluster-listen={}", self.cluster));
            arguments.push(format!("--join={}", address_list(all, |node| node.cluster)));
        }
        if login {
            arguments.push(format!("--set=bootstrap.user.file={USER_FILE}"));
            arguments.push("--set=sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN".to_owned());
            // The login is there to test clients, and all ports are on loopback.
            arguments.push("--set=insecure.listeners=CLUSTER".to_owned());
        }
        let settings = DEFAULTS.into_iter().chain(settings.iter().map(String::as_str));
        arguments.extend(settings.map(|pair| format!("--set={pair}")));
        arguments
    }
}

fn address_list(nodes: &[Node], address: fn(&Node) -> SocketAddr) -> String {
    Vec::from_iter(nodes.iter().map(|node| address(node).to_string())).join(",")
}

/// The content of [`CLIENT_FILE`], for Java's clients and for `coreline -F`.
pub(super) fn client_properties(nodes: &[Node], password: &str) -> String {
    format!(
        "bootstrap.servers={}\nsecurity.protocol={PROTOCOL}\nsasl.mechanism={MECHANISM}\nsasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{USER}\" password=\"{password}\";\n",
        address_list(nodes, |node| node.kafka)
    )
}

/// What is printed of a cluster that is ready, in both forms.
#[derive(Serialize, Deserialize)]
pub(super) struct Addresses {
    table: String,
    json: String,
}

impl Addresses {
    /// `pids` are in the order of `nodes`.
    pub(super) fn of(nodes: &[Node], pids: &[u32], directory: &Path, password: Option<&str>) -> Addresses {
        let file = directory.join(CLIENT_FILE);
        let login = password.map(|password| format!("# Log in as {USER} with the password {password}, or with -F {}\n", file.display()));
        Addresses { table: table(nodes, pids) + &login.unwrap_or_default(), json: json(nodes, pids, directory, password) }
    }

    pub(super) fn print(&self, json: bool) -> Result<(), Failure> {
        if coreline_cli::print(if json { &self.json } else { &self.table }) == 0 { Ok(()) } else { Err(Failure::Reported) }
    }
}

/// The cluster for a person.
fn table(nodes: &[Node], pids: &[u32]) -> String {
    let mut text = format!("{:<6}{:<9}{:<17}{:<24}{:<24}ADMIN\n", "NODE", "PID", "KAFKA", "CONSOLE", "SCHEMAS AND HTTP");
    for (Node { id, kafka, admin, console, http, .. }, pid) in nodes.iter().zip(pids) {
        text += &format!("{id:<6}{pid:<9}{kafka:<17}http://{console:<17}http://{http:<17}http://{admin}\n");
    }
    text + &format!("\nexport CORELINE_BROKERS={}\n", address_list(nodes, |node| node.kafka))
}

/// The cluster for a program, in one line.
fn json(nodes: &[Node], pids: &[u32], directory: &Path, password: Option<&str>) -> String {
    let describe = |(node, pid): (&Node, &u32)| {
        json!({
            "id": node.id,
            "pid": pid,
            "kafka": node.kafka.to_string(),
            "admin": format!("http://{}", node.admin),
            "console": format!("http://{}", node.console),
            "http": format!("http://{}", node.http),
            "log": directory.join(node.log()).to_string_lossy(),
        })
    };
    let mut cluster = json!({
        "bootstrap_servers": address_list(nodes, |node| node.kafka),
        "directory": directory.to_string_lossy(),
        "nodes": Vec::from_iter(nodes.iter().zip(pids).map(describe)),
    });
    if let Some(password) = password {
        let file = directory.join(CLIENT_FILE);
        cluster["login"] =
            json!({ "protocol": PROTOCOL, "mechanism": MECHANISM, "user": USER, "password": password, "file": file.to_string_lossy() });
    }
    format!("{cluster}\n")
}
