//! `--local DIR`: the option that sends a command through the operator socket of a broker on this host.

use std::path::PathBuf;

use clap::Args;

use crate::remote::Remote;

/// The common options, for commands that also work through the operator socket.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct LocalRemote {
    #[command(flatten)]
    remote: Remote,
    /// Use the operator socket of the broker that runs on this data directory: no login, all permissions. For the broker's user and root.
    #[arg(long, value_name = "DATA_DIR", global = true, conflicts_with_all = ["brokers", "profile"], help_heading = crate::remote::HEADING)]
    local: Option<PathBuf>,
}

impl LocalRemote {
    /// The options with the choice of `--local`.
    pub(crate) fn remote(&self) -> Remote {
        self.remote.through(self.local.clone())
    }
}
