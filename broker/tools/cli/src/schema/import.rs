//! `coreline schema import` and `coreline schema export`: whole registries.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use coreline_registry::Mode;
use coreline_transfer::schemas::copy::RegistryCopy;
use coreline_transfer::schemas::{rest_source, topic_source};
use serde_json::json;

use super::contents::Contents;
use super::manage::read_text;
use super::{failure, open};
use crate::client::Cluster;
use crate::failure::Failure;
use crate::out::harmless;
use crate::pattern::Pattern;
use crate::remote::{Remote, Session, Source};

/// Many times the default limit of a registry.
const FILE_BYTES_MAX: usize = 1 << 30;

#[derive(Args, Debug)]
pub(crate) struct Import {
    /// The address of a registry, or a file that `export` wrote (- for standard input).
    #[arg(long, value_name = "URL|FILE", alias = "from-file", required_unless_present = "from_topic", conflicts_with = "from_topic")]
    from: Option<String>,
    /// The topic in which another registry has kept its schemas, usually _schemas.
    #[arg(long, value_name = "TOPIC")]
    from_topic: Option<String>,
    /// Bootstrap brokers of the cluster with that topic [default: those of --from-config, else this cluster].
    #[arg(long, value_name = "HOST:PORT,...", requires = "from_topic")]
    from_brokers: Option<String>,
    /// A client.properties file for the source, with basic.auth.user.info, for example.
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// Client setting for the source, as with -X; repeatable.
    #[arg(long, value_name = "NAME=VALUE")]
    from_property: Vec<String>,
    /// Go on without something that cannot be copied, by the name that the command printed or with * and ?; repeatable.
    #[arg(long, value_name = "NAME")]
    skip: Vec<String>,
    /// Check and show what would be done; change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Only compare, and fail unless this registry has all that the source has.
    #[arg(long, conflicts_with = "dry_run")]
    verify: bool,
}

pub(super) fn import(remote: &Remote, args: &Import) -> Result<(), Failure> {
    let skips = Pattern::parse_all(&args.skip, false)?;
    let mut session = open(remote)?;
    let source = read_source(remote, args, &mut session)?;
    // A wrong address or topic would otherwise open a registry that gives out the ids of the right one again.
    if source.versions.is_empty() && source.problems.is_empty() && source.highest_id == 0 {
        return Err(Failure::Failed("nothing was changed, because the source has no schemas".into()));
    }
    let Session { cluster, out, .. } = &mut session;
    let mut copy = RegistryCopy::prepare(cluster, &source, &skips).map_err(failure)?;
    let is_checked_first = args.dry_run || args.verify || !copy.plan.is_takeover;
    if is_checked_first {
        copy.validate(cluster).map_err(failure)?;
    }
    let is_written = !args.dry_run && !args.verify && (copy.plan.is_takeover || copy.plan.problems.is_empty());
    let resumes = |error| Failure::Failed(format!("{}; the same command resumes", failure(error).sentence().unwrap_or_default()));
    if is_written {
        copy.write(cluster).map_err(resumes)?;
    }
    let is_whole = copy.plan.problems.is_empty();
    let next_id = (is_written && is_whole).then(|| copy.end(cluster, Mode::ReadWrite)).transpose().map_err(resumes)?;
    let (total, changed) = (source.versions.len(), copy.plan.versions.len());
    let (status, line) = match next_id {
        _ if args.verify && is_whole && copy.is_done() => ("verified", format!("this registry has the source's {total} versions")),
        _ if args.verify => ("differs", "this registry lacks part of the source".to_owned()),
        _ if args.dry_run => ("would import", format!("would import {changed} of the source's {total} versions")),
        Some(id) => ("imported", format!("imported {changed} of the source's {total} versions; the next new schema gets id {id}")),
        None if is_written => {
            ("unfinished", format!("imported {changed} of the source's {total} versions; the registry stays in IMPORT mode"))
        }
        None => ("refused", "nothing was changed, because the registry is in use and not everything can be copied".to_owned()),
    };
    let mut remarks = copy.remarks("--skip");
    if args.verify {
        let missing = copy.differences();
        remarks.extend(missing.iter().take((missing.len() - copy.plan.problems.len()).min(50)).map(|what| harmless(what)));
    }
    let frozen = source.settings.iter().find(|one| one.subject.is_none()).and_then(|one| one.mode).filter(|mode| mode.is_read_only());
    remarks.extend(frozen.filter(|_| next_id.is_some()).map(|mode| format!("the source's mode {mode} is not copied")));
    remarks.iter().for_each(|remark| note!("{remark}"));
    let report = json!({
        "status": status,
        "versions": total,
        "changed": changed,
        "next_id": next_id,
        "problems": copy.plan.problems,
        "skipped": copy.plan.skipped,
        "unparsed": copy.unparsed,
    });
    out.value_or_line(&report, &line)?;
    if is_whole && status != "differs" { Ok(()) } else { Err(Failure::Reported) }
}

fn read_source(remote: &Remote, args: &Import, session: &mut Session) -> Result<Contents, Failure> {
    let source = Source::with(args.from_brokers.clone(), args.from_config.clone(), args.from_property.clone());
    if let Some(topic) = &args.from_topic {
        if args.from_brokers.is_none() && args.from_config.is_none() && args.from_property.is_empty() {
            return topic_source::read(&mut session.cluster, topic);
        }
        let of_source = |error: crate::client::ClientError| Failure::Failed(format!("source: {error}"));
        return topic_source::read(&mut Cluster::connect(source.settings(remote)?).map_err(of_source)?, topic);
    }
    let place = args.from.as_deref().unwrap_or_default();
    if place.contains("://") {
        let registry = source.registry(place, session.cluster.timeout())?;
        return rest_source::read(&registry, &[], &session.stop).map_err(|error| Failure::Failed(error.message));
    }
    if place.contains(':') && !Path::new(place).exists() {
        return Err(Failure::Usage("--from is no file; the address of a registry begins with http:// or https://".into()));
    }
    let text = read_text(Path::new(place), FILE_BYTES_MAX)?;
    let contents = serde_json::from_str(&text).map_err(|error| error.to_string()).and_then(|json| Contents::from_json(&json));
    contents.map_err(|why| Failure::Usage(format!("cannot import {place}: {why}")))
}

pub(super) fn export(remote: &Remote, file: Option<&Path>) -> Result<(), Failure> {
    let mut session = open(remote)?;
    let contents = Contents::of(session.cluster.schemas().dump().map_err(failure)?);
    let Some(file) = file.filter(|file| file.as_os_str() != "-") else {
        return session.out.value(&contents.to_json());
    };
    let text = format!("{:#}\n", contents.to_json());
    replace(file, text.as_bytes()).map_err(|error| Failure::Failed(format!("cannot write {}: {error}", file.display())))?;
    let count = contents.versions.len();
    session.out.value_or_line(&json!({ "versions": count }), &format!("exported {count} versions to {}", file.display()))
}

/// An earlier export stays whole if this one fails.
fn replace(file: &Path, bytes: &[u8]) -> std::io::Result<()> {
    // A device, a pipe or a link must not be renamed over.
    if file.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return std::fs::write(file, bytes);
    }
    let partial = file.with_added_extension(format!("{}.partial", std::process::id()));
    let mut created = std::fs::File::create_new(&partial)?;
    let written = created.write_all(bytes).and_then(|()| created.sync_all()).and_then(|()| std::fs::rename(&partial, file));
    written.inspect_err(|_| _ = std::fs::remove_file(&partial))
}
