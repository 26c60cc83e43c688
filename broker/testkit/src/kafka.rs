//! Nodes of Apache Kafka in place of Coreline's, as the control for the checker: what fails there is wrong in the trial.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Kafka's settings that give it Coreline's defaults and those of the trials.
const SETTINGS: &str = "process.roles=broker,controller
controller.listener.names=CONTROLLER
default.replication.factor=3
min.insync.replicas=2
broker.session.timeout.ms=3000
broker.heartbeat.interval.ms=500
replica.lag.time.max.ms=10000
offsets.topic.num.partitions=4
transaction.state.log.num.partitions=4
group.initial.rebalance.delay.ms=0
";
const JVM: [&str; 3] = ["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// Whether the trials run against Apache Kafka.
pub fn is_target() -> bool {
    std::env::var("CORELINE_INTEROP_TARGET").as_deref() == Ok("kafka")
}

/// Writes a node's settings and formats its directory if it is new. Returns the arguments of `java`.
pub fn prepare(node: usize, data: &Path, listen: &str, voters: &[String]) -> Vec<String> {
    let with_port = |address: &String| if address.contains(':') { address.clone() } else { format!("{address}:9093") };
    let all: Vec<String> = voters.iter().enumerate().map(|(id, address)| format!("{id}@{}", with_port(address))).collect();
    let own = format!(
        "node.id={node}\nlisteners=PLAINTEXT://{listen},CONTROLLER://{}\ncontroller.quorum.voters={}\nlog.dirs={}\n",
        with_port(&voters[node]),
        all.join(","),
        data.display()
    );
    arguments(data, &(own + SETTINGS))
}

/// The same for a node with these properties.
pub fn arguments(data: &Path, properties: &str) -> Vec<String> {
    let classes = std::env::var("KAFKA_LIBS").expect("CORELINE_INTEROP_TARGET=kafka needs KAFKA_LIBS, the folder of its jars") + "/*";
    let file = data.with_extension("properties").display().to_string();
    fs::write(&file, properties).unwrap();
    let java = |rest: &[&str]| -> Vec<String> { [&JVM[..], &["-cp", &classes], rest].concat().into_iter().map(String::from).collect() };
    if !data.exists() {
        let format = java(&["kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", &file]);
        let output = Command::new("java").args(format).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    java(&["kafka.Kafka", &file])
}
