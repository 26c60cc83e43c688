//! `Uneven`: three real nodes, one of which can have a slow disk, and can be put far from the clients or from the other nodes.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use coreline_testkit::nodes::Cluster;
use coreline_testkit::probe::free_port;
use coreline_testkit::relay::Relay;
use coreline_testkit::{PATIENCE, process};
use serde_json::Value;

use crate::schema_check;

/// Topics do not wait for the disk unless they ask for it, and a node that is slow keeps its partitions.
const SETTINGS: [&str; 4] =
    ["log.durability.class=memory", "journal.memory.dir=", "broker.session.timeout.ms=60000", "cluster.election.timeout.ms=1200"];

pub(crate) struct Uneven {
    pub(crate) cluster: Cluster,
    /// The index of the odd node. Its id is one more.
    pub(crate) odd: usize,
    pub(crate) is_far_from_clients: Arc<AtomicBool>,
    pub(crate) is_far_from_nodes: Arc<AtomicBool>,
}

impl Uneven {
    /// `delay` is that of each round trip while the node is far, and of each flush of a slow disk.
    pub(crate) fn start(coreline: &str, odd: usize, delay: Duration, has_slow_disk: bool) -> Uneven {
        let mut cluster = Cluster::empty(coreline);
        cluster.shards = vec![1; 3];
        let (is_far_from_clients, is_far_from_nodes) = (Arc::default(), Arc::default());
        let far =
            |to: String, when: &Arc<AtomicBool>| Relay { one_way: delay / 2, ..Relay::default() }.switched("127.0.0.1", to, when.clone());
        let inner = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let mut outer = inner.clone();
        outer[odd] = far(inner[odd].clone(), &is_far_from_nodes);
        for _ in 0..3 {
            let node = cluster.add();
            let own = [("listen", &inner[node]), ("advertise", &outer[node]), ("join", &outer.join(","))];
            let settings = own.map(|(name, value)| format!("cluster.{name}={value}")).into_iter().chain(SETTINGS.map(String::from));
            cluster.arguments = settings.flat_map(|setting| ["--set".to_owned(), setting]).collect();
            cluster.arguments.extend(["--node-id".to_owned(), (node + 1).to_string()]);
            cluster.environment.clear();
            if node == odd {
                cluster.arguments.extend(["--advertise".to_owned(), far(cluster.address(node), &is_far_from_clients)]);
                cluster
                    .environment
                    .extend(has_slow_disk.then(|| ("CORELINE_PLANTED_DELAY".to_owned(), format!("flush:{}", delay.as_micros()))));
            }
            cluster.spawn(node);
        }
        for node in 0..3 {
            cluster.wait_for("a healthy cluster", |cluster| cluster.try_coreline(node, &["cluster", "health"], ""));
        }
        Uneven { cluster, odd, is_far_from_clients, is_far_from_nodes }
    }

    /// The address of a node that is never far.
    pub(crate) fn address(&self) -> String {
        self.cluster.address((self.odd + 1) % 3)
    }

    /// Runs a command of `coreline` that must succeed.
    pub(crate) fn coreline(&self, line: &str) -> String {
        self.cluster.try_coreline((self.odd + 1) % 3, &line.split(' ').collect::<Vec<_>>(), "").expect("it succeeds")
    }
}

/// The result of `coreline-bench run`, and all that it printed. The words of `line` are separated by spaces.
pub(crate) fn run(line: &str) -> (Value, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
    command.current_dir(&dir).arg("run").args(line.split_whitespace()).args(["--no-probe", "-q", "--json", "r.json"]);
    let out = process::run(&mut command, PATIENCE).expect("it ends");
    let said = String::from_utf8_lossy(&[out.stderr, out.stdout].concat()).into_owned();
    let result = serde_json::from_slice(&std::fs::read(dir.path().join("r.json")).expect(&said)).expect("JSON");
    schema_check::hold("run", &result);
    (result, said)
}
