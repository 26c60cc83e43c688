//! An empty node asks the nodes of `--join`, and founds a cluster or joins one as `bootstrap.rs` decides.

use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::error::Fatal;
use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;

use super::bootstrap::{self, Neighbour, Step};
use super::register::{NodeStartup, Notice, judge_quorum, new_member_id, stored};
use crate::cluster::TICK;
use crate::cluster::node_file::NodeFile;
use crate::join::join_all;

/// An empty node waits this long for those before it in `--join` to get their ids.
const TURN_WITHIN: Duration = Duration::from_secs(3);

impl<D: Disk> NodeStartup<D> {
    /// Asks the nodes of `--join` until this one can join a cluster or found one.
    pub(super) async fn find_cluster(&mut self) -> Result<(), Fatal> {
        let (node, mut notice) = (Rc::clone(&self.node), Notice::new());
        let (own, addresses) = (node.peers.identity().get().incarnation, node.config.join_addresses());
        let ask = async |address: &String| {
            let answer = node.ask(address).await.map(|(link, found)| Neighbour {
                incarnation: link.other().incarnation,
                cluster_id: link.other().cluster_id.clone(),
                numbered: link.other().node_id != BrokerId::NONE,
                first: found.first,
            });
            (address.clone(), answer)
        };
        let mut turn_by = None;
        loop {
            let answers = join_all(addresses.iter().map(ask)).await;
            node.first.set(answers.first().and_then(|(_, answer)| Some(answer.as_ref().ok()?.incarnation)));
            self.neighbours = bootstrap::count(&answers);
            // A node that has run alone, or that is given the id of its new cluster, may name only itself, and be joined later.
            let may_be_alone = self.emptied || node.config.cluster_founding_id.is_some();
            let stays_alone = may_be_alone && answers.iter().all(|(_, answer)| answer.as_ref().is_ok_and(|node| node.incarnation == own));
            match if stays_alone { Step::Found } else { bootstrap::decide(own, &answers) } {
                Step::Join(_) if !bootstrap::is_next(own, &answers) && time::now() < *turn_by.get_or_insert(time::now() + TURN_WITHIN) => {
                    clock::sleep(TICK / 2).await;
                }
                Step::Join(cluster_id) => {
                    self.file = Some(NodeFile { cluster_id, generation: 0, epoch: -1, clean: false });
                    self.introduce();
                    return Ok(());
                }
                Step::Found => {
                    tracing::info!(nodes = self.neighbours, "all nodes of --join are empty: founding a cluster");
                    let id = self.meta.as_ref().map_or(node.config.broker_id(), |meta| BrokerId::new(meta.node_id));
                    self.format(id).await?;
                    self.set_log_aside().await?;
                    self.open_log(new_member_id()?, true).await.map_err(judge_quorum)?;
                    let file = self.file.insert(NodeFile { cluster_id: String::new(), generation: 0, epoch: -1, clean: false });
                    return stored(file.write(&self.disk, &self.dir).await);
                }
                Step::Wait(why) => notice.wait(&node.lifecycle, &why).await,
                Step::GiveUp(why) => return Err(Fatal::new(why)),
            }
        }
    }
}
