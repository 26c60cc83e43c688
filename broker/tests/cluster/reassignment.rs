//! `coreline cluster move` with the JSON file of Kafka's reassignment tool.

use coreline_testkit::nodes::Cluster;
use serde_json::{Value, json};

use crate::CORELINE;
use crate::catch_up::catch_up;

#[test]
fn a_file_moves_all_of_its_partitions_or_none() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let [a, b, c] = [0, 1, 2].map(|node| i64::from(cluster.id(node)));
    let run = |line: &str| cluster.try_coreline(0, &line.split(' ').collect::<Vec<_>>(), "");
    let folder = coreline_testkit::dir();
    let path = folder.path().join("plan.json");
    let move_to = |replicas: &[Vec<i64>], options: &str| {
        let partitions = (0..).zip(replicas).map(|(index, replicas)| json!({"topic": "t", "partition": index, "replicas": replicas}));
        std::fs::write(&path, json!({"version": 1, "partitions": Vec::from_iter(partitions)}).to_string()).unwrap();
        run(&format!("cluster move --json {options} {}", path.display()))
    };
    let column = |rows: String, name: &str| {
        Value::from_iter(serde_json::from_str::<Vec<Value>>(&rows).unwrap().into_iter().map(|row| row[name].clone()))
    };
    run("topic create t -p 2 -r 1").unwrap();
    catch_up(&cluster);
    let spread = [vec![c, a], vec![b, c, a]];
    assert_eq!(column(move_to(&spread, "--wait=90s").unwrap(), "status"), json!(["moved", "moved"]));
    for (replicas, words) in [
        (vec![vec![a, b], vec![b, c, a], vec![a]], "t:2, which does not exist"),
        (vec![vec![a, b], vec![b, c, a.max(b).max(c) + 1]], "there is no node"),
        (vec![vec![a, b], vec![b]], "add --execute"),
    ] {
        let said = move_to(&replicas, "--file").unwrap_err();
        assert!(said.contains(words), "{said}");
    }
    let done = move_to(&[vec![a, b], vec![b]], "--wait=90s --execute --reassignment-json-file").unwrap();
    assert_eq!(column(done.clone(), "from"), json!(spread));
    assert_eq!(column(done, "status"), json!(["moved", "moved"]));
}
