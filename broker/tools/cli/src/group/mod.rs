//! `coreline group`: the arguments of list, describe, lag, members, delete and reset, and the delete command.

mod reset;
pub(crate) mod show;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use coreline_text::text_file;
use coreline_wire::ErrorCode;

use self::reset::Target;
use crate::failure::Failure;
use crate::offsets::file;
use crate::outcome::{AT_ONCE, Outcome, in_steps, report};
use crate::pattern::Pattern;
use crate::range::point;
use crate::remote::{Invocation, Session};
use crate::topic::show::count;

/// Largest offsets file: about a million partitions.
const FILE_BYTES_MAX: usize = 64 << 20;

#[derive(Subcommand, Debug)]
pub(crate) enum GroupCommand {
    /// List groups.
    List {
        #[command(flatten)]
        which: Which,
        /// Only groups in these states, such as stable or empty.
        #[arg(long, value_name = "STATE,...")]
        state: Option<String>,
    },
    /// Show committed offset and lag of each partition of a group.
    Describe {
        #[command(flatten)]
        which: Which,
        /// All groups.
        #[arg(short = 'a', long, visible_alias = "all-groups", conflicts_with = "groups")]
        all: bool,
    },
    /// Show the lag per group and topic, for the given groups or all of them.
    Lag {
        #[command(flatten)]
        which: Which,
    },
    /// Show the members of a group with their partitions, or their tasks in a streams group.
    Members {
        /// Name of the group.
        group: String,
    },
    /// Delete groups and their committed offsets. The groups must have no members.
    Delete(DeleteArgs),
    /// Reset the committed offsets of a group. Only shows the changes unless --execute is given. The group must have no members.
    #[command(visible_alias = "seek")]
    Reset(ResetArgs),
}

/// Groups to show.
#[derive(Args, Debug)]
pub(crate) struct Which {
    /// Group names or patterns: * matches any text, ? one character.
    #[arg(value_name = "GROUP|PATTERN")]
    groups: Vec<String>,
    /// Treat the patterns as regular expressions that match the whole name.
    #[arg(short = 'r', long)]
    regex: bool,
}

impl Which {
    fn patterns(&self) -> Result<Vec<Pattern>, Failure> {
        Pattern::parse_all(&self.groups, self.regex)
    }
}

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Group names or patterns: * matches any text, ? one character.
    #[arg(required = true, value_name = "GROUP|PATTERN")]
    groups: Vec<String>,
    /// Treat the patterns as regular expressions that match the whole name.
    #[arg(short = 'r', long)]
    regex: bool,
    /// Take the names as they are, also with * or ? in them.
    #[arg(long, conflicts_with = "regex")]
    exact: bool,
    /// Ignore groups that do not exist.
    #[arg(long)]
    if_exists: bool,
    /// Delete the groups that a pattern matches, instead of only listing them. Not needed for plain names.
    #[arg(long)]
    execute: bool,
    /// Only show what would be deleted.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ResetArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// New offset: earliest, end, 42, -10 (before the end), +10, or @TIME.
    #[arg(short = 'o', long, value_name = "OFFSET", allow_hyphen_values = true, required_unless_present_any = ["shift", "from_file"])]
    to: Option<String>,
    /// Move by this many records from the committed offset; negative values move back.
    #[arg(long, value_name = "N", allow_hyphen_values = true, conflicts_with = "to")]
    shift: Option<i64>,
    /// Read the new offsets from this file, or from standard input for `-`: CSV from Kafka's tool or a spreadsheet, or the output of
    /// `offsets get`, `group reset` or `group describe`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["to", "shift", "topics"])]
    from_file: Option<PathBuf>,
    /// Only this topic, or some of its partitions: TOPIC or TOPIC:0,2; repeatable [default: all partitions with committed offsets].
    #[arg(short = 't', long = "topic", value_name = "TOPIC[:LIST]")]
    pub(crate) topics: Vec<String>,
    /// If the group does not exist, create it as a share group.
    #[arg(long)]
    pub(crate) share: bool,
    /// Apply the changes.
    #[arg(long)]
    pub(crate) execute: bool,
    /// Only show the changes, as without --execute.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Print the new offsets as CSV for --from-file, here or in Kafka's tool, without changing anything. Use --shift 0 to export the
    /// committed offsets.
    #[arg(long, conflicts_with = "execute")]
    pub(crate) export: bool,
}

