//! `coreline cluster quorum`: who leads the metadata quorum, who votes, and how far behind each member is. `voters` sets their
//! number.

use clap::Subcommand;
use coreline_reports::cluster::quorum::{ReplicaRow, read};

use super::state;
use super::wait::Wait;
use crate::config::rows::{self, Resource};
use crate::failure::Failure;
use crate::moment::show_time;
use crate::out::Row;
use crate::remote::Session;

/// The setting of all brokers with the number of voters.
const VOTERS: &str = "cluster.voters";

#[derive(Subcommand, Debug)]
pub(crate) enum QuorumCommand {
    /// Set the number of voters. Three survive the loss of one node, five the loss of two.
    Voters {
        /// 3 or 5.
        #[arg(value_name = "N", value_parser = ["3", "5"])]
        count: String,
    },
}

impl Row for ReplicaRow {
    const HEAD: &'static [&'static str] = &["NODE", "ROLE", "LOG-END", "LAG", "CAUGHT-UP"];
    fn cells(&self) -> Vec<String> {
        cells![self.node, self.role, self.log_end_offset, self.lag, self.last_caught_up.map(show_time)]
    }
}

/// Sets the number of voters, and waits until the quorum has it.
fn set_voters(session: &mut Session, count: usize) -> Result<(), Failure> {
    let state = state::read(&mut session.cluster)?;
    let live = state.nodes.iter().filter(|node| node.takes_replicas()).count();
    if !state.is_coreline {
        return Err(Failure::Failed("only a Coreline cluster chooses its voters by their number".into()));
    } else if live < count {
        let why = format!("{count} voters need {count} live nodes, and there are {live}; `coreline cluster nodes` lists them");
        return Err(Failure::Failed(why));
    }
    rows::alter(&mut session.cluster, &Resource::Brokers, &[(VOTERS.to_string(), Some(count.to_string()))], false)?;
    let mut wait = Wait::at_most(Some(session.cluster.timeout()));
    loop {
        match session.cluster.retry(read)?.voters().len() {
            voters if voters == count => return Ok(()),
            voters => wait.pause(&format!("the quorum has {voters} voters; it changes when the new ones have caught up"))?,
        }
    }
}

/// Runs the command, if there is one, and prints the quorum.
pub(crate) fn quorum(session: &mut Session, command: Option<&QuorumCommand>) -> Result<(), Failure> {
    if let Some(QuorumCommand::Voters { count }) = command {
        set_voters(session, if count == "5" { 5 } else { 3 })?;
    }
    let quorum = session.cluster.retry(read)?;
    if session.out.json {
        return session.out.value(&quorum);
    }
    session.out.line(&format!("leader {}, epoch {}, high watermark {}", quorum.leader, quorum.leader_epoch, quorum.high_watermark))?;
    session.out.table(&quorum.replicas)
}
