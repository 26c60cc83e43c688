//! Probes this node's link to each other node with full-size packets, and renews the connections to a node when one of them has died.
//!
//! Heartbeats are small, and go only to the controller. They pass where records and metadata do not. `link_stats.rs` keeps the findings.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coreline_dataplane::net::hang_up;
use coreline_dataplane::peer::{Link, PeerError, Purpose};
use coreline_dataplane::runtime::{blocking, clock};
use coreline_dataplane::time;
use coreline_health::health::links::{Link as Described, Reach};
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;
use socket2::SockRef;

use super::link_stats::{Answer, LinkRecord, Outcome};
use crate::cluster::Node;
use crate::cluster::rpc::messages::{CONTROL, Call, Reply};

/// More than a jumbo frame.
pub(in crate::cluster) static PADDING: [u8; 9_216] = [0; 9_216];
/// Time between two probes of a link.
const EVERY: Duration = Duration::from_millis(500);
/// In a large cluster it is this much for each node, so that no node sends more than 20 probes a second.
const EVERY_PER_NODE: Duration = Duration::from_millis(50);
/// Time for an answer, beyond twice the time that the connection took.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// A connection that was silent for this long when a probe was lost has died with it, or is idle.
const DEAD_AFTER: Duration = Duration::from_millis(900);

/// A connection for probes.
struct ProbeConnection {
    link: Link,
    patience: Duration,
}

impl<D: Disk> Node<D> {
    /// Starts to probe the nodes that are new in the metadata.
    pub(in crate::cluster) fn probe_new_nodes(self: &Rc<Self>, own: BrokerId) {
        for id in self.image().brokers().map(|broker| broker.id).filter(|id| *id != own) {
            if !self.links.borrow().contains_key(&id) {
                self.links.borrow_mut().insert(id, LinkRecord::default());
                self.spawn(async move |node| node.probe_loop(id).await);
            }
        }
    }

    /// The links to the present runs of the other nodes.
    pub(in crate::cluster) fn described_links(&self) -> Vec<Described> {
        let image = self.image();
        self.links.borrow().iter().filter_map(|(id, record)| Some(record.describe(id.get(), image.broker(*id)?.epoch))).collect()
    }

    /// Ends when the node has left the cluster.
    async fn probe_loop(&self, id: BrokerId) {
        let mut connection = None;
        while let Some(broker) = self.image().broker(id).cloned() {
            let outcome = match (connection.take(), &broker.node) {
                (Some(open), _) => Ok(open),
                (None, Some(facts)) => self.connect_for_probes(id, &facts.address).await,
                (None, None) => Err(Reach::Unknown),
            };
            let outcome = match outcome {
                Ok(open) => {
                    let doubt = || self.links.borrow_mut().entry(id).or_default().doubt(time::now());
                    let sent_us = time::monotonic_us() as i64;
                    let hear = |shown_ms| self.clocks.borrow_mut().hear(id, shown_ms, sent_us..=time::monotonic_us() as i64);
                    let outcome = probe(&open, doubt, hear).await;
                    connection = matches!(outcome, Outcome::Answered(_)).then_some(open);
                    outcome
                }
                Err(reach) => Outcome::Failed(reach),
            };
            self.links.borrow_mut().entry(id).or_default().note(broker.epoch, outcome);
            self.clocks.borrow_mut().note_attempt(id);
            // Otherwise the next heartbeat is soon enough.
            if time::passed_ms() == 0 {
                self.review_clocks();
            }
            // A lost probe has had its pause, and the next one tells what is wrong.
            if outcome != Outcome::Lost {
                let nodes = self.links.borrow().len() as u32;
                clock::sleep(EVERY.max(EVERY_PER_NODE * nodes)).await;
            }
        }
        self.links.borrow_mut().remove(&id);
        self.clocks.borrow_mut().forget(id);
    }

    async fn connect_for_probes(&self, id: BrokerId, address: &str) -> Result<ProbeConnection, Reach> {
        let began = time::now();
        let link = self.dial(address, Purpose::Control).await.map_err(|error| match &error {
            _ if error.is_unanswered() => Reach::Mute,
            PeerError::Io(cause) if is_silence(cause) => Reach::Silent,
            _ => Reach::Refused,
        })?;
        if link.other().node_id != id {
            return Err(Reach::Refused);
        }
        let patience = ANSWERED_WITHIN + 2 * (time::now() - began);
        let peer = link.transport().socket().and_then(|socket| SockRef::from(&socket).peer_addr().ok()?.as_socket());
        let has_doubts = self.links.borrow().get(&id).is_some_and(LinkRecord::doubts_old_connections);
        // Otherwise each connection would find out alone, after seconds. The other node does the same for those that it has made.
        if let Some(peer) = peer.filter(|_| has_doubts) {
            blocking::compute_soon(move || hang_up::on_silent(peer, DEAD_AFTER)).await;
        }
        Ok(ProbeConnection { link, patience })
    }
}

fn is_silence(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable)
}

/// Calls `doubt` if half of its time passes without a sign of the other host, and `hear` with the time that the other clock shows.
async fn probe(ProbeConnection { link, patience }: &ProbeConnection, doubt: impl Fn(), hear: impl Fn(i64)) -> Outcome {
    let (sent_at, sent_ms, before) = (time::now(), time::system_ms(), link.counts().unwrap_or_default());
    let asking = async {
        link.send(CONTROL, 0, &Call::Probe, &[Bytes::from_static(&PADDING)]).await?;
        link.receive().await?.decode()
    };
    let mut asking = std::pin::pin!(asking);
    let mut reply = clock::within(*patience / 2, &mut asking).await;
    if reply.is_none() {
        if link.counts().unwrap_or_default().acknowledged == before.acknowledged {
            doubt();
        }
        reply = clock::within(*patience / 2, asking).await;
    }
    let (round_trip, after) = (time::now() - sent_at, link.counts().unwrap_or_default());
    if let Some(Ok(Reply::Probed { now_ms })) = &reply {
        hear(*now_ms);
    }
    match reply {
        Some(Ok(Reply::Probed { now_ms })) => Outcome::Answered(Answer {
            round_trip,
            clock_offset_ms: now_ms.saturating_sub(sent_ms + round_trip.as_millis() as i64 / 2),
            packets: after.packets.wrapping_sub(before.packets),
            sent_again: after.sent_again.saturating_sub(before.sent_again),
        }),
        // The next connection tells why this one has ended.
        Some(_) => Outcome::Failed(Reach::Unknown),
        None if after.acknowledged == before.acknowledged => Outcome::Lost,
        None => Outcome::Failed(Reach::Mute),
    }
}
