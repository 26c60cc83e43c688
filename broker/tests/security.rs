//! Security with real processes: TLS, logins and rights. `security/` has one file per subject.
#![allow(clippy::unwrap_used)]

#[path = "common/mod.rs"]
mod common;

#[path = "security/certificates.rs"]
mod certificates;
#[path = "security/listeners.rs"]
mod listeners;
#[path = "security/server.rs"]
mod server;
