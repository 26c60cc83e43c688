//! Replies to the calls of other nodes, and to this node's own when it leads the quorum.

use std::io;
use std::rc::Rc;

use coreline_dataplane::peer::{Hello, Link, Purpose};
use coreline_dataplane::time;
use coreline_storage::io::Disk;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::messages::{Admission, CONTROL, Call, Reply, Whereabouts};
use crate::cluster::controller::admission;
use crate::cluster::controller::sessions::Run;
use crate::cluster::{Member, Node};
use crate::controller::api::NodeRegistration;
use crate::controller::{ControllerRequest, ControllerResponse};
use crate::quorum::MetadataLog;

impl<D: Disk> Node<D> {
    /// Replies to the calls on a connection. The end of a connection that has carried heartbeats may be the end of a process.
    pub(in crate::cluster) fn accept_calls(self: &Rc<Self>, link: Link) {
        self.met(link.other());
        self.spawn(async move |node| {
            let mut beating = None;
            let _ = node.reply_on(&link, &mut beating).await;
            drop(link);
            if let Some(run) = beating {
                node.fence_if_gone(run).await;
            }
        });
    }

    async fn reply_on(&self, link: &Link, beating: &mut Option<Run>) -> io::Result<()> {
        loop {
            let frame = link.receive().await?;
            let (call, own, other) = (frame.decode::<Call>()?, self.peers.identity().get(), link.other());
            let is_ours = other.cluster_id == own.cluster_id && other.generation == own.generation;
            let claimed = match &call {
                Call::Register { registration, .. } => Some(registration.id.unwrap_or(BrokerId::NONE)),
                Call::Heartbeat { id, .. } => Some(*id),
                _ => None,
            };
            if let Some(id) = claimed.filter(|id| !link.may_be(*id)) {
                self.peers.log_refusal(&format!("{} speaks for node {id} without its certificate", other.address));
                return Ok(());
            }
            if let Call::Heartbeat { id, epoch, .. } = call {
                *beating = Some((id, epoch)).filter(|_| is_ours);
            }
            let is_long = call.has_long_reply();
            let reply =
                if is_ours || matches!(call, Call::Ask | Call::Register { .. }) { self.reply(call, other).await } else { Reply::NotLeader };
            if is_long {
                link.send_long(CONTROL, frame.request, reply).await?;
            } else {
                link.send(CONTROL, frame.request, &reply, &[]).await?;
            }
            // The load of a self-test never leaves the socket empty.
            if frame.raw.len() > crate::cluster::sick::probe::PADDING.len() {
                coreline_dataplane::runtime::task_queue::reactor_turn().await;
            }
        }
    }

    pub(in crate::cluster) async fn reply(&self, call: Call, caller: &Hello) -> Reply {
        let member = self.member();
        if let Call::Heartbeat { id, epoch, is_full, evidence } = &call {
            let (run, mut sessions) = ((*id, *epoch), self.sessions.borrow_mut());
            sessions.beat(run, *is_full, time::now());
            if caller.has_forecasts() {
                sessions.note_upgraded(run);
            }
            // A run that has been replaced must not speak for its successor.
            if self.image().broker(run.0).is_some_and(|broker| broker.epoch == run.1) {
                sessions.hear(run, evidence.clone(), time::now());
            }
        }
        match (call, member.clone().filter(|_| self.leads())) {
            (Call::Ask, leading) => {
                let leader = member.and_then(|member| self.address_of(member.quorum.leader()?.0));
                Reply::Whereabouts(Whereabouts {
                    first: self.first.get(),
                    leads: leading.is_some(),
                    asker_is_old_copy: self.is_old_copy(caller),
                    leader,
                })
            }
            (Call::Inquire(inquiry), _) => Box::pin(self.answer_inquiry(inquiry)).await.unwrap_or(Reply::NotLeader),
            (Call::Probe, _) => Reply::Probed { now_ms: time::system_ms() },
            (Call::Reserved2 | Call::Reserved5, _) | (_, None) => Reply::NotLeader,
            (Call::Register { registration, old_log }, Some(member)) => {
                let founding = "A new cluster has the features of the first node of --join: to found one with older nodes, name one first";
                let too_old =
                    || admission::is_too_old(&member.quorum.image(), caller).map(|why| Admission::Refused(format!("{why}. {founding}")));
                if let Some(refusal) = too_old() {
                    return Reply::Admission(refusal);
                }
                let (address, call) = (registration.facts.address.clone(), Rc::new(()));
                self.registrations.borrow_mut().insert(address.clone(), Rc::clone(&call));
                let admission = self.admit(&member, *registration, old_log, &call).await;
                if self.is_registering(&address, &call) {
                    self.registrations.borrow_mut().remove(&address);
                }
                // The features may have come on just before its registration.
                Reply::Admission(too_old().unwrap_or(admission))
            }
            (Call::Heartbeat { id, .. }, Some(member)) => {
                let image = member.quorum.image();
                let (epoch, index) = (image.broker(id).map(|broker| broker.epoch), image.position.index);
                if image.is_set_aside(id) { Reply::SetAside { epoch, index } } else { Reply::Heartbeat { epoch, index } }
            }
            (Call::Submit(request), _) if is_leaders_own(&request) => Reply::NotLeader,
            (Call::Submit(request), Some(member)) => {
                // The node that asks waits for its own shards.
                let answer = member.controller.decide(request).await;
                Reply::Submitted { answer, index: member.quorum.image().position.index }
            }
            (Call::DescribeQuorum, Some(member)) => Reply::Quorum(crate::cluster::status::settled_view(&member.quorum).await),
        }
    }

