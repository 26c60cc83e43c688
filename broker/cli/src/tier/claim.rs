//! `coreline tier claim`: tells a cluster that no other one uses its store, so that it may write there and remove objects.

use clap::Args;
use coreline_tier::report::Question;

use super::reports::{self, NO_TIERING, Reports};
use super::status::TierStatus;
use crate::client::To;
use crate::failure::Failure;
use crate::remote::Session;

#[derive(Args, Debug)]
pub(super) struct Claim {
    /// Take the store over, instead of only saying what that means.
    #[arg(long)]
    execute: bool,
    /// Take a store that has lost its packs, although the replicas no longer have all of their records.
    #[arg(long)]
    empty: bool,
}

pub(super) fn run(args: &Claim, session: &mut Session) -> Result<(), Failure> {
    let reports = Reports::gather(&mut session.cluster)?;
    let status = TierStatus::of(&reports);
    let Some(store) = &status.store else {
        return Err(Failure::Failed("there is no store to claim: no node has remote.log.storage.url".into()));
    };
    if args.execute {
        let question = if args.empty || is_all_local(&reports) { Question::ClaimEmpty } else { Question::Claim };
        let (_, report) = reports::ask(&mut session.cluster, &To::Any, &question)?;
        report.ok_or_else(|| Failure::Failed(NO_TIERING.into()))?;
    }
    let out = &mut session.out;
    if out.json {
        out.value(&serde_json::json!({ "store": store, "claimed": args.execute }))?;
    } else if args.execute {
        out.line(&format!("this cluster owns {store} now; `coreline tier status` shows when all nodes use it"))?;
    } else {
        status.warnings().iter().try_for_each(|warning| out.line(warning))?;
        out.line(&format!("a claim makes this cluster the owner of {store}: it uploads there, and removes what it has deleted"))?;
        out.line("another cluster that uses this store stops uploading, and can lose its tiered records for good")?;
        out.line("claim it only if the cluster that this one was copied from is gone, and never in a drill")?;
    }
    out.flush()?;
    if !args.execute {
        note!("nothing was changed; add --execute to take the store over");
    }
    Ok(())
}

/// True if something is uploaded, and the leaders still have all of it. An empty store then costs no record.
fn is_all_local(reports: &Reports) -> bool {
    let (topics, led) = (reports.topics(), reports.led());
    let entries = topics.values().flat_map(|topic| (0..).zip(&topic.entries).map(|(index, entry)| ((topic.name.clone(), index), entry)));
    let mut uploaded = entries.filter(|(_, entry)| entry.packs.is_some()).peekable();
    let sees_all = reports.given.iter().all(|report| !report.hides_topics);
    sees_all
        && uploaded.peek().is_some()
        && uploaded.all(|(name, _)| led.get(&name).is_some_and(|(_, row)| row.local_start <= row.log_start))
}
