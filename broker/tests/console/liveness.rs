//! The console never looks more alive than it is. The steps in Chromium are in `clients/browser/liveness.js`.

use coreline_testkit::needs;
use coreline_testkit::nodes::Cluster;
use coreline_testkit::toolchain::{Recipe, prepare};
use coreline_testkit::waiting::wait_until;

use crate::CORELINE;
use crate::browser::{CHROMIUM, PLAYWRIGHT, drive_with};
use crate::visitor::{Node, Visitor};

static LIVENESS: Recipe = Recipe { run: &["node", "./liveness.js"], ..PLAYWRIGHT };

fn on_one_node(case: &str) {
    needs!(CHROMIUM);
    let Some(program) = prepare(&LIVENESS) else { return };
    let node = Node::start(&[]);
    node.run("produce t --create -v one", "");
    drive_with(&program, &node.visitor(), &[CORELINE, &node.broker.addr.to_string(), case, &node.broker.pid().to_string()]);
}

#[test]
fn a_page_that_is_not_refreshed_shows_its_age_and_is_not_green() {
    on_one_node("age");
}

#[test]
fn a_pause_after_the_last_fetch_is_no_verdict_on_fetches() {
    on_one_node("pause");
}

/// One cluster for all of them, because each waits for the same node to be fenced.
#[test]
fn a_drain_a_lag_the_balance_and_an_error_page_follow_the_loss_and_the_return_of_a_node() {
    needs!(CHROMIUM);
    let Some(program) = prepare(&LIVENESS) else { return };
    let mut cluster = Cluster::start(CORELINE, 3);
    let [victim, drained] = [1, 2].map(|node| cluster.id(node).to_string());
    for line in [
        "config set broker all balance.window.ms=86400000",
        "topic create lone -p 1 -r 1",
        &format!("cluster move lone --to {victim} --wait"),
        "produce lone -v old --timestamp -150m",
        "produce t --create -v one -v two",
        "offsets commit stuck lone:0=0",
        "offsets commit other t:0=0",
    ] {
        cluster.coreline(&Vec::from_iter(line.split(' ')));
    }
    cluster.wait_until_whole();
    let (visitor, address, pid, home) =
        (Visitor::of(&cluster.log(0)), cluster.address(0), cluster.pid(1).to_string(), coreline_testkit::dir());
    let restart = home.path().join("restart");
    let arguments = [CORELINE, &address, "loss", &pid, &victim, &drained, restart.to_str().unwrap()];
    std::thread::scope(|scope| {
        let script = scope.spawn(|| drive_with(&program, &visitor, &arguments));
        wait_until("the script to ask for the restart", || restart.exists() || script.is_finished());
        // The script has killed it, and this collects its status.
        cluster.kill(&[1]);
        cluster.spawn(1);
    });
}
