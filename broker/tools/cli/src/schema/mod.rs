//! `coreline schema`: the cluster's schema registry, and copies of registries.
//!
//! | file | owns |
//! |---|---|
//! | `manage` | list, get, register, test, delete, config and mode |
//! | `import` | the commands `import` and `export` |

mod import;
mod manage;

use std::path::PathBuf;

use clap::Subcommand;
use coreline_registry::{Compatibility, Mode, Version};
pub(crate) use coreline_reports::schema::{contents, saved};
use coreline_transfer::schemas::{NO_REGISTRY, failure};

use crate::failure::Failure;
use crate::hosted;
use crate::remote::{Invocation, Remote, Session};

#[derive(Subcommand, Debug)]
pub(crate) enum SchemaCommand {
    /// List the subjects, or their versions.
    List {
        /// Only these subjects, by name or with * and ?.
        #[arg(value_name = "SUBJECT")]
        subjects: Vec<String>,
        /// One row for each version.
        #[arg(long)]
        versions: bool,
        /// Include what is soft-deleted.
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema, by its subject, id or GUID.
    Get(manage::Get),
    /// Add a schema to a subject as its next version, unless the subject has it already.
    Register(manage::Candidate),
    /// Check whether a subject would accept a schema. Changes nothing.
    Test(manage::Candidate),
    /// Delete a subject or one of its versions. Their ids still resolve until they are deleted with --permanent.
    Delete {
        /// The subject.
        subject: String,
        /// Only this version: a number, or `latest`.
        #[arg(long, value_name = "VERSION", value_parser = |text: &str| text.parse::<Version>())]
        version: Option<Version>,
        /// Remove what is soft-deleted already. Records that carry its id may no longer decode.
        #[arg(long)]
        permanent: bool,
    },
    /// Show or set the compatibility level of the registry or of a subject.
    Config {
        /// The subject [default: the whole registry].
        subject: Option<String>,
        /// NONE, BACKWARD, FORWARD or FULL, the last three also with _TRANSITIVE.
        #[arg(long, value_name = "LEVEL", alias = "level", value_parser = |text: &str| text.parse::<Compatibility>())]
        compatibility: Option<Compatibility>,
        /// Whether schemas are normalized before they are registered.
        #[arg(long, value_name = "BOOL")]
        normalize: Option<bool>,
        /// Remove the settings, so that the defaults apply.
        #[arg(long, conflicts_with_all = ["compatibility", "normalize"])]
        unset: bool,
    },
    /// Show or set the mode of the registry or of a subject.
    Mode {
        /// The subject [default: the whole registry].
        subject: Option<String>,
        /// READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.
        #[arg(long, value_name = "MODE", value_parser = |text: &str| text.parse::<Mode>())]
        set: Option<Mode>,
        /// Allow IMPORT although there are schemas.
        #[arg(long, requires = "set")]
        force: bool,
        /// Remove the mode, so that the default applies.
        #[arg(long, conflicts_with = "set")]
        unset: bool,
    },
    /// Copy another registry or an export, with the same ids, versions, GUIDs and settings.
    Import(import::Import),
    /// Write the whole registry as a file that `import` reads.
    Export {
        /// The file, which is replaced if it exists [default: standard output].
        file: Option<PathBuf>,
    },
}

pub(crate) fn run(args: &Invocation<SchemaCommand>) -> Result<(), Failure> {
    let remote = &args.remote;
    let uses_files = !matches!(
        args.command,
        SchemaCommand::List { .. }
            | SchemaCommand::Get(_)
            | SchemaCommand::Delete { .. }
            | SchemaCommand::Config { .. }
            | SchemaCommand::Mode { .. }
    );
    if uses_files && hosted::is_active() {
        return Err(Failure::Usage("this command uses files; run it in a terminal".into()));
    }
    match &args.command {
        SchemaCommand::List { subjects, versions, deleted } => manage::list(remote, subjects, *versions, *deleted),
        SchemaCommand::Get(get) => manage::get(remote, get),
        SchemaCommand::Register(candidate) => manage::register(remote, candidate),
        SchemaCommand::Test(candidate) => manage::test(remote, candidate),
        SchemaCommand::Delete { subject, version, permanent } => manage::delete(remote, subject, *version, *permanent),
        SchemaCommand::Config { subject, compatibility, normalize, unset } => {
            let change = coreline_registry::Config { compatibility: *compatibility, normalize: *normalize, ..Default::default() };
            manage::config(remote, subject.as_deref(), change, *unset)
        }
        SchemaCommand::Mode { subject, set, force, unset } => manage::mode(remote, subject.as_deref(), *set, *force, *unset),
        SchemaCommand::Import(import) => import::import(remote, import),
        SchemaCommand::Export { file } => import::export(remote, file.as_deref()),
    }
}

/// Connects to a cluster that has a registry.
fn open(remote: &Remote) -> Result<Session, Failure> {
    let mut session = remote.open()?;
    if !session.cluster.has_schemas()? {
        return Err(Failure::Failed(NO_REGISTRY.into()));
    }
    Ok(session)
}
