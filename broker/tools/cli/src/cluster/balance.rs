//! `coreline cluster balance --status`: the load that the controller measures, its moves with their reasons, and why nothing moves.

use clap::Args;
use coreline_balancer::{DiskStatus, MoveStatus, NodeStatus, percent};
use coreline_reports::cluster::balance::fetch;

use super::moves::{self, PlanArgs};
use crate::failure::Failure;
use crate::moment::show_bytes;
use crate::out::Row;
use crate::remote::Session;

#[derive(Args, Debug)]
pub(crate) struct BalanceArgs {
    /// Move nothing; show the load of the nodes, what the cluster moves by itself, and why.
    #[arg(long, conflicts_with_all = ["dry_run", "wait"])]
    status: bool,
    #[command(flatten)]
    plan: PlanArgs,
}

impl Row for NodeStatus {
    const HEAD: &'static [&'static str] = &["NODE", "STATE", "REPLICAS", "LEADERS", "BUSY", "BUSIEST-SHARD", "DISKS"];
    fn cells(&self) -> Vec<String> {
        let (mean, max) = self.busy_mean_and_max().unzip();
        let disks: Vec<String> = self.disks.iter().map(DiskStatus::describe).collect();
        let disks = (!disks.is_empty()).then(|| disks.join(", "));
        cells![self.node, self.state, self.replicas, self.leaders, mean.map(percent), max.map(percent), disks]
    }
}

impl Row for MoveStatus {
    const HEAD: &'static [&'static str] = &["STATE", "MOVE", "PARTITION", "FROM", "TO", "TO-COPY", "REASON"];
    fn cells(&self) -> Vec<String> {
        let partition = self.topic.as_ref().map(|topic| format!("{topic}:{}", self.partition));
        let size = show_bytes(i64::try_from(self.bytes).unwrap_or(i64::MAX));
        cells![self.state, self.kind, partition, self.from, self.to, size, self.reason]
    }
}

/// Shows the status, or evens out the cluster once.
pub(super) fn balance(session: &mut Session, args: &BalanceArgs) -> Result<(), Failure> {
    if !args.status {
        return moves::balance(session, &args.plan);
    }
    let (status, out) = (fetch(&mut session.cluster)?, &mut session.out);
    if out.json {
        return out.value(&status);
    }
    out.title(&status.summary)?;
    status.notes.iter().try_for_each(|note| out.line(&format!("note: {}", note.sentence())))?;
    if !status.nodes.is_empty() {
        out.line(&format!("balance.mode={}, balance.window.ms={}", status.mode, status.window_ms))?;
        out.next_table(&status.nodes)?;
    }
    out.next_table(&status.moves)
}
