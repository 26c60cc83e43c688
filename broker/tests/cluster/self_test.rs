//! `coreline cluster self-test` on real processes: what it measures, asks and leaves.

use std::path::PathBuf;

use coreline_testkit::cli;
use coreline_testkit::nodes::Cluster;
use serde_json::Value;

use crate::CORELINE;
use crate::operate::{fails, numbered, ok};

/// The report, whatever it finds: other tests load the same disk and cores.
fn report(cluster: &Cluster, more: &[&str]) -> Value {
    let ran = cli::run(CORELINE, cluster.address(0), &[&["cluster", "self-test", "--json"], more].concat(), "");
    assert!(ran.err.contains("1 of "), "no progress: {}", ran.err);
    serde_json::from_str(&ran.out).unwrap_or_else(|error| panic!("{error}: {}{}", ran.out, ran.err))
}

/// The probes' files that a node has open or in its directory.
fn leftovers(cluster: &Cluster, node: usize) -> Vec<PathBuf> {
    let entries = |dir: PathBuf| std::fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path());
    let open = entries(format!("/proc/{}/fd", cluster.pid(node)).into()).filter_map(|link| link.read_link().ok());
    open.chain(entries(cluster.data_dir(node))).filter(|path| path.to_string_lossy().contains("probe")).collect()
}

#[test]
fn every_disk_and_link_is_measured_and_nothing_is_left() {
    let mut cluster = numbered(3);
    cluster.kill(&[2]);
    cluster.wait_for("the fencing", |cluster| match cluster.try_coreline(0, &["cluster", "nodes"], "")? {
        said if said.contains("fenced") => Ok(()),
        said => Err(said),
    });
    let found = report(&cluster, &["--yes"]);
    let [disks, links, classes] = ["disks", "links", "classes"].map(|name| found[name].as_array().unwrap());
    assert_eq!((disks.len(), links.len(), classes.len()), (2, 2, 3), "{found}");
    assert!(disks.iter().chain(links).chain(classes).all(|row| row["bytes_per_s"].as_u64() > Some(0)), "{found}");
    assert_eq!(found["unknown"], serde_json::json!(["node 3 was not tested: it is down or starting"]));
    assert_eq!([leftovers(&cluster, 0), leftovers(&cluster, 1)].concat(), Vec::<PathBuf>::new());
    fails(&cluster, "cluster self-test --nodes 1,9", "there is no node 9");

    ok(&cluster, "topic create busy -r 2");
    cluster.wait_for("a refusal", |cluster| {
        cluster.try_coreline(0, &["produce", "busy"], "record\n")?;
        match cluster.try_coreline(0, &["cluster", "self-test", "--nodes", "1"], "") {
            Err(said) if said.contains("clients write and read") && said.contains("add --yes") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}
