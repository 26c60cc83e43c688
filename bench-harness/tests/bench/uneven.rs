//! `Uneven`: real nodes, of which one can have a slow disk, one can be put far from the clients, and one far from the other nodes.

use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use coreline_testkit::nodes::Cluster;
use coreline_testkit::probe::free_port;
use coreline_testkit::relay::Relay;
use coreline_testkit::waiting::wait_for;
use coreline_testkit::{PATIENCE, process};
use serde_json::Value;
use tempfile::TempDir;

use crate::schema_check;

/// Topics do not wait for the disk unless they ask for it.
const SETTINGS: [&str; 2] = ["log.durability.class=memory", "journal.memory.dir="];
const PASSWORD: &str = "long-enough-1";

/// The nodes are given by their index. The id of a node is one more.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shape {
    /// Of each round trip while a node is far, and of each flush of a slow disk.
    pub(crate) delay: Duration,
    pub(crate) far_from_clients: Option<usize>,
    pub(crate) far_from_nodes: Option<usize>,
    /// Clients need TLS and a login.
    pub(crate) is_secured: bool,
}

pub(crate) struct Uneven {
    pub(crate) cluster: Cluster,
    pub(crate) is_far_from_clients: Arc<AtomicBool>,
    pub(crate) is_far_from_nodes: Arc<AtomicBool>,
    shape: Shape,
    slow_disk: Option<usize>,
    /// The settings of each node.
    settings: Vec<Vec<String>>,
    files: TempDir,
}

impl Uneven {
    /// Starts three nodes, which are the voters, and prepares a fourth.
    pub(crate) fn start(coreline: &str, shape: Shape) -> Uneven {
        let mut cluster = Cluster::empty(coreline);
        cluster.shards = vec![1; 4];
        let (is_far_from_clients, is_far_from_nodes, files) = (Arc::default(), Arc::default(), tempfile::tempdir().expect("a directory"));
        let mut nodes = Uneven { cluster, is_far_from_clients, is_far_from_nodes, shape, slow_disk: None, settings: Vec::new(), files };
        let relay = Relay { one_way: shape.delay / 2, ..Relay::default() };
        let inner = [(); 4].map(|()| format!("127.0.0.1:{}", free_port()));
        let mut outer = inner.clone();
        if let Some(node) = shape.far_from_nodes {
            outer[node] = relay.switched("127.0.0.1", inner[node].clone(), nodes.is_far_from_nodes.clone());
        }
        let secured = if shape.is_secured { nodes.secure() } else { Vec::new() };
        for _ in 0..4 {
            let node = nodes.cluster.add();
            let own = [("listen", &inner[node]), ("advertise", &outer[node]), ("join", &outer[..3].join(","))];
            let mut settings = Vec::from(own.map(|(name, value)| format!("cluster.{name}={value}")));
            settings.extend(SETTINGS.map(String::from).into_iter().chain(secured.clone()).chain([format!("node.id={}", node + 1)]));
            if shape.far_from_clients == Some(node) {
                let far = relay.switched("127.0.0.1", nodes.cluster.address(node), nodes.is_far_from_clients.clone());
                settings.push(format!("advertised.listeners=PLAINTEXT://{far}"));
            }
            nodes.settings.push(settings);
        }
        (0..3).for_each(|node| nodes.spawn(node));
        nodes.await_health();
        nodes
    }

    /// Writes the files, and returns the settings. The listener keeps its name.
    fn secure(&self) -> Vec<String> {
        let [own, stranger] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".into()]).expect("a key"));
        self.write("ca.pem", &own.cert.pem());
        self.write("stranger.pem", &(stranger.signing_key.serialize_pem() + &stranger.cert.pem()));
        let keystore = self.write("key.pem", &(own.signing_key.serialize_pem() + &own.cert.pem()));
        let first_user = self.write("first-user", &format!("admin:{PASSWORD}"));
        self.client_file("admin");
        vec![
            "listener.security.protocol.map=PLAINTEXT:SASL_SSL".to_owned(),
            "insecure.listeners=CLUSTER".to_owned(),
            format!("ssl.keystore.location={keystore}"),
            format!("bootstrap.user.file={first_user}"),
        ]
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    /// Returns the path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::write(&path, text).expect("a file");
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("its own file");
        path
    }

    fn client_file(&self, user: &str) {
        let login = format!("sasl.mechanisms=SCRAM-SHA-512\nsasl.username={user}\nsasl.password={PASSWORD}");
        self.write(user, &format!("security.protocol=sasl_ssl\nssl.ca.location={}\n{login}\n", self.path("ca.pem")));
    }

    /// Creates a user without any right.
    pub(crate) fn add_user(&self, user: &str) {
        self.coreline(&format!("user create {user} --password-file {}", self.write("password", PASSWORD)));
        self.client_file(user);
    }

    /// The option with which a user logs in, if the cluster wants that.
    pub(crate) fn login(&self, user: &str) -> String {
        if self.shape.is_secured { format!("-F {}", self.path(user)) } else { String::new() }
    }

    pub(crate) fn spawn(&mut self, node: usize) {
        self.cluster.arguments = self.settings[node].iter().flat_map(|setting| ["--set".to_owned(), setting.clone()]).collect();
        let delay = ("CORELINE_PLANTED_DELAY".to_owned(), format!("flush:{}", self.shape.delay.as_micros()));
        self.cluster.environment = Vec::from_iter((self.slow_disk == Some(node)).then_some(delay));
        self.cluster.spawn(node);
    }

    /// From its next start on, the node has a certificate that no client trusts.
    pub(crate) fn estrange(&mut self, node: usize) {
        let (own, stranger) = (self.path("key.pem"), self.path("stranger.pem"));
        self.settings[node].iter_mut().for_each(|setting| *setting = setting.replace(&own, &stranger));
    }

    /// From its next start on, the node has the slow disk.
    pub(crate) fn slow_down(&mut self, node: usize) {
        self.slow_disk = Some(node);
    }

    pub(crate) fn await_health(&self) {
        for node in self.cluster.running() {
            wait_for("a healthy cluster", || self.try_through(node, "cluster health"));
        }
    }

    /// The address of a node that is never far.
    pub(crate) fn address(&self) -> String {
        self.cluster.address(self.near())
    }

    fn near(&self) -> usize {
        (0..3).find(|node| ![self.shape.far_from_clients, self.shape.far_from_nodes].contains(&Some(*node))).expect("one of three")
    }

    /// Runs a command of `coreline` that must succeed.
    #[track_caller]
    pub(crate) fn coreline(&self, line: &str) -> String {
        self.try_through(self.near(), line).unwrap_or_else(|output| panic!("{line}: {output}"))
    }

    pub(crate) fn try_through(&self, node: usize, line: &str) -> Result<String, String> {
        self.cluster.try_coreline(node, &format!("{line} {}", self.login("admin")).split_whitespace().collect::<Vec<_>>(), "")
    }
}

/// The result of `coreline-bench run`, and all that it printed. The words of `line` are separated by spaces.
pub(crate) fn run(line: &str) -> (Value, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-bench"));
    command.current_dir(&dir).arg("run").args(line.split_whitespace()).args(["--yes", "--no-probe", "-q", "--json", "r.json"]);
    let out = process::run(&mut command, PATIENCE).expect("it ends");
    let said = String::from_utf8_lossy(&[out.stderr, out.stdout].concat()).into_owned();
    let result = serde_json::from_slice(&std::fs::read(dir.path().join("r.json")).expect(&said)).expect("JSON");
    schema_check::hold("run", &result);
    (result, said)
}
