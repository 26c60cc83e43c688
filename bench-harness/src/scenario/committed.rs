//! The built-in scenarios.

macro_rules! committed {
    ($($name:literal),* $(,)?) => {
        /// Name and text of each.
        pub const COMMITTED: &[(&str, &str)] = &[$(($name, include_str!(concat!("../../scenarios/", $name, ".toml"))),)*];
    };
}

committed![
    "throughput",
    "records-100b",
    "produce-only",
    "latency",
    "neighbour",
    "end-to-end",
    "keyed-small",
    "durable-64-partitions",
    "fan-out-20",
    "consume-cached",
    "catch-up",
    "connections-10k",
    "partitions-10k",
    "group-churn",
    "queue",
    "queue-small-polls",
    "restart",
    "node-failure",
    "late-followers",
    "idle",
    "start-up",
    "recovery",
    "retention-soak",
    "shape-step",
    "shape-sine",
    "shape-burst",
    "shape-replay",
    "java-defaults",
    "java-1k",
    "java-100b",
    "java-lz4",
    "java-zstd",
    "java-single",
    "java-consumer",
    "java-application",
    "kcat-first-read",
    "bulk-load",
];

/// Names of the built-in scenarios.
pub fn names() -> impl Iterator<Item = &'static str> {
    COMMITTED.iter().map(|(name, _)| *name)
}
