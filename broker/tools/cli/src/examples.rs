//! The examples of every command's help.
//!
//! In this order they form a session with an empty cluster, which `broker/tests/node/typed.rs` runs; `broker/tests/cluster/operate.rs` runs
//! those that need several nodes, and `broker/tests/clients/tools/transactions.rs` those that need a transaction. Those that need a
//! store are run by `broker/tests/cluster/tier_commands.rs`.

/// Commands with their examples.
pub const EXAMPLES: &[(&str, &[&str])] = &[
    ("completions", &["source <(coreline completions bash)", "coreline completions fish > coreline.fish"]),
    ("man", &["coreline man | head -20", "coreline man ~/.local/share/man/man1"]),
    ("profile create", &["coreline profile create test -b test1:9092,test2:9092 --timeout 10s"]),
    ("profile list", &["coreline profile list"]),
    ("profile use", &["coreline profile use test"]),
    ("profile delete", &["coreline profile delete test"]),
    (
        "topic create",
        &[
            "coreline topic create orders payments -p 3",
            "coreline topic create prices -c cleanup.policy=compact -c min.compaction.lag.ms=60000",
        ],
    ),
    ("topic list", &["coreline topic list", "coreline topic list 'pay*'", "coreline topic list -r 'orders|p.+s'"]),
    (
        "produce",
        &[
            "seq 100 | coreline produce payments",
            "echo alice:book | coreline produce orders -K : -z zstd",
            "coreline produce prices -k book -v 12",
        ],
    ),
    (
        "consume",
        &[
            "coreline consume payments -e",
            r"coreline consume orders -o -10 -e -f '%p %o %k=%v\n'",
            "coreline consume payments -g shop -n 50",
        ],
    ),
    ("group list", &["coreline group list", "coreline group list 'shop*' --state empty,stable"]),
    ("group describe", &["coreline group describe shop", "coreline group describe 'shop*'", "coreline group describe --all --json"]),
    ("group lag", &["coreline group lag", "coreline group lag 'shop*' | sort -n -k 4"]),
    ("group members", &["coreline group members shop"]),
    (
        "group reset",
        &[
            "coreline group reset shop --to earliest",
            "coreline group reset shop --to @-2h --topic payments:0,1 --execute",
            "coreline group reset shop --shift 0 --export > offsets.csv",
            "coreline group reset shop --from-file offsets.csv --execute",
        ],
    ),
    (
        "offsets get",
        &["coreline offsets get payments", "coreline offsets get payments -o '@2026-11-22 10:00 local'", "coreline offsets get -g shop"],
    ),
    ("offsets commit", &["coreline offsets commit shop orders:0=0 orders:1=0"]),
    ("offsets delete", &["coreline offsets delete shop orders"]),
    (
        "transaction list",
        &[
            "coreline transaction list",
            "coreline transaction list --topic orders --older-than 30s",
            "coreline transaction list 'bill*' --state ongoing,preparecommit",
            "coreline transaction list --hanging",
        ],
    ),
    ("transaction describe", &["coreline transaction describe billing", "coreline transaction describe 'bill*' --json"]),
    (
        "transaction abort",
        &[
            "coreline transaction abort billing",
            "coreline transaction abort billing --execute",
            "coreline transaction abort --hanging --topic orders --execute",
        ],
    ),
    ("topic describe", &["coreline topic describe orders", "coreline topic describe 'pay*' --all-configs"]),
    (
        "topic alter",
        &[
            "coreline topic alter orders --set retention.ms=604800000 --unset max.message.bytes",
            "coreline topic alter payments --set retention.ms=1h --execute",
        ],
    ),
    (
        "topic add-partitions",
        &["coreline topic add-partitions orders -n 1", "coreline topic add-partitions orders payments --to 6 --dry-run"],
    ),
    ("topic shrink", &["coreline topic shrink orders --to 2 --dry-run", "coreline topic shrink orders --to 2 --execute"]),
    ("topic trim", &["coreline topic trim payments -o @-7d --dry-run", "coreline topic trim payments -o end"]),
    (
        "config list",
        &[
            "coreline config list",
            "coreline config list topic orders --all",
            "coreline config list broker all",
            "coreline config list client-metrics",
        ],
    ),
    (
        "config set",
        &[
            "coreline config set topic orders retention.ms=86400000",
            "coreline config set broker all log.retention.ms=604800000",
            "coreline config set client-metrics apps metrics=org.apache.kafka.producer. interval.ms=60000",
        ],
    ),
    ("config get", &["coreline config get topic orders retention.ms"]),
    ("config unset", &["coreline config unset topic orders retention.ms", "coreline config unset broker all log.retention.ms --dry-run"]),
    (
        "user create",
        &[
            "(umask 077; head -c 18 /dev/urandom | base64 > password)",
            "coreline user create root --admin --local coreline-data < password",
            "coreline user create alice --password-file password",
        ],
    ),
    ("user list", &["coreline user list"]),
    ("user password", &["coreline user password alice < password"]),
    ("user delete", &["coreline user delete alice"]),
    ("token create", &["coreline token create --max-lifetime 12h --renewer scheduler", "coreline token create --json > token.json"]),
    ("token list", &["coreline token list", "coreline token list --local coreline-data"]),
    ("token renew", &["coreline token renew \"$TOKEN_ID\" --for 6h"]),
    ("token expire", &["coreline token expire \"$TOKEN_ID\" --in 10m", "coreline token expire \"$TOKEN_ID\""]),
    (
        "client list",
        &[
            "coreline client list",
            "coreline client list --topic payments --sort in",
            "coreline client list --connections --client 'coreline*'",
        ],
    ),
    ("quota set", &["coreline quota set --client-id app producer_byte_rate=1048576"]),
    ("quota list", &["coreline quota list", "coreline quota list --client-id app"]),
    ("quota unset", &["coreline quota unset --client-id app producer_byte_rate"]),
    ("acl mode", &["coreline acl mode", "coreline acl mode report"]),
    (
        "acl add",
        &[
            "coreline acl add root --admin",
            "coreline acl add alice --consume orders --group shop",
            "coreline acl add bob --produce 'pay*'",
            "coreline acl add bob --deny write --topic payroll",
        ],
    ),
    ("acl list", &["coreline acl list", "coreline acl list --topic payments"]),
    ("acl check", &["coreline acl check alice read topic orders", "coreline acl check root alter cluster"]),
    ("acl remove", &["coreline acl remove bob --all", "coreline acl remove alice --consume orders --group shop --execute"]),
    ("cluster info", &["coreline cluster info"]),
    ("cluster brokers", &["coreline cluster brokers"]),
    ("cluster features", &["coreline cluster features", "coreline cluster features --apis"]),
    ("cluster quorum", &["coreline cluster quorum"]),
    ("cluster logdirs", &["coreline cluster logdirs", "coreline cluster logdirs --topic payments --partitions"]),
    ("cluster latency", &["coreline cluster latency", "coreline cluster latency --api produce --last 30s --until -2m"]),
    ("explain", &["coreline explain prices:0@0", "coreline explain --at '10:32:07 local' --client shop --late 800ms"]),
    ("ready", &["coreline ready", "coreline ready node2:9644"]),
    ("cluster health", &["coreline cluster health && echo well", "coreline cluster health --wait=5m"]),
    ("cluster self-test", &["coreline cluster self-test --yes"]),
    ("cluster nodes", &["coreline cluster nodes"]),
    (
        "cluster elect",
        &["coreline cluster elect", "coreline cluster elect --unclean", "coreline cluster elect orders:0 --unclean --execute"],
    ),
    ("cluster metadata", &["coreline cluster metadata --json"]),
    (
        "migrate",
        &[
            "coreline migrate --from kafka:9092 --dry-run",
            "coreline migrate --from kafka:9092 --once --rate 100M",
            "coreline migrate --from kafka:9092 --verify",
            "coreline migrate --from kafka:9092 --cutover",
        ],
    ),
    ("standby follow", &["coreline standby follow --from east:9092 -b west:9092"]),
    ("standby forget", &["coreline standby forget -b east:9092"]),
    ("standby status", &["coreline standby status -b west:9092"]),
    ("standby promote", &["coreline standby promote -b west:9092", "coreline standby promote -b west:9092 --source-lost --execute"]),
    ("standby rejoin", &["coreline standby rejoin --from west:9092 -b east:9092 --execute"]),
    (
        "schema register",
        &[
            r#"echo '{"type":"record","name":"Order","fields":[]}' > order.avsc"#,
            "coreline schema register orders-value order.avsc",
            r#"echo '["null","Order"]' | coreline schema register log-value - --reference Order=orders-value:1"#,
        ],
    ),
    ("schema test", &["coreline schema test orders-value order.avsc"]),
    ("schema list", &["coreline schema list", "coreline schema list 'orders-*' --versions --deleted"]),
    ("schema get", &["coreline schema get orders-value", "coreline schema get --id 1 --json"]),
    ("schema config", &["coreline schema config", "coreline schema config orders-value --compatibility FULL"]),
    ("schema mode", &["coreline schema mode", "coreline schema mode orders-value --set READONLY"]),
    ("schema delete", &["coreline schema delete log-value", "coreline schema delete log-value --permanent"]),
    ("schema export", &["coreline schema export schemas.json"]),
    ("schema import", &["coreline schema import --from schemas.json --dry-run", "coreline schema import --from schemas.json --verify"]),
    ("backup create", &["coreline backup create backups --dry-run", "coreline backup create backups --keep 7"]),
    ("backup list", &["coreline backup list backups"]),
    ("backup verify", &["coreline backup verify backups"]),
    ("backup restore", &["coreline backup restore backups --topic payments --as old-payments"]),
    ("tier status", &["coreline tier status", "coreline tier status orders --partitions"]),
    ("tier verify", &["coreline tier verify", "coreline tier verify --topic orders --full"]),
    ("tier restore", &["coreline tier restore /mnt/tier --list", "coreline tier restore /mnt/tier --topic orders --as old-orders"]),
    ("tier claim", &["coreline tier claim", "coreline tier claim --execute"]),
    ("group delete", &["coreline group delete shop", "coreline group delete 'test-*' --if-exists"]),
    ("topic delete", &["coreline topic delete orders", "coreline topic delete 'pri*'", "coreline topic delete 'pri*' --execute"]),
    ("topic undelete", &["coreline topic undelete orders --as old-orders", "coreline topic undelete 'pri*' --execute"]),
    ("config", &["coreline config", "coreline config --set num.partitions=3 | grep num.partitions", "coreline config --docs"]),
    ("serve", &["coreline serve", "coreline serve --data-dir /var/lib/coreline --listen 0.0.0.0:9092 --advertise broker.example.com:9092"]),
    ("dev", &["coreline dev --nodes 3", "coreline dev --json --set num.partitions=4", "coreline dev --json --login --nodes 2"]),
    (
        "cluster recover",
        &["coreline cluster recover --data-dir /var/lib/coreline", "coreline cluster recover --data-dir /var/lib/coreline --execute"],
    ),
    ("debug bundle", &["coreline debug bundle --data-dir coreline-data -o bundle.tar.gz"]),
    ("log verify", &["coreline log verify coreline-data"]),
    ("log dump", &["coreline log dump coreline-data --topic payments --records"]),
    ("log lost", &["coreline log lost coreline-data --topic payments > payments.jsonl"]),
    ("log give-up", &["coreline log give-up /mnt/b/coreline --data-dir /mnt/a/coreline"]),
    ("log repair", &["coreline log repair coreline-data --dry-run", "coreline log repair coreline-data"]),
    ("cluster clone", &["cp -aL coreline-data copy && coreline cluster clone --data-dir copy --name drill"]),
];

/// Commands for several nodes with their examples: a session with nodes 1 to 4 and the topic `orders`, which has one replica.
pub const CLUSTER_EXAMPLES: &[(&str, &[&str])] = &[
    ("topic replicas", &["coreline topic replicas --all 3 --wait", "coreline topic replicas orders 2 --execute"]),
    (
        "cluster move",
        &["coreline cluster move orders:0 --to 2,3", "coreline cluster move orders --to 1,2 --wait", "coreline cluster move --cancel"],
    ),
    ("cluster replace", &["coreline cluster replace 2 --with 4 --wait"]),
    ("cluster balance", &["coreline cluster balance --status", "coreline cluster balance --dry-run", "coreline cluster balance --wait"]),
    ("cluster drain", &["coreline cluster drain 2 && echo node 2 may be stopped", "coreline cluster drain 2 --now"]),
    ("cluster resume", &["coreline cluster resume 2"]),
    ("cluster quorum voters", &["coreline cluster quorum voters 3"]),
    ("cluster decommission", &["coreline cluster decommission 3 --cancel", "coreline cluster decommission 4 --wait"]),
];