    fn is_registering(&self, address: &str, call: &Rc<()>) -> bool {
        self.registrations.borrow().get(address).is_some_and(|latest| Rc::ptr_eq(latest, call))
    }

    async fn admit(&self, leader: &Member<D>, mut node: NodeRegistration, old_log: Option<u64>, call: &Rc<()>) -> Admission {
        let own = self.peers.identity().get();
        let later = |why: &str| Admission::Later(why.to_owned());
        // Held until the registration is in the log.
        let mut _turn = None;
        if node.incarnation != own.incarnation {
            // This also keeps out a registration that has outlived its process.
            match self.dial(&node.facts.address, Purpose::Control).await {
                Ok(link) if link.other().incarnation == node.incarnation => {}
                outcome => {
                    let why = outcome.map_or_else(|error| error.to_string(), |_| "another node answers there".to_owned());
                    let (leader, address) = (&own.address, &node.facts.address);
                    return Admission::Later(format!("{leader} cannot reach this node at {address} ({why}): check cluster.advertise"));
                }
            }
            if !leader.quorum.is_up_to_date().await || !leader.quorum.image().is_cluster() {
                return later("the leader of the metadata quorum is starting");
            }
            match self.prepare_succession(leader, &mut node).await {
                Ok(turn) => _turn = turn,
                Err(why) => return Admission::Later(why),
            }
            // The process may have ended or asked again during these waits. This registration must not follow the later one, and end it.
            if !self.is_registering(&node.facts.address, call) {
                return later("another registration has come from this address");
            }
            let outdated = old_log.and_then(|old| admission::log_is_outdated(&leader.quorum.image(), &node, (old, own.generation)));
            if let Some(why) = outdated {
                return Admission::NewLog(why.to_owned());
            }
        }
        match leader.controller.client().submit(ControllerRequest::RegisterNode(node)).await {
            Ok(ControllerResponse::NodeRegistered(Ok((id, epoch)))) => {
                let image = leader.quorum.image();
                let (cluster_id, index) = (image.cluster_id.to_string(), image.position.index);
                Admission::Registered { id, epoch, cluster_id, generation: own.generation, index }
            }
            Ok(ControllerResponse::NodeRegistered(Err(error))) => {
                let sentence = error.message.unwrap_or_else(|| format!("{:?}", error.code));
                if error.code == ErrorCode::DuplicateBrokerRegistration { Admission::Later(sentence) } else { Admission::Refused(sentence) }
            }
            Ok(_) => later("the controller gave an answer of another kind"),
            Err(error) => later(&error.to_string()),
        }
    }
}

/// True for the requests that the leader makes after its own checks. No node forwards them.
pub(in crate::cluster) fn is_leaders_own(request: &ControllerRequest) -> bool {
    use ControllerRequest::{FenceBroker, FinishUpgrade, Maintain, OnBehalf, RegisterBroker, RegisterNode, Repair, ReportRoom};
    matches!(request, RegisterBroker(_) | RegisterNode(_) | FenceBroker { .. } | Maintain { .. } | ReportRoom { .. })
        || matches!(request, FinishUpgrade { .. } | Repair(_) | ControllerRequest::Balance(_) | ControllerRequest::ReleasePlacements(_))
        || matches!(request, ControllerRequest::Judge(_))
        || matches!(request, OnBehalf { request, .. } if is_leaders_own(request))
}
