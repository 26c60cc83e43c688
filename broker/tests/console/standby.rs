//! Chromium and the HTTP API try to change a standby. The browser's steps are in `clients/browser/standby.js`.

use std::fs::File;

use coreline_testkit::process::Ended;
use coreline_testkit::toolchain::{Recipe, prepare};
use coreline_testkit::waiting::wait_for;
use coreline_testkit::{cli, needs};
use coreline_wire::message::standby::REFUSAL;
use serde_json::json;

use crate::CORELINE;
use crate::api::caller::{Caller, LISTEN};
use crate::browser::{CHROMIUM, PLAYWRIGHT, drive};
use crate::visitor::Node;

static STANDBY: Recipe = Recipe { run: &["node", "./standby.js"], ..PLAYWRIGHT };

/// The live site, its standby, and the command between them.
fn sites() -> (Node, Node, Ended) {
    let [live, standby] = [(); 2].map(|()| Node::start(&[LISTEN, "offsets.topic.num.partitions=2"]));
    live.run("produce orders --create -v one -v two", "");
    live.run("offsets commit shop orders:0=1", "");
    let mut command = cli::command(CORELINE, standby.broker.addr, &["standby", "follow", "--from", &live.broker.addr.to_string()]);
    let follow = Ended::logging_to(&mut command, File::create(standby.home.path().join("follow")).unwrap()).unwrap();
    wait_for("the copy of the group", || {
        let said = cli::run(CORELINE, standby.broker.addr, &["group", "list"], "").result()?;
        if said.contains("shop") { Ok(()) } else { Err(said) }
    });
    (live, standby, follow)
}

#[test]
fn every_page_and_every_refusal_names_the_standby() {
    needs!(CHROMIUM);
    let Some(program) = prepare(&STANDBY) else { return };
    let (live, standby, _follow) = sites();
    drive(&program, &standby);
    assert_eq!(standby.run("consume orders -e", ""), "one\ntwo\n");
    assert!(!live.visitor().get("/topics").0.contains("This is a standby"));
}

#[test]
fn the_http_api_and_the_registry_name_the_standby() {
    let (_live, standby, _follow) = sites();
    let caller = Caller::of(&standby.broker.log.text());
    caller.post("/topics/orders", json!({ "records": [{ "value": 1 }] })).fails(503, REFUSAL);
    caller.post("/groups/shop/offsets", json!({ "offsets": [{ "topic": "orders", "partition": 0, "offset": 0 }] })).fails(503, REFUSAL);
    caller.post("/subjects/orders-value/versions", json!({ "schema": "\"int\"" })).fails(42205, REFUSAL);
    caller.put("/mode?force=true", json!({ "mode": "READWRITE" })).fails(42205, REFUSAL);
    caller.put("/config", json!({ "compatibility": "NONE" })).fails(42205, REFUSAL);
}
