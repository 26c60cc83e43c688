//! The modules of the load tester. It uses only the Kafka protocol and works with any server of it.
//!
//! | module | owns |
//! |---|---|
//! | [`scenario`] | the TOML of a scenario: keys, limits, overrides; the built-in scenarios |
//! | [`run`] | one run: set-up, phases, verdict |
//! | [`client`] | the protocol from the client's side |
//! | [`load`] | producers and readers on load threads |
//! | [`value_pool`] | values from files, of mixed sizes or partly random |
//! | [`schedule`], [`payload`], [`delivery`], [`steady`], [`quiet`] | due times, delivery check, steady state, windows without steal |
//! | [`result`](mod@result), [`latency`], [`merge`] | the result of a run; histograms; the sum of several load hosts |
//! | [`hosts`] | one run on several load hosts, over `ssh` |
//! | [`target`] | the interface of a server under test |
//! | [`guard`] | what spares a running server: the question about its traffic, the watch on its disks |
//! | [`adapter`] | servers that this program starts |
//! | `tool`, [`disk`] | stock clients as the load; a loop device for the data |
//! | [`floor`] | a server that stores nothing or as cheaply as can be, and the distance from it |
//! | [`cost`], [`stages`], [`probe`] | cost for server and host; stages of slow requests; the host and its disk |
//! | [`session`] | one run with these measurements |
//! | [`objective`], [`stats`], [`history`] | objectives; ratios with intervals; results over time |
//! | [`conclusion`] | whether a run met its objective, and why not |
//! | `neighbours` | a quiet client beside clients that load the broker in different ways |
//! | `watch` | a trickle through every node that never ends, judged minute by minute |
//! | [`error`], [`interrupt`], [`clock`] | errors and exit codes; Ctrl-C; clocks |

pub mod adapter;
mod admin;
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
pub mod interrupt;
pub mod load;
mod neighbours;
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
