//! Security with real processes: TLS, logins and rights. `security/` has one file per subject.
#![allow(clippy::unwrap_used)]

#[path = "common/mod.rs"]
mod common;

#[path = "security/certificates.rs"]
mod certificates;
#[path = "security/listeners.rs"]
mod listeners;
#[path = "security/logins.rs"]
mod logins;
#[path = "security/oauth.rs"]
mod oauth;
#[path = "security/provider.rs"]
mod provider;
#[path = "security/server.rs"]
mod server;
#[path = "security/talker.rs"]
mod talker;
#[path = "security/tokens.rs"]
mod tokens;
#[path = "security/users.rs"]
mod users;
