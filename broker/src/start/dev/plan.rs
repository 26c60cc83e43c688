//! What a throw-away cluster looks like: the arguments of its nodes, and how its addresses are printed. No I/O.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::json;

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
const DEFAULTS: [&str; 2] = [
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
    pub(super) fn arguments(&self, all: &[Node], settings: &[String]) -> Vec<String> {
        let mut arguments = vec![
            "serve".to_owned(),
            format!("--node-id={}", self.id),
            format!("--data-dir=node-{}", self.id),
            format!("--listen={}", self.kafka),
            format!("--admin-listen={}", self.admin),
            format!("--console-listen={}", self.console),
            format!("--http-listen={}", self.http),
        ];
        if all.len() > 1 {
            arguments.push(format!("--cluster-listen={}", self.cluster));
            arguments.push(format!("--join={}", address_list(all, |node| node.cluster)));
        }
        let settings = DEFAULTS.into_iter().chain(settings.iter().map(String::as_str));
        arguments.extend(settings.map(|pair| format!("--set={pair}")));
        arguments
    }
}

fn address_list(nodes: &[Node], address: fn(&Node) -> SocketAddr) -> String {
    Vec::from_iter(nodes.iter().map(|node| address(node).to_string())).join(",")
}

/// The cluster for a person. `pids` are in the order of `nodes`.
pub(super) fn table(nodes: &[Node], pids: &[u32]) -> String {
    let mut text = format!("{:<6}{:<9}{:<17}{:<24}{:<24}ADMIN\n", "NODE", "PID", "KAFKA", "CONSOLE", "SCHEMAS AND HTTP");
    for (Node { id, kafka, admin, console, http, .. }, pid) in nodes.iter().zip(pids) {
        text += &format!("{id:<6}{pid:<9}{kafka:<17}http://{console:<17}http://{http:<17}http://{admin}\n");
    }
    text + &format!("\nexport CORELINE_BROKERS={}\n", address_list(nodes, |node| node.kafka))
}

/// The cluster for a program, in one line.
pub(super) fn json(nodes: &[Node], pids: &[u32], directory: &Path) -> String {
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
    let cluster = json!({
        "bootstrap_servers": address_list(nodes, |node| node.kafka),
        "directory": directory.to_string_lossy(),
        "nodes": Vec::from_iter(nodes.iter().zip(pids).map(describe)),
    });
    format!("{cluster}\n")
}
