//! Every broker setting, declared once: type, name, default, bounds, unit, whether a restart is needed, and documentation.
//!
//! A setting that Kafka has keeps Kafka's name, unit and default; "Diverges:" marks the few other defaults. "Accepted, has no effect:"
//! marks a setting that is checked, stored and shown, and that nothing reads. Kafka's other settings are in `kafka_absent.rs`.

use super::authorization::{check_authorizer, check_super_users};
use super::cluster::{check_address, check_addresses};
use super::group_keys::settings_with_group_keys;
use super::key::{Spec, Unit, settings};
use super::listener::{check_host_port, check_listeners, check_overrides};
use super::sasl::{ALGORITHMS, check_jaas};
use super::topic_keys::{CLEANUP_POLICIES, COMPRESSION_TYPES, DURABILITY_CLASSES, TIMESTAMP_TYPES, gzip_level};

/// Server-side assignors, see `coordinator/group/consumer/assignor`.
const CONSUMER_ASSIGNORS: &[&str] = &["uniform", "range"];
/// See `replica.selector.class`.
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
/// See `group.consumer.migration.policy`.
const MIGRATION_POLICIES: &[&str] = &["bidirectional", "downgrade", "upgrade", "disabled"];

/// Smallest `log.segment.bytes` and `segment.bytes`, as Kafka 4 has it (KIP-1030).
pub const SEGMENT_BYTES_MIN: i64 = 1024 * 1024;

