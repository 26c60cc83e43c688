//! The modules of the load tester. It uses only the Kafka protocol and works with any server of it.
//!
//! A module uses only those below it in this table, so results and figures depend on nothing that runs a load.
//!
//! | module | owns |
//! |---|---|
//! | [`cli`] | the command line |
//! | `capture` | the traffic of a running cluster as a scenario |
//! | `watch` | a trickle through every node that never ends, judged minute by minute |
//! | [`hosts`] | one run on several load hosts, over `ssh` |
//! | `neighbours` | a quiet client beside clients that load the broker in different ways |
//! | [`compare`], [`slo`] | two targets in interleaved blocks; the highest rate that meets an objective |
//! | [`run`] | one run: set-up, phases, validity, and the measurements around it |
//! | [`load`], `tool` | producers and readers on load threads; stock clients as the load |
//! | [`floor`] | a server that stores nothing or as cheaply as can be |
//! | [`adapter`], [`disk`] | servers that this program starts; a loop device for their data |
//! | [`scenario`] | the TOML of a scenario: keys, limits, overrides; the built-in scenarios |
//! | [`guard`] | what spares a running server: the question about its traffic, the watch on its disks |
//! | [`target`] | the interface of a server under test |
//! | `admin` | the requests of the set-up |
//! | [`client`] | the load's own client |
//! | [`probe`] | the host and the speed of its disk |
//! | [`conclusion`] | whether a run met its objective, and why not |
//! | [`report`], [`history`] | results for people and other tools; results over time |
//! | [`result`](mod@result) | what each command has measured, and its figures |
//! | [`stages`], [`cost`] | stages of slow requests; cost for server and host |
//! | [`objective`], [`stats`] | objectives; histograms, ratios with intervals, steady state |
//! | [`error`], [`interrupt`], [`clock`], [`cpus`] | errors and exit codes; Ctrl-C; clocks; CPUs and priorities |
//! | [`units`], `number`, `identity` | quantities that people write; numbers that they read; the client id |

pub mod adapter;
mod admin;
mod capture;
pub mod cli;
pub mod client;
pub mod clock;
pub mod compare;
pub mod conclusion;
pub mod cost;
pub mod cpus;
pub mod disk;
pub mod error;
pub mod floor;
pub mod guard;
pub mod history;
pub mod hosts;
mod identity;
pub mod interrupt;
pub mod load;
mod neighbours;
mod number;
pub mod objective;
pub mod probe;
pub mod report;
pub mod result;
pub mod run;
pub mod scenario;
pub mod slo;
pub mod stages;
pub mod stats;
pub mod target;
mod tool;
pub mod units;
mod watch;
