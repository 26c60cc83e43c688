//! The web console of real brokers, through plain HTTP and through Chromium, and their HTTP API. `cost.py` measures the console.
#![allow(clippy::unwrap_used)]

mod api;
mod bounds;
mod browser;
#[allow(dead_code)]
#[path = "../node/security/certificates.rs"]
mod certificates;
mod clients;
mod cluster;
mod decoding;
mod denials;
mod downloads;
mod forms;
mod groups;
mod lag;
mod lists;
mod liveness;
mod logins;
mod previews;
#[allow(dead_code)]
#[path = "../node/security/provider.rs"]
mod provider;
mod records;
mod search;
mod standby;
mod tier;
mod visitor;
mod ways_in;

/// The program under test.
const CORELINE: &str = env!("CARGO_BIN_EXE_coreline");
