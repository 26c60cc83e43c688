//! `Secured`: a running server that is reached as a `client.properties` or a driver file says.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use coreline_client::access::Protection;

use crate::client::access::Access;
use crate::error::BenchError;
use crate::scenario::driver_protection;
use crate::target::Target;

/// An address with TLS or SASL.
#[derive(Clone, Debug)]
pub struct Secured {
    address: String,
    access: Access,
    config: PathBuf,
}

impl Secured {
    /// Reads the settings, and warns of unknown ones.
    pub(crate) fn prepare(list: &str, config: &Path) -> Result<Secured, BenchError> {
        let read = match driver_protection(config) {
            Some(protection) => protection.map(|protection| (protection, None)),
            None => Protection::read(config),
        };
        let (protection, warning) = read.map_err(BenchError::Config)?;
        if let Some(warning) = warning {
            let _ = writeln!(io::stderr(), "coreline-bench: {warning}");
        }
        let address = super::bootstrap::first_reachable(list, Some(&protection))?;
        Ok(Secured::with(address, protection, config.to_owned()))
    }

    /// The same with settings that are read already.
    pub(super) fn with(address: &str, protection: Protection, config: PathBuf) -> Secured {
        Secured { address: address.to_owned(), access: crate::client::names::access_to(address, &protection.into()), config }
    }
}

impl Target for Secured {
    fn name(&self) -> String {
        format!("{}://{}", self.access.protocol(), self.address)
    }

    fn bootstrap(&self) -> String {
        self.address.clone()
    }

    fn tls(&self) -> Option<&Access> {
        Some(&self.access)
    }

    fn client_config(&self) -> Option<&Path> {
        Some(&self.config)
    }
}
