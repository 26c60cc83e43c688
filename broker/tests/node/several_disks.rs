//! A node that runs alone loses the one of its two data directories that has the metadata log.

use std::fs;
use std::path::Path;

use coreline_testkit::{Broker, cli, dir, refused};

use crate::CORELINE;

#[test]
fn the_node_goes_on_and_never_takes_the_old_log_for_the_new_one_in_silence() {
    let root = dir();
    let [first, second, away] = ["first", "second", "away"].map(|name| root.path().join(name));
    let [with_first, with_second] = [&first, &second].map(|path| format!("--data-dir={}", path.display()));
    let start = || Broker::start(CORELINE, &first, &["--shards=1", "--set=journal.file.bytes=1048576", &with_second]);
    let run = |broker: &Broker, line: &str, input: &str| cli::run(CORELINE, broker.addr, &line.split(' ').collect::<Vec<_>>(), input).ok();
    let rename = |from: &Path, to: &Path| fs::rename(from, to).unwrap();
    let broker = start();
    run(&broker, "topic create before", "");
    rename(&first, &away);
    broker.log.wait_for("moved the metadata log").unwrap();
    run(&broker, "topic create after", "");
    run(&broker, "produce after", "kept\n");
    broker.kill();

    let broker = start();
    assert!(run(&broker, "topic list", "").contains("before"));
    assert_eq!(run(&broker, "consume after -e -f %v", ""), "kept");
    broker.stop();

    // The first directory knows nothing of the move.
    rename(&away, &first);
    rename(&second, &away);
    start().stop();
    rename(&away, &second);
    let (code, said) = refused(CORELINE, &[&with_first, &with_second, "--shards=1", "--listen=127.0.0.1:0"], |_| {});
    assert!(code != Some(0) && said.concat().contains("put it in the place of"), "{said:?}");
    rename(&first.join("quorum"), &away);
    rename(&second.join("quorum"), &first.join("quorum"));
    let broker = start();
    assert_eq!(run(&broker, "consume after -e -f %v", ""), "kept");
    broker.stop();
}