settings_with_group_keys! {
    /// The broker's settings, one typed field per key of [`BROKER_KEYS`].
    pub struct Settings from BROKER_KEYS {
        /// ID of this node in its cluster. Belongs to the data directory. With `cluster.join` the cluster chooses it unless it is set.
        node_id: i32 = "node.id" => Spec::new("1").at_least(0);
        /// The data directories, one for each disk, separated by commas; created if they do not exist.
        log_dirs: String = "log.dirs" => Spec::new("./coreline-data").check(check_directories);
        /// Addresses of the Kafka listeners: `HOST:PORT`, or `NAME://HOST:PORT,...` for several, each with its own name and port. Port 0
        /// takes a free port; without a host a listener binds all addresses.
        listeners: String = "listeners" => Spec::new("PLAINTEXT://127.0.0.1:9092").check(check_listeners);
        /// Addresses that clients connect to, in the form of `listeners`; by default the listeners' own, or this host's name for one that
        /// binds all addresses (0.0.0.0 or [::]). Clients see the address of the listener that they are connected to.
        advertised_listeners: Option<String> = "advertised.listeners" => Spec::unset().check(check_listeners);
        /// Protocols of listeners, `NAME:PROTOCOL,...`. The protocols are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL.
        listener_security_protocol_map: String = "listener.security.protocol.map" =>
            Spec::new("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT");
        /// Listeners of Kafka's controllers, by default `CONTROLLER`. They serve no clients; one can become the port between nodes.
        controller_listener_names: Option<Vec<String>> = "controller.listener.names" => Spec::unset();
        /// Listener for other brokers. With several listeners it must be an advertised one.
        inter_broker_listener_name: Option<String> = "inter.broker.listener.name" => Spec::unset();
        /// Address of the HTTP listener for /metrics, /health and /ready, `HOST:PORT`. Port 0 takes a free port.
        admin_listen: String = "admin.listen" => Spec::new("127.0.0.1:9644").check(check_host_port);
        /// Keystore with a key and its certificates for HTTPS on `admin.listen`. With it, /metrics needs HTTPS and either a user who may
        /// describe the cluster (Basic) or the token of `admin.token.file`. /health and /ready stay free, also over HTTP. Coreline's own.
        admin_ssl_keystore_location: Option<String> = "admin.ssl.keystore.location" => Spec::unset();
        /// File with a secret of at least 16 characters. With it, /metrics needs `Authorization: Bearer` and that secret. Coreline's own.
        admin_token_file: Option<String> = "admin.token.file" => Spec::unset();
        /// Address of the web console, `HOST:PORT`, or `off`. If the default port is taken, a free one is used. Coreline's own.
        console_listen: String = "console.listen" => Spec::new("127.0.0.1:9645").check(super::console::check_listen);
        /// Listener through which the console reaches the nodes. If not set, the first with SASL, else the first. Coreline's own.
        console_listener: Option<String> = "console.listener" => Spec::unset();
        /// The console changes nothing, whatever its user may do. Coreline's own.
        console_read_only: bool = "console.read.only" => Spec::new("false");
        /// Further host names by which browsers reach the console, such as that of a proxy. Coreline's own.
        console_host_names: Option<Vec<String>> = "console.host.names" => Spec::unset();
        /// Number of shards, each a pinned core with its own executor; 0 uses every CPU that the process's limits allow. Can change at any
        /// restart: data does not depend on it.
        shards: i32 = "shards" => Spec::new("0").range(0, 1024);
        /// CPUs of the process, such as `0-7,16`. Shards take physical cores first. Coreline's own.
        cpus: Option<String> = "cpus" => Spec::unset().check(super::budget::check_cpus);
        /// Memory of the process; 0 takes that of the host or the cgroup. Defaults per shard are lowered to fit it. Coreline's own.
        process_memory_bytes: i64 = "process.memory.bytes" => Spec::new("0").at_least(0).unit(Unit::Bytes);
        /// Memory per shard for requests in flight, and as much for those that are arriving. At the limit clients wait. Coreline's own.
        request_memory_bytes: i64 = "request.memory.bytes" => Spec::new("536870912").at_least(1024 * 1024).unit(Unit::Bytes);
        /// Rack of this broker, as clients see it in metadata.
        broker_rack: Option<String> = "broker.rack" => Spec::unset();

        /// Listeners that other hosts may use without authentication or encryption, on purpose: the broker does not warn of them or refuse
        /// to start. `ADMIN` is `admin.listen`, `CONSOLE` the console, `CLUSTER` the port between nodes. Coreline's own.
        insecure_listeners: Option<Vec<String>> = "insecure.listeners" => Spec::unset();
        /// File with the private key and the certificate chain of TLS listeners: PEM, PKCS12 or JKS. It is read again when it changes.
        ssl_keystore_location: Option<String> = "ssl.keystore.location" => Spec::unset().per_listener();
        /// Password of a keystore in PKCS12 or JKS; also of those for the port between nodes and the admin listener.
        ssl_keystore_password: Option<String> = "ssl.keystore.password" => Spec::unset().per_listener().sensitive().only_when_set();
        /// Password of the private key, if it is encrypted PEM or has another password than its keystore.
        ssl_key_password: Option<String> = "ssl.key.password" => Spec::unset().per_listener().sensitive().only_when_set();
        /// The private key itself, in PEM, instead of `ssl.keystore.location`.
        ssl_keystore_key: Option<String> = "ssl.keystore.key" => Spec::unset().per_listener().sensitive();
        /// The certificate chain of `ssl.keystore.key`, in PEM.
        ssl_keystore_certificate_chain: Option<String> = "ssl.keystore.certificate.chain" => Spec::unset().per_listener();
        /// Format of the keystore. Accepted, has no effect: the content decides. Diverges: Kafka's default is JKS.
        ssl_keystore_type: String = "ssl.keystore.type" => Spec::new("PEM").per_listener();
        /// File with the authorities whose client certificates are accepted: PEM, PKCS12 or JKS. It is read again when it changes.
        ssl_truststore_location: Option<String> = "ssl.truststore.location" => Spec::unset().per_listener();
        /// Password of a truststore in PKCS12 or JKS; also of those for the port between nodes and an identity provider.
        ssl_truststore_password: Option<String> = "ssl.truststore.password" => Spec::unset().per_listener().sensitive().only_when_set();
        /// The certificates of these authorities themselves, in PEM, instead of `ssl.truststore.location`.
        ssl_truststore_certificates: Option<String> = "ssl.truststore.certificates" => Spec::unset().per_listener();
        /// Format of the truststore. Accepted, has no effect: the content decides. Diverges: Kafka's default is JKS.
        ssl_truststore_type: String = "ssl.truststore.type" => Spec::new("PEM").per_listener();
        /// Whether clients show a certificate. On an SSL listener it says who they are; without one a client is `User:ANONYMOUS`. As in
        /// Kafka, a SASL_SSL listener follows only its own value.
        ssl_client_auth: String = "ssl.client.auth" => Spec::new("none").one_of_any_case(&["required", "requested", "none"]).per_listener();
        /// Rules that make a user's name of a certificate's subject: `RULE:PATTERN/REPLACEMENT/`, with `L` or `U` at the end for lower or
        /// upper case, or `DEFAULT` for the whole subject. The first rule that matches applies; without one the client is refused.
        ssl_principal_mapping_rules: String = "ssl.principal.mapping.rules" => Spec::new("DEFAULT").per_listener();
        /// Versions of TLS. Those before 1.2 are never used.
        ssl_enabled_protocols: Vec<String> = "ssl.enabled.protocols" => Spec::new("TLSv1.2,TLSv1.3").per_listener();
        /// Cipher suites under their Java names, the preferred one first; by default all with AES-GCM or ChaCha20-Poly1305 and forward
        /// secrecy. Others are never used.
        ssl_cipher_suites: Vec<String> = "ssl.cipher.suites" => Spec::new("").per_listener();
        /// With `probe` the kernel encrypts for consumers and followers of old records, if it can, so that these go by `sendfile`. With
        /// `off` the broker always encrypts. Coreline's own.
        ssl_kernel_enable: String = "ssl.kernel.enable" => Spec::new("off").one_of_any_case(&["probe", "off"]);

        /// How clients log in on SASL listeners: any of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and OAUTHBEARER. Diverges: Kafka's default is
        /// GSSAPI, which is not offered.
        sasl_enabled_mechanisms: Vec<String> = "sasl.enabled.mechanisms" => Spec::new("SCRAM-SHA-256,SCRAM-SHA-512").per_listener();
        /// Kafka's login module. Accepted, has no effect: users are created with `coreline user create`. A list of users is refused.
        sasl_jaas_config: Option<String> = "sasl.jaas.config" => Spec::unset().per_listener().sensitive().check(check_jaas);
        /// Time after which a SASL client must authenticate again on its connection; 0 never, unless its token ends.
        connections_max_reauth_ms: i64 = "connections.max.reauth.ms" => Spec::new("0").unit(Unit::Ms).per_listener();
        /// Time before a failed login is answered.
        connection_failed_authentication_delay_ms: i32 = "connection.failed.authentication.delay.ms" =>
            Spec::new("100").at_least(0).unit(Unit::Ms);
        /// Where the public keys (JWKS) for OAUTHBEARER are: `https://HOST/PATH` or `file:PATH`.
        sasl_oauthbearer_jwks_endpoint_url: Option<String> = "sasl.oauthbearer.jwks.endpoint.url" => Spec::unset().per_listener();
        /// Truststore with the authorities for that address; by default the system's. Coreline's own.
        sasl_oauthbearer_jwks_truststore_location: Option<String> = "sasl.oauthbearer.jwks.truststore.location" =>
            Spec::unset().per_listener();
        /// How often the keys are read again. A token with an unknown key causes a read too, at most once a minute.
        sasl_oauthbearer_jwks_endpoint_refresh_ms: i64 = "sasl.oauthbearer.jwks.endpoint.refresh.ms" =>
            Spec::new("3600000").at_least(100).unit(Unit::Ms).per_listener();
        /// First pause before a failed read of the keys is repeated; it doubles each time.
        sasl_oauthbearer_jwks_endpoint_retry_backoff_ms: i64 = "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms" =>
            Spec::new("100").range(1, 3_600_000).unit(Unit::Ms).per_listener();
        /// The longest of these pauses, and how long a start without kept keys tries before it fails.
        sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms: i64 = "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms" =>
            Spec::new("10000").range(0, 3_600_000).unit(Unit::Ms).per_listener();
        /// The claim `iss` of accepted tokens. Required for OAUTHBEARER.
        sasl_oauthbearer_expected_issuer: Option<String> = "sasl.oauthbearer.expected.issuer" => Spec::unset().per_listener();
        /// The claim `aud` of accepted tokens has one of these. Required for OAUTHBEARER.
        sasl_oauthbearer_expected_audience: Option<Vec<String>> = "sasl.oauthbearer.expected.audience" => Spec::unset().per_listener();
        /// The claim of a token that has the user's name.
        sasl_oauthbearer_sub_claim_name: String = "sasl.oauthbearer.sub.claim.name" => Spec::new("sub").per_listener();
        /// Tolerated difference between the clocks of the identity provider and the broker.
        sasl_oauthbearer_clock_skew_seconds: i32 = "sasl.oauthbearer.clock.skew.seconds" =>
            Spec::new("30").at_least(0).unit(Unit::Seconds).per_listener();
        /// The algorithms with which tokens may be signed. Coreline's own.
        sasl_oauthbearer_algorithms: Vec<String> = "sasl.oauthbearer.algorithms" =>
            Spec::new("RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384,ES512,EdDSA").list_of(ALGORITHMS, false).per_listener();
        /// With false this node neither issues delegation tokens nor lets anybody in with one. Coreline's own.
        delegation_token_enable: bool = "delegation.token.enable" => Spec::new("true").only_when_set();
        /// Key of the delegation tokens, the same on all nodes; another key ends all tokens. Diverges: without it tokens work too, with a
        /// secret in the metadata log.
        delegation_token_secret_key: Option<String> = "delegation.token.secret.key" => Spec::unset().sensitive();
        /// Time after which a delegation token ends unless it is renewed.
        delegation_token_expiry_time_ms: i64 = "delegation.token.expiry.time.ms" => Spec::new("86400000").at_least(1).unit(Unit::Ms);
        /// Time after which a delegation token ends at the latest.
        delegation_token_max_lifetime_ms: i64 = "delegation.token.max.lifetime.ms" => Spec::new("604800000").at_least(1).unit(Unit::Ms);
        /// File with `NAME:PASSWORD` of the first administrator. It is used once in the life of a cluster. Coreline's own.
        bootstrap_user_file: Option<String> = "bootstrap.user.file" => Spec::unset();
        /// Path of the Unix socket for `--local`; by default `operator.sock` in the data directory. Coreline's own.
        operator_socket: Option<String> = "operator.socket" => Spec::unset();

        /// Makes this node part of a cluster: `HOST[:PORT],...` of nodes, port 9093 unless given. One that answers is enough to join. A new
        /// cluster is founded by the first one when all of them answer and are empty. Coreline's own.
        cluster_join: Option<Vec<String>> = "cluster.join" => Spec::unset().check(check_addresses);
        /// The id that a new cluster gets, such as that of the Kafka cluster which it replaces; by default a random one. A node of a
        /// cluster with another id does not start. Coreline's own.
        cluster_founding_id: Option<String> = "cluster.founding.id" => Spec::unset().check(super::cluster::check_id);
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
        /// Truststore with the authority that issues the certificates of nodes. Without `cluster.ssl.nodes` it must issue no others.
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

        /// Whether ACLs are enforced (`on`), only logged where they would refuse (`report`), or not used (`off`). One value for the whole
        /// cluster, changed by `coreline acl mode`; a node's own counts until the cluster has one. By default `on` in a cluster that is
        /// founded with a listener that authenticates, otherwise `off`. Coreline's own.
        authorization_mode: Option<String> = "authorization.mode" =>
            Spec::unset().one_of(&["off", "report", "on"]).dynamic().only_when_set();
        /// Kafka's `org.apache.kafka.metadata.authorizer.StandardAuthorizer` means `authorization.mode=on`. Other classes are refused.
        authorizer_class_name: String = "authorizer.class.name" => Spec::new("").check(check_authorizer).only_when_set();
        /// Principals that may do everything, whatever the ACLs say: `User:alice;User:bob`. Give all nodes the same value.
        super_users: String = "super.users" => Spec::new("").check(check_super_users).only_when_set();
        /// Allow everything on a resource that no ACL covers, by any pattern and for any principal. Give all nodes the same value.
        allow_everyone_if_no_acl_found: bool = "allow.everyone.if.no.acl.found" => Spec::new("false").only_when_set();
        /// File for the audit log: logins, refusals and changes as JSON lines. Without it, failed logins and refusals go to the ordinary
        /// log. Coreline's own.
        audit_log_path: Option<String> = "audit.log.path" => Spec::unset().only_when_set();

        /// Partitions of a new topic if the request does not say how many, or if the topic is created automatically.
        num_partitions: i32 = "num.partitions" => Spec::new("1").at_least(1);
        /// Replicas of a new topic if the request does not say how many. Diverges: if it is not set, a cluster uses 3, or its number of
        /// nodes if that is smaller.
        default_replication_factor: i32 = "default.replication.factor" => Spec::new("1").at_least(1);
        /// Create a missing topic when a client asks for its metadata and allows its creation.
        auto_create_topics_enable: bool = "auto.create.topics.enable" => Spec::new("true");
        /// Allow the deletion of topics.
        delete_topic_enable: bool = "delete.topic.enable" => Spec::new("true");

        /// Largest accepted record of a compressed batch, after unpacking. A topic's setting overrides it.
        max_decompressed_message_bytes: i32 = "max.decompressed.message.bytes" =>
            Spec::new("2147483639").range(1, 2_147_483_639).unit(Unit::Bytes).dynamic();
        /// Largest accepted record batch, after compression. A topic's `max.message.bytes` overrides it.
        message_max_bytes: i32 = "message.max.bytes" => Spec::new("1048588").at_least(0).unit(Unit::Bytes).dynamic();
        /// Largest accepted request. A larger one closes the connection.
        socket_request_max_bytes: i32 = "socket.request.max.bytes" => Spec::new("104857600").at_least(1).unit(Unit::Bytes);
        /// Length of the queue of connections that are not accepted yet; at least 1,024 are used.
        socket_listen_backlog_size: i32 = "socket.listen.backlog.size" => Spec::new("50").at_least(1);
        /// Most bytes in one fetch response, whatever the client asks for. At least one batch is always returned.
        fetch_max_bytes: i32 = "fetch.max.bytes" => Spec::new("57671680").at_least(1024).unit(Unit::Bytes);
        /// Most incremental fetch sessions (KIP-227). Further clients are served without a session.
        max_incremental_fetch_session_cache_slots: i32 =
            "max.incremental.fetch.session.cache.slots" => Spec::new("1000").at_least(0);
        /// Most partitions in one DescribeTopicPartitions response, whatever the client asks for.
        max_request_partition_size_limit: i32 = "max.request.partition.size.limit" => Spec::new("2000").at_least(1);
        /// Close a connection without requests after this time; -1 never.
        connections_max_idle_ms: i64 = "connections.max.idle.ms" => Spec::new("600000").or_never(1).unit(Unit::Ms);
        /// Most open connections. The next one waits until another ends. If the value is lowered, the connections that are idle longest are
        /// closed. Diverges: Kafka has no limit by default.
        max_connections: i32 = "max.connections" => Spec::new("20000").at_least(1).dynamic();
        /// Most open connections from one address. Diverges: Kafka has no limit by default.
        max_connections_per_ip: i32 = "max.connections.per.ip" => Spec::new("2000").at_least(0).dynamic();
        /// Most open connections from single addresses, `ADDRESS:COUNT,...`; overrides `max.connections.per.ip`. Addresses, not host names.
        max_connections_per_ip_overrides: String =
            "max.connections.per.ip.overrides" => Spec::new("").check(check_overrides).dynamic();
        /// Most new connections per second, averaged over the quota window. More connections wait.
        max_connection_creation_rate: i32 = "max.connection.creation.rate" => Spec::new("2147483647").at_least(1).dynamic();

        /// Largest push of client metrics, both compressed and decompressed (KIP-714).
        telemetry_max_bytes: i32 = "telemetry.max.bytes" => Spec::new("1048576").at_least(1).unit(Unit::Bytes);

        /// Number of samples over which client quotas measure a rate. An idle client may use almost the whole window's quota at once.
        quota_window_num: i32 = "quota.window.num" => Spec::new("11").range(2, 10_000);
        /// Length of one sample of client quotas.
        quota_window_size_seconds: i32 = "quota.window.size.seconds" => Spec::new("1").at_least(1).unit(Unit::Seconds);
        /// Number of samples over which `controller_mutation_rate` is measured.
        controller_quota_window_num: i32 = "controller.quota.window.num" => Spec::new("11").range(2, 10_000);
        /// Length of one sample of `controller_mutation_rate`.
        controller_quota_window_size_seconds: i32 =
            "controller.quota.window.size.seconds" => Spec::new("1").at_least(1).unit(Unit::Seconds);

        /// Size at which a new segment starts.
        log_segment_bytes: i32 =
            "log.segment.bytes" => Spec::new("1073741824").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes).dynamic();
        /// Age at which a new segment starts; `log.roll.hours` if not set.
        log_roll_ms: Option<i64> = "log.roll.ms" => Spec::unset().at_least(1).unit(Unit::Ms).dynamic();
        /// Age at which a new segment starts if `log.roll.ms` is not set.
        log_roll_hours: i32 = "log.roll.hours" => Spec::new("168").at_least(1).unit(Unit::Hours);
        /// Largest random time subtracted from a segment's maximum age, so that segments do not roll together; `log.roll.jitter.hours` if
        /// not set.
        log_roll_jitter_ms: Option<i64> = "log.roll.jitter.ms" => Spec::unset().at_least(0).unit(Unit::Ms).dynamic();
        /// Largest random time subtracted from a segment's maximum age if `log.roll.jitter.ms` is not set.
        log_roll_jitter_hours: i32 = "log.roll.jitter.hours" => Spec::new("0").at_least(0).unit(Unit::Hours);
        /// Bytes of log between two index entries.
        log_index_interval_bytes: i32 = "log.index.interval.bytes" => Spec::new("4096").at_least(0).unit(Unit::Bytes).dynamic();
        /// Largest size of a segment's offset index.
        log_index_size_max_bytes: i32 = "log.index.size.max.bytes" => Spec::new("10485760").at_least(4).unit(Unit::Bytes).dynamic();
        /// Age at which records are deleted; -1 never. If not set, `log.retention.minutes` applies, then `log.retention.hours`.
        log_retention_ms: Option<i64> = "log.retention.ms" => Spec::unset().or_never(1).unit(Unit::Ms).dynamic();
        /// Age at which records are deleted if `log.retention.ms` is not set.
        log_retention_minutes: Option<i32> = "log.retention.minutes" => Spec::unset().or_never(1).unit(Unit::Minutes);
        /// Age at which records are deleted if neither `log.retention.ms` nor `log.retention.minutes` is set; -1 never.
        log_retention_hours: i32 = "log.retention.hours" => Spec::new("168").or_never(1).unit(Unit::Hours);
        /// Size of a partition's log above which its oldest segments are deleted; -1 no limit.
        log_retention_bytes: i64 = "log.retention.bytes" => Spec::new("-1").unit(Unit::Bytes).dynamic();
        /// Treatment of old records: `delete` by age and size, `compact` to the last record of each key, both, or nothing.
        log_cleanup_policy: Vec<String> = "log.cleanup.policy" => Spec::new("delete").list_of(CLEANUP_POLICIES, true).dynamic();
        /// How long a tombstone stays after the first compaction that processed it.
        log_cleaner_delete_retention_ms: i64 =
            "log.cleaner.delete.retention.ms" => Spec::new("86400000").at_least(0).unit(Unit::Ms).dynamic();
        /// Records younger than this are not compacted.
        log_cleaner_min_compaction_lag_ms: i64 =
            "log.cleaner.min.compaction.lag.ms" => Spec::new("0").at_least(0).unit(Unit::Ms).dynamic();
        /// Compact a log that has uncompacted records older than this, whatever the share of new ones.
        log_cleaner_max_compaction_lag_ms: i64 =
            "log.cleaner.max.compaction.lag.ms" => Spec::new("9223372036854775807").at_least(1).unit(Unit::Ms).dynamic();
        /// Share of uncompacted bytes from which a log is compacted.
        log_cleaner_min_cleanable_ratio: f64 = "log.cleaner.min.cleanable.ratio" => Spec::new("0.5").ratio(0.0, 1.0).dynamic();
        /// How long the files of a deleted segment stay on disk. Accepted, has no effect: the files are removed at once, and readers that
        /// have them open finish.
        log_segment_delete_delay_ms: i64 = "log.segment.delete.delay.ms" => Spec::new("60000").at_least(0).unit(Unit::Ms).dynamic();
        /// How often the retention of all logs is checked.
        log_retention_check_interval_ms: i64 =
            "log.retention.check.interval.ms" => Spec::new("300000").at_least(1).unit(Unit::Ms);
        /// Compact the logs that have `compact` in their policy.
        log_cleaner_enable: bool = "log.cleaner.enable" => Spec::new("true");
        /// Pause of the cleaner if no log needs compaction.
        log_cleaner_backoff_ms: i64 = "log.cleaner.backoff.ms" => Spec::new("15000").at_least(0).unit(Unit::Ms).dynamic();
        /// Memory for the keys of one compaction, per shard, used only while one runs. A log with more keys needs several passes.
        log_cleaner_dedupe_buffer_size: i64 =
            "log.cleaner.dedupe.buffer.size" => Spec::new("134217728").at_least(1024 * 1024).unit(Unit::Bytes).dynamic();
        /// Bytes that compaction reads at a time.
        log_cleaner_io_buffer_size: i32 =
            "log.cleaner.io.buffer.size" => Spec::new("524288").at_least(0).unit(Unit::Bytes).dynamic();
        /// How full the key table of a compaction may become. A fuller table holds more keys and is slower.
        log_cleaner_io_buffer_load_factor: f64 = "log.cleaner.io.buffer.load.factor" => Spec::new("0.9").dynamic();
        /// Most bytes that compaction reads and writes per second, per shard.
        log_cleaner_io_max_bytes_per_second: f64 =
            "log.cleaner.io.max.bytes.per.second" => Spec::new("1.7976931348623157E308").dynamic();
        /// How often closed segments are read and compared with their checksums. The first time is within an hour of the start. Coreline's
        /// own.
        log_scrub_interval_ms: i64 = "log.scrub.interval.ms" => Spec::new("604800000").at_least(1).unit(Unit::Ms).dynamic();
        /// Most bytes per second that the checks of `log.scrub.interval.ms` read, per shard; 0 disables them. Coreline's own.
        log_scrub_bytes_per_second: i64 =
            "log.scrub.bytes.per.second" => Spec::new("1048576").at_least(0).unit(Unit::Bytes).dynamic();
        /// Threads of the cleaner. Accepted, has no effect: every shard compacts its own logs, one at a time.
        log_cleaner_threads: i32 = "log.cleaner.threads" => Spec::new("1").at_least(1).dynamic();
        /// Codec in which batches are stored; `producer` keeps the codec of the producer.
        compression_type: String = "compression.type" => Spec::new("producer").one_of(COMPRESSION_TYPES).dynamic();
        /// Level of gzip where the broker compresses: 1 to 9, -1 for the codec's default.
        compression_gzip_level: i32 = "compression.gzip.level" => Spec::new("-1").check(gzip_level).dynamic();
        /// Level of lz4 where the broker compresses. Accepted, has no effect: there is one level for lz4.
        compression_lz4_level: i32 = "compression.lz4.level" => Spec::new("9").range(1, 17).dynamic();
        /// Level of zstd where the broker compresses.
        compression_zstd_level: i32 = "compression.zstd.level" => Spec::new("3").range(-131_072, 22).dynamic();
        /// Preallocate segment files. Accepted, has no effect: the storage layer decides.
        log_preallocate: bool = "log.preallocate" => Spec::new("false").dynamic();
        /// Age of records on this node if older ones are in tiered storage. Accepted, has no effect: there is no tiered storage.
        log_local_retention_ms: i64 = "log.local.retention.ms" => Spec::new("-2").at_least(-2).unit(Unit::Ms).dynamic();
        /// Size of the log on this node if older records are in tiered storage. Accepted, has no effect: there is no tiered storage.
        log_local_retention_bytes: i64 = "log.local.retention.bytes" => Spec::new("-2").at_least(-2).unit(Unit::Bytes).dynamic();
        /// Default of `remote.copy.lag.bytes`. Accepted, has no effect: there is no tiered storage.
        log_remote_copy_lag_bytes: i64 = "log.remote.copy.lag.bytes" => Spec::new("-1").at_least(-1).unit(Unit::Bytes).dynamic();
        /// Default of `remote.copy.lag.ms`. Accepted, has no effect: there is no tiered storage.
        log_remote_copy_lag_ms: i64 = "log.remote.copy.lag.ms" => Spec::new("0").at_least(-1).unit(Unit::Ms).dynamic();
        /// Use the producer's timestamp or the time of the append.
        log_message_timestamp_type: String = "log.message.timestamp.type" => Spec::new("CreateTime").one_of(TIMESTAMP_TYPES).dynamic();
        /// How far a producer's timestamp may lie before the broker's clock. Older batches are refused.
        log_message_timestamp_before_max_ms: i64 =
            "log.message.timestamp.before.max.ms" => Spec::new("9223372036854775807").at_least(0).unit(Unit::Ms).dynamic();
        /// How far a producer's timestamp may lie after the broker's clock. Later batches are refused (KIP-1030).
        log_message_timestamp_after_max_ms: i64 =
            "log.message.timestamp.after.max.ms" => Spec::new("3600000").at_least(0).unit(Unit::Ms).dynamic();
        /// Flush after this many records; 1 makes topics `durable`. See the topic's `flush.messages`.
        log_flush_interval_messages: i64 = "log.flush.interval.messages" => Spec::new("9223372036854775807").at_least(1).dynamic();
        /// Flush after this time; no limit if not set, 0 makes topics `durable`. See the topic's `flush.ms`.
        log_flush_interval_ms: Option<i64> = "log.flush.interval.ms" => Spec::unset().at_least(0).unit(Unit::Ms).dynamic();
        /// In-sync replicas that a produce request with acks=all needs. Diverges: if it is not set, partitions with three or more replicas
        /// need 2. A cluster has one value for all nodes: that of the founding node, until it is changed for all brokers.
        min_insync_replicas: i32 = "min.insync.replicas" => Spec::new("1").at_least(1).dynamic();
        /// Let a replica that is not in sync lead if no other is left, which loses acknowledged records. One value for all nodes.
        unclean_leader_election_enable: bool = "unclean.leader.election.enable" => Spec::new("false").dynamic();
        /// A follower that has not caught up with its leader for this long leaves the ISR. Diverges: Kafka's default is 30 s, for which one
        /// hung disk would stop acks=all; and records wait only two fifths of it, at least 4 s, for a follower without a connection.
        replica_lag_time_max_ms: i64 = "replica.lag.time.max.ms" => Spec::new("10000").at_least(100).unit(Unit::Ms);
        /// With `org.apache.kafka.common.replica.RackAwareReplicaSelector`, a consumer whose `client.rack` is the `broker.rack` of a
        /// follower in sync reads from that follower.
        replica_selector_class: Option<String> = "replica.selector.class" => Spec::unset().one_of(&[RACK_AWARE_SELECTOR]);
        /// Give the lead of a partition back to its first replica when that is in sync and its node has been live for 30 s.
        auto_leader_rebalance_enable: bool = "auto.leader.rebalance.enable" => Spec::new("true");
        /// Bytes per second that leaders send to throttled replicas, see the topic's `leader.replication.throttled.replicas`. Reassignment
        /// tools set and remove it; it is listed only while it is set. Only replicas outside the ISR are throttled and counted.
        leader_replication_throttled_rate: Option<i64> =
            "leader.replication.throttled.rate" => Spec::unset().at_least(0).unit(Unit::Bytes).dynamic().only_when_set();
        /// Bytes per second that throttled followers fetch; listed only while it is set. Only replicas outside the ISR are throttled.
        follower_replication_throttled_rate: Option<i64> =
            "follower.replication.throttled.rate" => Spec::unset().at_least(0).unit(Unit::Bytes).dynamic().only_when_set();
        /// Bytes per second that replicas move between log directories; listed only while it is set.
        replica_alter_log_dirs_io_max_bytes_per_second: Option<i64> = "replica.alter.log.dirs.io.max.bytes.per.second" =>
            Spec::unset().at_least(0).unit(Unit::Bytes).dynamic().only_when_set();
        /// What an acknowledgement promises. See the topic's `durability.class`. Coreline's own.
        log_durability_class: String = "log.durability.class" => Spec::new("durable").one_of(DURABILITY_CLASSES).dynamic();
        /// How long the state of an idle idempotent producer is kept.
        producer_id_expiration_ms: i32 = "producer.id.expiration.ms" => Spec::new("86400000").at_least(1).unit(Unit::Ms).dynamic();
        /// Producers that a partition remembers for `producer.id.expiration.ms`. Beyond this number the longest idle ones are forgotten,
        /// but none within 15 minutes of its last batch. Coreline's own.
        producer_ids_per_partition: i32 = "producer.ids.per.partition" => Spec::new("10000").range(1, 500_000);

        /// Shortest session timeout that a member of a classic group may ask for.
        group_min_session_timeout_ms: i32 = "group.min.session.timeout.ms" => Spec::new("6000").at_least(0).unit(Unit::Ms);
        /// Longest session timeout that a member of a classic group may ask for.
        group_max_session_timeout_ms: i32 = "group.max.session.timeout.ms" => Spec::new("1800000").at_least(0).unit(Unit::Ms);
        /// How long an empty group waits for more members before its first rebalance.
        group_initial_rebalance_delay_ms: i32 = "group.initial.rebalance.delay.ms" => Spec::new("3000").at_least(0).unit(Unit::Ms);
        /// Most members of a classic group. Further ones are refused. Diverges: Kafka has no limit by default.
        group_max_size: i32 = "group.max.size" => Spec::new("1000").at_least(1);
        /// A member of a consumer group (KIP-848) that sends no heartbeat for this long is removed. A group's `consumer.session.timeout.ms`
        /// overrides it.
        group_consumer_session_timeout_ms: i32 =
            "group.consumer.session.timeout.ms" => Spec::new("45000").at_least(1).unit(Unit::Ms);
        /// Shortest session timeout of consumer groups, for the broker's setting and those of groups.
        group_consumer_min_session_timeout_ms: i32 =
            "group.consumer.min.session.timeout.ms" => Spec::new("45000").at_least(1).unit(Unit::Ms);
        /// Longest session timeout of consumer groups, for the broker's setting and those of groups.
        group_consumer_max_session_timeout_ms: i32 =
            "group.consumer.max.session.timeout.ms" => Spec::new("60000").at_least(1).unit(Unit::Ms);
        /// How often members of consumer groups send heartbeats. A group's `consumer.heartbeat.interval.ms` overrides it.
        group_consumer_heartbeat_interval_ms: i32 =
            "group.consumer.heartbeat.interval.ms" => Spec::new("5000").at_least(1).unit(Unit::Ms);
        /// Shortest heartbeat interval of consumer groups, for the broker's setting and those of groups.
        group_consumer_min_heartbeat_interval_ms: i32 =
            "group.consumer.min.heartbeat.interval.ms" => Spec::new("5000").at_least(1).unit(Unit::Ms);
        /// Longest heartbeat interval of consumer groups, for the broker's setting and those of groups.
        group_consumer_max_heartbeat_interval_ms: i32 =
            "group.consumer.max.heartbeat.interval.ms" => Spec::new("15000").at_least(1).unit(Unit::Ms);
        /// Default of `consumer.assignment.interval.ms`.
        group_consumer_assignment_interval_ms: i32 =
            "group.consumer.assignment.interval.ms" => Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic();
        /// Default of `share.assignment.interval.ms`.
        group_share_assignment_interval_ms: i32 =
            "group.share.assignment.interval.ms" => Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic();
        /// Default of `streams.assignment.interval.ms`.
        group_streams_assignment_interval_ms: i32 =
            "group.streams.assignment.interval.ms" => Spec::new("1000").range(0, 15_000).unit(Unit::Ms).dynamic();
        /// Most members of a consumer group. Further ones are refused. Diverges: Kafka has no limit by default.
        group_consumer_max_size: i32 = "group.consumer.max.size" => Spec::new("1000").at_least(1);
        /// Assignors of consumer groups. The first one is used if no member asks for another.
        group_consumer_assignors: Vec<String> = "group.consumer.assignors" => Spec::new("uniform,range").list_of(CONSUMER_ASSIGNORS, false);
        /// Which groups can change their protocol while they have members: classic groups (upgrade), consumer groups (downgrade), both
        /// (bidirectional) or none (disabled).
        group_consumer_migration_policy: String =
            "group.consumer.migration.policy" => Spec::new("bidirectional").one_of_any_case(MIGRATION_POLICIES);
        /// Partitions of `__consumer_offsets`. Used when that topic is created.
        offsets_topic_num_partitions: i32 = "offsets.topic.num.partitions" => Spec::new("50").range(1, 10_000);
        /// Replicas of `__consumer_offsets`. Diverges: if it is not set, the topic grows with the cluster up to 3 replicas; Kafka's
        /// default is 3, which one node cannot provide.
        offsets_topic_replication_factor: i16 = "offsets.topic.replication.factor" => Spec::new("1").at_least(1);
        /// `segment.bytes` of `__consumer_offsets`. Used when that topic is created.
        offsets_topic_segment_bytes: i32 =
            "offsets.topic.segment.bytes" => Spec::new("104857600").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes);
        /// Codec of batches written to `__consumer_offsets`: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
        offsets_topic_compression_codec: i32 = "offsets.topic.compression.codec" => Spec::new("0").range(0, 4);
        /// How long committed offsets are kept after the group has no members, or no member subscribes to the topic.
        offsets_retention_minutes: i32 = "offsets.retention.minutes" => Spec::new("10080").at_least(1).unit(Unit::Minutes);
        /// How often the group coordinator removes expired offsets and empty groups.
        offsets_retention_check_interval_ms: i64 =
            "offsets.retention.check.interval.ms" => Spec::new("600000").at_least(1).unit(Unit::Ms);
        /// How long offset commits and other requests to the group coordinator wait for their write to become durable. After that the
        /// response is COORDINATOR_NOT_AVAILABLE and clients retry. The write continues and may still take effect.
        offsets_commit_timeout_ms: i32 = "offsets.commit.timeout.ms" => Spec::new("5000").at_least(1).unit(Unit::Ms);
        /// Longest metadata of a committed offset, in characters.
        offset_metadata_max_bytes: i32 = "offset.metadata.max.bytes" => Spec::new("4096").at_least(0).unit(Unit::Bytes);

        /// Longest `transaction.timeout.ms` that a producer may ask for.
        transaction_max_timeout_ms: i32 = "transaction.max.timeout.ms" => Spec::new("900000").at_least(1).unit(Unit::Ms);
        /// How long a transactional id is kept after its last transaction.
        transactional_id_expiration_ms: i32 = "transactional.id.expiration.ms" => Spec::new("604800000").at_least(1).unit(Unit::Ms);
        /// Partitions of `__share_group_state` at its creation.
        share_coordinator_state_topic_num_partitions: i32 = "share.coordinator.state.topic.num.partitions" => Spec::new("50").range(1, 10_000);
        /// Replicas of `__share_group_state`. Diverges: if it is not set, the topic grows with the cluster up to 3 replicas.
        share_coordinator_state_topic_replication_factor: i16 = "share.coordinator.state.topic.replication.factor" =>
            Spec::new("1").at_least(1);
        /// `min.insync.replicas` of `__share_group_state` at its creation. Diverges: if it is not set, the rule for other topics applies.
        share_coordinator_state_topic_min_isr: i16 = "share.coordinator.state.topic.min.isr" => Spec::new("1").at_least(1);
        /// `segment.bytes` of `__share_group_state` at its creation. Diverges: smaller than Kafka's, so that a failover reads less.
        share_coordinator_state_topic_segment_bytes: i32 =
            "share.coordinator.state.topic.segment.bytes" => Spec::new("16777216").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes);
        /// Partitions of `__transaction_state`. Used when that topic is created.
        transaction_state_log_num_partitions: i32 = "transaction.state.log.num.partitions" => Spec::new("50").range(1, 10_000);
        /// Replicas of `__transaction_state`. Diverges: if it is not set, the topic grows with the cluster up to 3 replicas; Kafka's
        /// default is 3, which one node cannot provide.
        transaction_state_log_replication_factor: i16 = "transaction.state.log.replication.factor" => Spec::new("1").at_least(1);
        /// `min.insync.replicas` of `__transaction_state`. Used when that topic is created. Diverges: if it is not set, the rule for other
        /// topics applies; Kafka's default is 2, which one node cannot provide.
        transaction_state_log_min_isr: i32 = "transaction.state.log.min.isr" => Spec::new("1").at_least(1);
        /// `segment.bytes` of `__transaction_state`. Used when that topic is created.
        transaction_state_log_segment_bytes: i32 =
            "transaction.state.log.segment.bytes" => Spec::new("104857600").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes);

        /// Size of one journal file, rounded up to blocks of 4,096 bytes. Files are written once and then reused.
        journal_file_bytes: i64 =
            "journal.file.bytes" => Spec::new("67108864").range(64 * 1024, 1024 * 1024 * 1024).unit(Unit::Bytes);
        /// Most bytes of journal files per shard. At the limit appends wait for the flusher.
        journal_max_bytes: i64 =
            "journal.max.bytes" => Spec::new("536870912").at_least(192 * 1024).unit(Unit::Bytes);
        /// How journal writes become durable: `fua` by durable writes (`O_DSYNC`), `flush` by writes and shared flushes. `probe` measures
        /// both when the journal opens and uses `fua` unless it takes a third longer.
        journal_sync_mode: String = "journal.sync.mode" => Spec::new("probe").one_of(&["probe", "fua", "flush"]);
        /// Directory in a tmpfs where records of topics with `durability.class=replicated` wait to be written. They are acknowledged at
        /// once and survive the end of the process, not of the machine. `auto` is `/dev/shm`, or the `RuntimeDirectory` of a systemd
        /// service; it is none in a container, and for other users than root whose `/dev/shm` systemd may empty.
        /// Empty: such records are acknowledged after their write.
        journal_memory_dir: String = "journal.memory.dir" => Spec::new("auto");
        /// Size of that memory per shard, rounded up to blocks of 64 KiB. At the limit records are acknowledged after their write. 0 means
        /// none.
        journal_memory_bytes: i64 =
            "journal.memory.bytes" => Spec::new("8388608").range(0, 1024 * 1024 * 1024).unit(Unit::Bytes);
        /// Batches of at least this size are written only to their segment, not to the journal too, and are acknowledged after its flush.
        /// -1 chooses by the disk's speed and load; 0 means none.
        journal_bypass_bytes: i64 = "journal.bypass.bytes" => Spec::new("-1").range(-1, 1024 * 1024 * 1024).unit(Unit::Bytes);
        /// More memory per shard in `journal.memory.dir`, from which `replicated` batches that bypass the journal are acknowledged at once.
        /// They wait there for 100 ms, and other partitions' durable writes do not flush them. 0 means none.
        journal_bypass_memory_bytes: i64 =
            "journal.bypass.memory.bytes" => Spec::new("0").range(0, 256 * 1024 * 1024).unit(Unit::Bytes);
        /// Memory per shard for records that are not in their segment files yet. At the limit appends wait for the flusher. Responses that
        /// clients have not read yet may hold half as much in addition.
        tail_memory_bytes: i64 =
            "tail.memory.bytes" => Spec::new("268435456").at_least(1024 * 1024).unit(Unit::Bytes);
        /// Further memory per shard in which recent records stay for consumers, from a load of 4 MiB/s until ten minutes after it. With -1
        /// the shards share up to a quarter of the host's or the cgroup's memory, give it back when less than a quarter is available, and
        /// spend at most 0.125 CPU seconds per GB of records on getting it. -1 means none if `tail.memory.bytes` is below its default.
        tail_spare_bytes: i64 = "tail.spare.bytes" => Spec::new("-1").at_least(-1).unit(Unit::Bytes);
        /// Let busy shards keep records in huge pages where the host allows them, which makes direct I/O cheaper.
        tail_huge_pages: bool = "tail.huge.pages" => Spec::new("true");
        /// Memory per shard for loaded segment indexes. At the limit the index loaded longest ago is dropped and loaded again when needed.
        index_memory_bytes: i64 =
            "index.memory.bytes" => Spec::new("33554432").at_least(64 * 1024).unit(Unit::Bytes);
        /// Segment files that a shard keeps open. At the limit the one idle longest is closed. 0 takes an equal share of half the
        /// descriptors that the process may open (`ulimit -n`), 4,096 at most.
        segment_files_max: i32 = "segment.files.max" => Spec::new("0").range(0, 1_000_000);
        /// Send records that are on disk from the page cache with `sendfile`. Otherwise they are read into memory with direct I/O, as on
        /// kernels that do not report what is in the page cache.
        segment_sendfile_enable: bool = "segment.sendfile.enable" => Spec::new("true");
        /// Threads of the process that read old records into the page cache.
        read_ahead_threads: i32 = "read.ahead.threads" => Spec::new("2").range(1, 64);
        /// Most bytes that are read ahead of consumers at once, for the whole process. 0 disables reading ahead.
        read_ahead_bytes: i64 = "read.ahead.bytes" => Spec::new("33554432").at_least(0).unit(Unit::Bytes);
        /// Memory per shard for old records that are read past the page cache for a lone consumer, which takes less CPU time. Responses
        /// that clients have not read yet may hold half as much in addition. At the limit, and with 0, the records go through the page
        /// cache, which suits a slow disk whose records are read again and again.
        read_direct_bytes: i64 = "read.direct.bytes" => Spec::new("67108864").at_least(0).unit(Unit::Bytes);

        /// Free bytes in the data directory's file system below which produce requests are refused with KAFKA_STORAGE_ERROR, which clients
        /// retry. Accepted records that are not in segments yet do not count as free. -1 takes 2 %, between 64 and 512 MiB (a quarter of a
        /// file system smaller than 256 MiB); 0 never refuses.
        log_dir_free_min_bytes: i64 = "log.dir.free.min.bytes" => Spec::new("-1").at_least(-1).unit(Unit::Bytes);
        /// Free bytes from which produce requests are accepted again, at least `log.dir.free.min.bytes`. -1 takes a quarter more than that.
        log_dir_free_resume_bytes: i64 = "log.dir.free.resume.bytes" => Spec::new("-1").at_least(-1).unit(Unit::Bytes);

        /// Topics with metrics of their own in /metrics: those with the most traffic since the start. The number of others is reported. 0
        /// disables them.
        metrics_topics_max: i32 = "metrics.topics.max" => Spec::new("1000").range(0, 100_000);
        /// Pairs of group and topic whose lag is in /metrics: those with the largest lag. The number of others is reported. 0 disables
        /// them.
        metrics_group_lags_max: i32 = "metrics.group.lags.max" => Spec::new("1000").range(0, 100_000);
        /// Partitions of groups whose lag is in /metrics: the largest lags. 0, here or in `metrics.group.lags.max`, disables them.
        metrics_partition_lags_max: i32 = "metrics.partition.lags.max" => Spec::new("1000").range(0, 100_000);
        /// Format of the log: text (`human`) or JSON (`json`).
        log_format: String = "log.format" => Spec::new("human").one_of(&["human", "json"]);
        /// Lowest severity that is logged.
        log_level: String = "log.level" => Spec::new("info").one_of(&["off", "error", "warn", "info", "debug", "trace"]);
        /// How long a shard that always has ready tasks may go on before it looks for new requests and completed I/O.
        runtime_preempt_timer_ms: i64 = "runtime.preempt.timer.ms" => Spec::new("10").range(1, 3_600_000).unit(Unit::Ms);
        /// CPU time slice of shards and their kernel workers, in microseconds. With a slice shorter than that of other threads (about 3 ms)
        /// a shard runs as soon as it wakes up. Linux 6.12 and later; 0 keeps the kernel's.
        runtime_shard_slice_us: i32 = "runtime.shard.slice.us" => Spec::new("100").range(0, 100_000);
        /// How long a shard looks for new requests before it sleeps, in microseconds. For CPUs that are dedicated to shards: a value above
        /// the usual pause between requests takes the wake-up off each answer and uses the whole CPU; use 1000 from 1,000 requests/s
        /// on. A smaller value only costs CPU time, and flushes can take longer.
        runtime_spin_us: i32 = "runtime.spin.us" => Spec::new("0").range(0, 10_000);
        /// End the process if a shard has work and makes no progress for this long, instead of leaving its partitions unavailable; 0 never.
        runtime_watchdog_ms: i64 = "runtime.watchdog.ms" => Spec::new("60000").at_least(0).unit(Unit::Ms);
        /// Longest time in microseconds that a core may take to wake from idle, held in /dev/cpu_dma_latency while the broker runs. 0 keeps
        /// all cores of the host awake, -1 changes nothing. Needs write permission on the device and costs power.
        runtime_cpu_latency_us: i32 = "runtime.cpu.latency.us" => Spec::new("-1").range(-1, 10_000);
        /// Lock the broker's memory and program into RAM, each page from its first use. Needs an unlimited locked memory limit or
        /// CAP_IPC_LOCK; otherwise the broker warns and runs unlocked. Locked memory is not returned to the host.
        runtime_memory_lock: bool = "runtime.memory.lock" => Spec::new("false");
        /// Let the kernel use huge pages for the broker where the host allows them (`madvise` or `always`). Fewer TLB misses under load,
        /// but an idle broker uses about twice the memory, and the first use of each page zeroes 2 MiB. If false, see `tail.huge.pages`.
        runtime_huge_pages: bool = "runtime.huge.pages" => Spec::new("false");
        /// How long a shutdown waits for running requests.
        shutdown_drain_ms: i64 = "shutdown.drain.ms" => Spec::new("10000").range(0, 3_600_000).unit(Unit::Ms);
    }
}

fn check_directories(text: &str) -> Result<(), String> {
    let dirs = super::directories(text);
    match dirs.iter().enumerate().find(|(at, dir)| dirs[..*at].contains(dir)) {
        _ if dirs.is_empty() => Err("must not be empty".into()),
        _ if dirs.len() > 64 => Err(format!("names {} directories, at most 64 are supported", dirs.len())),
        Some((_, dir)) => Err(format!("names {} twice", dir.display())),
        None => Ok(()),
    }
}
