//! Security with real processes: TLS, logins and rights. `security/` has one file per subject.
#![allow(clippy::unwrap_used)]

#[path = "common/mod.rs"]
mod common;

#[path = "security/acl_command.rs"]
mod acl_command;
#[path = "security/asking.rs"]
mod asking;
#[path = "security/audit.rs"]
mod audit;
#[path = "security/certificates.rs"]
mod certificates;
#[path = "security/listeners.rs"]
mod listeners;
#[path = "security/matrix.rs"]
mod matrix;
#[path = "security/matrix_cases.rs"]
mod matrix_cases;
#[path = "security/rights.rs"]
mod rights;
#[path = "security/server.rs"]
mod server;
