//! `produce --schema`: its options, and the encoders of keys and values that they ask for.

use clap::Args;

use crate::client::Cluster;
use crate::client_config::ClientConfig;
use crate::decode::encode::Encoder;
use crate::decode::{Catalog, registry_of};
use crate::failure::Failure;

const HEADING: &str = "Schemas";

#[derive(Args, Debug)]
pub(super) struct EncodeArgs {
    /// Values are JSON, and are sent as Avro, Protobuf or JSON Schema with the id of this subject's schema.
    #[arg(long, value_name = "SUBJECT", alias = "value-schema", help_heading = HEADING)]
    schema: Option<String>,
    /// The version of that subject [default: the latest].
    #[arg(long, value_name = "N", requires = "schema", value_parser = clap::value_parser!(i32).range(1..), help_heading = HEADING)]
    schema_version: Option<i32>,
    /// The message of that Protobuf schema [default: the first].
    #[arg(long, value_name = "NAME", requires = "schema", help_heading = HEADING)]
    message: Option<String>,
    /// The same as --schema for keys.
    #[arg(long, value_name = "SUBJECT", help_heading = HEADING)]
    key_schema: Option<String>,
    /// The same as --schema-version for keys.
    #[arg(long, value_name = "N", requires = "key_schema", value_parser = clap::value_parser!(i32).range(1..), help_heading = HEADING)]
    key_schema_version: Option<i32>,
    /// The same as --message for keys.
    #[arg(long, value_name = "NAME", requires = "key_schema", help_heading = HEADING)]
    key_message: Option<String>,
    /// Take schemas from this registry instead of the cluster's own [default: schema.registry.url of -X or -F].
    #[arg(long, value_name = "URL", alias = "schema-registry", help_heading = HEADING)]
    registry: Option<String>,
}

impl EncodeArgs {
    /// For keys and for values.
    pub(super) fn encoders(&self, cluster: &Cluster, config: &ClientConfig) -> Result<[Option<Encoder>; 2], Failure> {
        if self.schema.is_none() && self.key_schema.is_none() {
            return match self.registry {
                Some(_) => Err(Failure::Usage("--registry needs --schema or --key-schema".into())),
                None => Ok([None, None]),
            };
        }
        let other = registry_of(self.registry.as_deref(), config, cluster.timeout()).map_err(Failure::Usage)?;
        let mut catalog = Catalog::new(cluster, other);
        let mut encoder = |subject: &Option<String>, version, message: &Option<String>| {
            let made = subject.as_ref().map(|subject| Encoder::new(&mut catalog, subject, version, message.as_deref()));
            made.transpose().map_err(Failure::Failed)
        };
        let key = encoder(&self.key_schema, self.key_schema_version, &self.key_message)?;
        Ok([key, encoder(&self.schema, self.schema_version, &self.message)?])
    }
}
