//! Security with real processes: TLS, logins and rights. `security/` has one file per subject.
#![allow(clippy::unwrap_used)]
#![allow(clippy::disallowed_methods, reason = "a test process has no shards: it waits for child processes")]

#[path = "common/mod.rs"]
mod common;

#[path = "interop/harness.rs"]
#[allow(dead_code, reason = "shared with interop.rs")]
mod harness;
#[path = "interop/probe.rs"]
mod probe;
#[path = "interop/process.rs"]
mod process;
#[path = "interop/recipe_tools.rs"]
mod recipe_tools;
#[path = "interop/recipes.rs"]
#[allow(dead_code, reason = "shared with interop.rs")]
mod recipes;
#[path = "interop/toolchain.rs"]
mod toolchain;

#[path = "security/acl_command.rs"]
mod acl_command;
#[path = "security/admin.rs"]
mod admin;
#[path = "security/asking.rs"]
mod asking;
#[path = "security/audit.rs"]
mod audit;
#[path = "security/by_user.rs"]
mod by_user;
#[path = "security/certificates.rs"]
mod certificates;
#[path = "security/chains.rs"]
mod chains;
#[path = "security/clients.rs"]
mod clients;
#[path = "security/kernel_tls.rs"]
mod kernel_tls;
#[path = "security/listeners.rs"]
mod listeners;
#[path = "security/logins.rs"]
mod logins;
#[path = "security/matrix.rs"]
mod matrix;
#[path = "security/matrix_cases.rs"]
mod matrix_cases;
#[path = "security/nodes.rs"]
mod nodes;
#[path = "security/oauth.rs"]
mod oauth;
#[path = "security/pieces.rs"]
mod pieces;
#[path = "security/provider.rs"]
mod provider;
#[path = "security/rights.rs"]
mod rights;
#[path = "security/sasl_clients.rs"]
mod sasl_clients;
#[path = "security/server.rs"]
mod server;
#[path = "security/stores.rs"]
mod stores;
#[path = "security/strangers.rs"]
mod strangers;
#[path = "security/stream.rs"]
mod stream;
#[path = "security/talker.rs"]
mod talker;
#[path = "security/tls.rs"]
mod tls;
#[path = "security/tls_clients.rs"]
mod tls_clients;
#[path = "security/tokens.rs"]
mod tokens;
#[path = "security/trial.rs"]
mod trial;
#[path = "security/users.rs"]
mod users;
#[path = "security/users_cluster.rs"]
mod users_cluster;
