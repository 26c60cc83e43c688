//! Broker settings for a node: its id, data directories, listeners, CPUs and memory.

use super::subject::subject;
use crate::config::key::{Spec, Unit};
use crate::config::listener::{check_host_port, check_listeners};
use crate::config::{budget, console, directories};

subject! {
    /// ID of this node in its cluster. Belongs to the data directory. With `cluster.join` the cluster chooses it unless it is set.
    node_id: i32 = "node.id" => Spec::new("1").at_least(0);
    /// The data directories, one for each disk, separated by commas; created if they do not exist.
    log_dirs: String = "log.dirs" => Spec::new("./coreline-data").check(check_directories);
    /// Directories of `log.dirs` that get no new replicas, or `*` for all (KIP-1066). Their replicas stay and keep working.
    cordoned_log_dirs: Vec<String> = "cordoned.log.dirs" => Spec::new("").dynamic().of_one_broker();
    /// Addresses of the Kafka listeners: `HOST:PORT`, or `NAME://HOST:PORT,...` for several, each with its own name and port. Port 0
    /// takes a free port; without a host a listener binds all addresses.
    listeners: String = "listeners" => Spec::new("PLAINTEXT://127.0.0.1:9092").check(check_listeners);
    /// Addresses that clients connect to, in the form of `listeners`; by default the listeners' own, or this host's name for one that
    /// binds all addresses (0.0.0.0 or [::]). Clients see the address of the listener that they are connected to.
    advertised_listeners: Option<String> = "advertised.listeners" => Spec::unset().check(check_listeners);
    /// Derive the listeners as Kafka's container images do; the image sets this. Without `listeners`, each advertised port is bound on
    /// all addresses, and a single listener also has port 9092. Without either setting, clients are told 127.0.0.1:9092. Coreline's own.
    container_listeners: bool = "container.listeners" => Spec::new("false").only_when_set();
    /// Protocols of listeners, `NAME:PROTOCOL,...`. The protocols are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL.
    listener_security_protocol_map: String = "listener.security.protocol.map" =>
        Spec::new("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT");
    /// Listeners of Kafka's controllers, by default `CONTROLLER`. They serve no clients; one can become the port between nodes.
    controller_listener_names: Option<Vec<String>> = "controller.listener.names" => Spec::unset();
    /// Listener for other brokers. With several listeners it must be an advertised one.
    inter_broker_listener_name: Option<String> = "inter.broker.listener.name" => Spec::unset();
    /// Address of the HTTP listener for /metrics, /health and /ready: `HOST:PORT`, or `:PORT` for all addresses. Port 0 takes a free
    /// port. Coreline's own.
    admin_listen: String = "admin.listen" => Spec::new("127.0.0.1:9644").check(check_host_port);
    /// Keystore with a key and its certificates for HTTPS on `admin.listen`. With it, /metrics needs HTTPS and either a user who may
    /// describe the cluster (Basic) or the token of `admin.token.file`. /health and /ready stay free, also over HTTP. Coreline's own.
    admin_ssl_keystore_location: Option<String> = "admin.ssl.keystore.location" => Spec::unset();
    /// File with a secret of at least 16 characters. With it, /metrics needs `Authorization: Bearer` and that secret. Coreline's own.
    admin_token_file: Option<String> = "admin.token.file" => Spec::unset();
    /// Address of the web console, `HOST:PORT`, or `off`. If the default port is taken, a free one is used. Coreline's own.
    console_listen: String = "console.listen" => Spec::new("127.0.0.1:9645").check(console::check_listen);
    /// Listener through which the console reaches the nodes. If not set, the first with SASL, else the first. Coreline's own.
    console_listener: Option<String> = "console.listener" => Spec::unset();
    /// The console changes nothing, whatever its user may do. Coreline's own.
    console_read_only: bool = "console.read.only" => Spec::new("false");
    /// Further host names by which browsers reach the console, such as that of a proxy. Coreline's own.
    console_host_names: Option<Vec<String>> = "console.host.names" => Spec::unset();
    /// Address of another schema registry, by whose schemas the console decodes records instead of this cluster's. Coreline's own.
    console_schema_registry_url: Option<String> = "console.schema.registry.url" => Spec::unset();
    /// File with a client's settings for that registry, such as `basic.auth.user.info` or `bearer.auth.token`. Coreline's own.
    console_schema_registry_config: Option<String> = "console.schema.registry.config" => Spec::unset();
    /// Directory with schema files, such as `TOPIC-value.avsc`, by which the console decodes those topics. Coreline's own.
    console_schema_dir: Option<String> = "console.schema.dir" => Spec::unset();
    /// Address of the schema registry and of records over HTTP, `HOST:PORT`, or `off`. Port 0 takes a free port. Coreline's own.
    http_listen: String = "http.listen" => Spec::new("off").check(console::check_listen);
    /// Listener whose logins and ACLs apply on `http.listen`. If not set, the first with SASL, else the first. Coreline's own.
    http_listener: Option<String> = "http.listener" => Spec::unset();
    /// Further host names by which clients reach `http.listen` if it has no login, such as that of a load balancer. Coreline's own.
    http_host_names: Option<Vec<String>> = "http.host.names" => Spec::unset();
    /// Number of shards, each a pinned core with its own executor; 0 uses every CPU that the process's limits allow. Can change at any
    /// restart: data does not depend on it. Coreline's own.
    shards: i32 = "shards" => Spec::new("0").range(0, 1024);
    /// CPUs of the process, such as `0-7,16`. Shards take physical cores first. Coreline's own.
    cpus: Option<String> = "cpus" => Spec::unset().check(budget::check_cpus);
    /// Memory of the process; 0 takes that of the host or the cgroup. Defaults per shard are lowered to fit it. Coreline's own.
    process_memory_bytes: i64 = "process.memory.bytes" => Spec::new("0").at_least(0).unit(Unit::Bytes);
    /// Memory per shard for requests in flight; as much for arriving ones and unread responses. At the limit clients wait. Coreline's own.
    request_memory_bytes: i64 = "request.memory.bytes" => Spec::new("536870912").at_least(1024 * 1024).unit(Unit::Bytes);
    /// Rack of this broker, as clients see it in metadata.
    broker_rack: Option<String> = "broker.rack" => Spec::unset();
}

fn check_directories(text: &str) -> Result<(), String> {
    let dirs = directories(text);
    match dirs.iter().enumerate().find(|(at, dir)| dirs[..*at].contains(dir)) {
        _ if dirs.is_empty() => Err("must not be empty".into()),
        _ if dirs.len() > 64 => Err(format!("names {} directories, at most 64 are supported", dirs.len())),
        Some((_, dir)) => Err(format!("names {} twice", dir.display())),
        None => Ok(()),
    }
}
