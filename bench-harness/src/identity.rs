//! The client id with which this process names itself to a server.

/// The client id.
pub(crate) const CLIENT_ID: &str = "coreline-bench";

static OWN_CLIENT_ID: std::sync::OnceLock<&'static str> = std::sync::OnceLock::new();

/// Gives all requests of this process another client id. Call it before the first.
pub(crate) fn rename(id: &'static str) {
    OWN_CLIENT_ID.get_or_init(|| id);
}

/// The client id of this process.
pub(crate) fn client_id() -> &'static str {
    OWN_CLIENT_ID.get().unwrap_or(&CLIENT_ID)
}
