//! Sets this node's time of day to the one that most clocks of the cluster show. `majority.rs` decides.

use std::mem::discriminant;
use std::rc::Rc;
use std::time::Duration;

use coreline_dataplane::runtime::clock;
use coreline_dataplane::time;
use coreline_metadata::planted::planted;
use coreline_storage::io::Disk;

use super::majority::{ClockStatus, Other};
use crate::cluster::{Node, RETRY};

/// A start waits this long for the clocks of the other nodes. It then goes on, and nothing expires until they are known.
const HEARD_WITHIN: Duration = Duration::from_secs(2);

impl<D: Disk> Node<D> {
    /// Call after the registration and before any partition opens, so that the first stamps have the right time too.
    pub(crate) async fn learn_the_time(self: &Rc<Self>) {
        self.probe_new_nodes(self.peers.identity().get().node_id);
        let hearing = async {
            while self.review_clocks() == ClockStatus::Unheard {
                clock::sleep(RETRY / 5).await;
            }
        };
        clock::within(HEARD_WITHIN, hearing).await;
    }

    /// Until this is called again, no jump of the system's clock changes the node's time.
    pub(in crate::cluster) fn review_clocks(&self) -> ClockStatus {
        let (image, own) = (self.image(), self.peers.identity().get());
        let others = image.brokers().filter(|broker| broker.id != own.node_id);
        let others = Vec::from_iter(others.map(|broker| Other { id: broker.id, is_live: !broker.fenced }));
        let voters = self.member().and_then(|member| member.quorum.settled_voters());
        let is_only_voter = voters.is_some_and(|voters| voters.into_iter().eq(own.member));
        let mut clocks = self.clocks.borrow_mut();
        clocks.read_own(time::system_origin_us());
        let standing = clocks.judge(&others, is_only_voter);
        time::follow(clocks.origins(standing).filter(|_| !planted!(OwnClockTrusted)));
        // Each new node makes the clocks unheard for a moment, which is not worth a line.
        if standing != ClockStatus::Unheard {
            log_change(self.clock_status.replace(standing), standing);
        }
        standing
    }
}

fn log_change(before: ClockStatus, now: ClockStatus) {
    match (before, now) {
        _ if discriminant(&before) == discriminant(&now) => {}
        (_, ClockStatus::Outvoted { .. }) => {
            let ahead_ms = time::system_ms() - time::now_ms();
            tracing::warn!(ahead_ms, "this host's clock disagrees with most nodes, so this node uses their time; check the time service");
        }
        (_, ClockStatus::Disputed { earliest_us, latest_us }) => {
            let apart_ms = (latest_us - earliest_us) / 1_000;
            tracing::warn!(apart_ms, "the clocks of the nodes differ and no majority agrees, so expiry is delayed; check the time service");
        }
        (ClockStatus::Outvoted { .. } | ClockStatus::Disputed { .. }, _) => tracing::info!("this node uses its host's clock again"),
        _ => {}
    }
}
