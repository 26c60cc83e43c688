//! `consume --decode`: its options, and `Decoding`, which reads each record and tells the user about those that stay bytes.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;

use crate::client::Cluster;
use crate::client::records::Fetched;
use crate::client_config::ClientConfig;
use crate::decode::{Catalog, Decoder, Form, Part, Reading, Readings, Rule, SchemaFile, Source, registry_of, show_schema};
use crate::failure::Failure;
use crate::out::harmless;
use crate::topic::show::count;

const HEADING: &str = "Decoding";
/// Different reasons that are printed. Further ones are only counted.
const REASONS_MAX: usize = 10;

/// Each of these options implies `--decode`.
#[derive(Args, Debug)]
pub(super) struct DecodeArgs {
    /// Print Avro, Protobuf, JSON Schema, integers and the records of internal topics as JSON. What does not decode is printed as it is
    /// stored, with the reason on standard error. The options below imply this one.
    #[arg(short = 'd', long, help_heading = HEADING)]
    decode: bool,
    /// Take schemas from this registry instead of the cluster's own [default: schema.registry.url of -X or -F].
    #[arg(long, value_name = "URL", alias = "schema-registry", help_heading = HEADING)]
    registry: Option<String>,
    /// Decode values by this .avsc, .proto or .json file, unless they name a schema that the registry has.
    #[arg(long, value_name = "FILE", alias = "value-schema-file", conflicts_with = "value_as", help_heading = HEADING)]
    schema_file: Option<PathBuf>,
    /// The message of that Protobuf file, for values without a schema id [default: the first].
    #[arg(long, value_name = "NAME", requires = "schema_file", help_heading = HEADING)]
    message: Option<String>,
    /// The same as --schema-file for keys.
    #[arg(long, value_name = "FILE", conflicts_with = "key_as", help_heading = HEADING)]
    key_schema_file: Option<PathBuf>,
    /// The same as --message for keys.
    #[arg(long, value_name = "NAME", requires = "key_schema_file", help_heading = HEADING)]
    key_message: Option<String>,
    /// What keys are [default: auto].
    #[arg(long, value_name = "FORM", value_enum, help_heading = HEADING)]
    key_as: Option<Form>,
    /// What values are [default: auto].
    #[arg(long, value_name = "FORM", value_enum, help_heading = HEADING)]
    value_as: Option<Form>,
}

impl DecodeArgs {
    /// The rules for keys and values, if decoding is asked for. A part that is not printed is left alone.
    pub(super) fn rules(&self, is_printed: impl Fn(Part) -> bool) -> Result<Option<[Rule; 2]>, Failure> {
        let rule = |part, form: Option<Form>, file: &Option<PathBuf>, message: &Option<String>| -> Result<Rule, Failure> {
            let file = file.as_ref().map(|path| SchemaFile::checked(path, message.as_deref())).transpose().map_err(Failure::Usage)?;
            Ok(Rule { form: if is_printed(part) { form.unwrap_or_default() } else { Form::Bytes }, file: file.map(Arc::new).map(Ok) })
        };
        let key = rule(Part::Key, self.key_as, &self.key_schema_file, &self.key_message)?;
        let value = rule(Part::Value, self.value_as, &self.schema_file, &self.message)?;
        let is_implied = self.registry.is_some() || self.key_as.or(self.value_as).is_some() || key.file.is_some() || value.file.is_some();
        Ok((self.decode || is_implied).then_some([key, value]))
    }

    pub(super) fn start(&self, rules: [Rule; 2], cluster: &Cluster, config: &ClientConfig) -> Result<Decoding, Failure> {
        let other = registry_of(self.registry.as_deref(), config, cluster.timeout()).map_err(Failure::Usage)?;
        Ok(Decoding { decoder: Decoder::new(rules, Catalog::new(cluster, other)), said: BTreeSet::new(), undecoded: 0 })
    }
}

/// See the head of the file.
pub(super) struct Decoding {
    decoder: Decoder,
    said: BTreeSet<String>,
    /// Records with a part that stays bytes.
    undecoded: usize,
}

impl Decoding {
    pub(super) fn needs_parser(&self, record: &Fetched<'_>) -> bool {
        self.decoder.needs_parser(record)
    }

    pub(super) fn read(&mut self, records: &[Fetched<'_>]) -> Vec<Readings> {
        let all = self.decoder.all(records);
        records.iter().zip(&all).for_each(|(record, readings)| self.remark(record, readings));
        all
    }

    fn remark(&mut self, record: &Fetched<'_>, readings: &Readings) {
        for (part, reading) in Part::ALL.into_iter().zip(readings) {
            let name = part.name();
            let said = match reading {
                Reading::Failed { why, .. } => format!("the {name} is not decoded: {why}"),
                Reading::Unknown => {
                    format!("the {name} is not decoded: it is binary and names no schema; use a schema file or --{name}-as")
                }
                Reading::Decoded { source: Source::FileInsteadOf(_, id), .. } => format!(
                    "the {name} names {}, with which it cannot be read here. The file is used, and mixes up fields if it is another version",
                    show_schema(*id)
                ),
                Reading::Decoded { source: Source::Registry(_, id), .. } if self.decoder.has_file(part) => {
                    format!("the {name} names {}, so it is read with that and not with the file", show_schema(*id))
                }
                // Each such key names another id.
                _ if reading.doubt().is_some() => format!("the {name} names no known schema, so it is read as an integer; see --{name}-as"),
                _ => continue,
            };
            if self.said.len() < REASONS_MAX && !self.said.contains(&said) {
                note!("{}:{} at offset {}: {}", record.topic, record.partition, record.offset, harmless(&said));
                self.said.insert(said);
            }
        }
        self.undecoded += usize::from(readings.iter().any(|reading| matches!(reading, Reading::Failed { .. } | Reading::Unknown)));
    }

    pub(super) fn finish(&self) {
        if self.undecoded > 0 {
            note!("{} could not be decoded", count(self.undecoded, "record"));
        }
    }
}