/// Runs a command.
pub(crate) fn run(args: &Invocation<GroupCommand>) -> Result<(), Failure> {
    match &args.command {
        GroupCommand::List { which, state } => {
            let (patterns, states) = (which.patterns()?, state.as_deref().map(show::parse_states).transpose()?);
            show::list(&mut args.remote.open()?, &patterns, states.as_deref())
        }
        GroupCommand::Describe { which, all } => {
            let patterns = which.patterns()?;
            if patterns.is_empty() && !all {
                return Err(Failure::Usage("no group given; use names, a pattern such as 'shop-*', or --all".into()));
            }
            show::describe(&mut args.remote.open()?, &patterns)
        }
        GroupCommand::Lag { which } => {
            let patterns = which.patterns()?;
            show::summary(&mut args.remote.open()?, &patterns)
        }
        GroupCommand::Members { group } => show::members(&mut args.remote.open()?, group),
        GroupCommand::Delete(delete) => {
            let patterns = match delete.exact {
                true => delete.groups.iter().map(|name| Pattern::name(name)).collect::<Result<_, _>>()?,
                false => Pattern::parse_all(&delete.groups, delete.regex)?,
            };
            self::delete(&mut args.remote.open_live()?, delete, &patterns)
        }
        GroupCommand::Reset(reset) => {
            let target = match (&reset.to, reset.shift, &reset.from_file) {
                (Some(to), _, _) => Target::Point(point(to)?),
                (None, Some(by), _) => Target::Shift(by),
                (None, None, Some(path)) => {
                    let (file, mut session) = (offsets_of(path, &reset.group)?, args.remote.open_live()?);
                    let target = Target::Offsets(file.checked(&mut session.cluster)?);
                    return reset::run(&mut session, reset, &target);
                }
                (None, None, None) => return Err(Failure::Usage("no new offset given; use --to, --shift or --from-file".into())),
            };
            reset::run(&mut args.remote.open_live()?, reset, &target)
        }
    }
}

/// Reads an offsets file, or standard input.
pub(crate) fn offsets_of(path: &Path, group: &str) -> Result<file::Offsets, Failure> {
    if let Some(given) = crate::hosted::input() {
        let text = text_file::decode(&given).map_err(|error| error.to_string());
        return text.and_then(|text| file::read(&text, group)).map_err(Failure::Usage);
    }
    let name = if path.as_os_str() == "-" { "standard input".to_string() } else { path.display().to_string() };
    let text = text_file::read_argument(path, FILE_BYTES_MAX).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    file::read(&text, group).map_err(|error| Failure::Usage(format!("{name}: {error}")))
}

/// The error for a missing group.
pub(crate) fn no_group(group: &str) -> Failure {
    Failure::Failed(format!("group '{group}' does not exist; list groups with `coreline group list`"))
}

/// Deletes groups. Matches of a pattern are only listed unless `--execute` is given.
fn delete(session: &mut Session, args: &DeleteArgs, patterns: &[Pattern]) -> Result<(), Failure> {
    let mut names = args.groups.clone();
    if args.dry_run || patterns.iter().any(Pattern::is_open) {
        names = session.cluster.list_groups()?.into_iter().map(|g| g.group).collect();
        if let Some(pattern) = patterns.iter().find(|p| !args.if_exists && !names.iter().any(|name| p.fits(name))) {
            return Err(no_group(pattern.text()));
        }
        names.retain(|name| patterns.iter().any(|p| p.fits(name)));
        if !args.execute {
            let outcomes: Vec<Outcome> = names.iter().map(|name| Outcome::done(name, "would be deleted")).collect();
            report(&mut session.out, "group", &outcomes)?;
            note!("nothing was deleted; add --execute to delete {}", count(names.len(), "group"));
            return Ok(());
        }
    }
    let outcome = |group: &str, code| match code {
        ErrorCode::None => Outcome::done(group, "deleted"),
        ErrorCode::GroupIdNotFound if args.if_exists => Outcome::done(group, "does not exist"),
        code => Outcome::failed(group, code.code(), None),
    };
    in_steps(session, "group", &names, AT_ONCE, |session, groups| {
        groups.iter().zip(session.cluster.delete_groups(groups)).map(|(group, code)| Ok(outcome(group, code?))).collect()
    })
}
