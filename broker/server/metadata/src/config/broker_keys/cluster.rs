//! Broker settings for a cluster: joining it, the port between nodes, elections and heartbeats.

use super::subject::subject;
use crate::config::balance::MODES;
use crate::config::cluster::{check_address, check_addresses, check_id};
use crate::config::key::{Spec, Unit};

subject! {
    /// Makes this node part of a cluster: `HOST[:PORT],...` of nodes, port 9093 unless given. One that answers is enough to join. A new
    /// cluster is founded by the first one when all of them answer and are empty. Coreline's own.
    cluster_join: Option<Vec<String>> = "cluster.join" => Spec::unset().check(check_addresses);
    /// The id that a new cluster gets, such as that of the Kafka cluster which it replaces; by default a random one. A node of a
    /// cluster with another id does not start. With it, a node that names only itself in `cluster.join` founds
    /// a cluster. Coreline's own.
    cluster_founding_id: Option<String> = "cluster.founding.id" => Spec::unset().check(check_id);
    /// Address of the port between nodes, `HOST[:PORT]`; by default port 9093 on the host of the first listener. Without
    /// `cluster.ssl.keystore.location` it belongs in a private network. A node that runs alone does not open it. Coreline's own.
    cluster_listen: Option<String> = "cluster.listen" => Spec::unset().check(check_address);
    /// Address at which other nodes reach `cluster.listen`; by default its own, or the host that clients are told if it binds all
    /// addresses. Coreline's own.
    cluster_advertise: Option<String> = "cluster.advertise" => Spec::unset().check(check_address);
    /// Time for one round of an election in the metadata quorum. It must be above three round trips between nodes, and above one round
    /// trip and a flush. Give all nodes the same value. Coreline's own.
    cluster_election_timeout_ms: i32 = "cluster.election.timeout.ms" => Spec::new("300").range(300, 1200).unit(Unit::Ms);
    /// Keystore with this node's key and certificate chain. It turns on mutual TLS between nodes. The certificate is for a name in
    /// `cluster.ssl.nodes`; without that setting it has `CN=node-ID`, and `node.id` must be set. Coreline's own.
    cluster_ssl_keystore_location: Option<String> = "cluster.ssl.keystore.location" => Spec::unset();
    /// Truststore with the CA that issues the certificates of nodes. Without `cluster.ssl.nodes` it must issue no others.
    /// Coreline's own.
    cluster_ssl_truststore_location: Option<String> = "cluster.ssl.truststore.location" => Spec::unset();
    /// Host names or IP addresses of all nodes. Only a server certificate with one of them in its subjectAltName is accepted as a node;
    /// wildcards do not count. Coreline's own.
    cluster_ssl_nodes: Option<Vec<String>> = "cluster.ssl.nodes" => Spec::unset();
    /// A node that sends no heartbeat for this long is fenced, and other nodes lead its partitions. A process that has ended is noticed
    /// at once. Diverges: Kafka's default is 9000.
    broker_session_timeout_ms: i32 = "broker.session.timeout.ms" => Spec::new("3000").at_least(1).unit(Unit::Ms);
    /// Time between two heartbeats of a node to the controller. Diverges: Kafka's default is 2000.
    broker_heartbeat_interval_ms: i32 = "broker.heartbeat.interval.ms" => Spec::new("500").at_least(1).unit(Unit::Ms);
    /// A sick node gives up leadership, and leaves the ISRs that can spare it. With `false`, health only names it. The controller's value
    /// counts, so set it for all brokers. Coreline's own.
    broker_probation_enable: bool = "broker.probation.enable" => Spec::new("true").dynamic();
    /// What the cluster moves by itself. `off`: nothing. `advise`: it measures load and proposes moves. `leaders`: it moves leaders.
    /// `all`: it also moves replicas, and replaces lost ones. An upgraded cluster gets `advise`. One value for all nodes. Coreline's own.
    balance_mode: String = "balance.mode" => Spec::new("all").one_of(MODES).dynamic();
    /// The replicas of a node or a disk that is absent for this long are replaced on other nodes; -1 never. It needs `balance.mode=all`.
    /// One value for all nodes. Coreline's own.
    balance_repair_after_ms: i64 = "balance.repair.after.ms" => Spec::new("900000").or_never(1000).unit(Unit::Ms).dynamic();
    /// Load is measured over this time before anything moves. One value for all nodes. Coreline's own.
    balance_window_ms: i64 = "balance.window.ms" => Spec::new("300000").range(1000, 86_400_000).unit(Unit::Ms).dynamic();
}
