//! `Member`: a member of a classic consumer group: joins, computes the assignment as leader, sends heartbeats, commits and leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coreline_wire::ErrorCode;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    GroupId, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
    join_group_request::JoinGroupRequestProtocol, sync_group_request::SyncGroupRequestAssignment,
};

use super::assign::{self, RANGE};
use super::cluster::Lane;
use super::metadata::Topics;
use super::offsets::{Committed, commit_request};
use super::{ClientError, Cluster, Partition, millis, text};

/// Identity and timeouts of a member.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The group id.
    pub group: String,
    /// The subscription.
    pub topics: Vec<String>,
    /// Group instance id of a static member (KIP-345).
    pub instance: Option<String>,
    /// The session timeout.
    pub session: Duration,
    /// How long the other members wait for this one in a rebalance.
    pub rebalance: Duration,
}

/// A member of a group.
#[derive(Debug)]
pub struct Member {
    membership: Membership,
    id: String,
    generation: i32,
    next_beat: Instant,
}

/// The result of a heartbeat or a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Still a member.
    Stable,
    /// The group rebalances: join again.
    Rebalancing,
    /// The member was removed: join again; its partitions may belong to others.
    Lost,
}

impl Member {
    /// A member that has not joined yet.
    pub fn new(membership: Membership) -> Member {
        Member { membership, id: String::new(), generation: -1, next_beat: Instant::now() }
    }

    /// Joins or rejoins, and returns the assigned partitions.
    pub fn join(&mut self, cluster: &mut Cluster) -> Result<Vec<Partition>, ClientError> {
        loop {
            if let Some(partitions) = cluster.retry(|cluster| self.join_once(cluster))? {
                self.next_beat = Instant::now() + self.beat_interval();
                return Ok(partitions);
            }
        }
    }

    fn beat_interval(&self) -> Duration {
        (self.membership.session / 3).min(Duration::from_secs(3))
    }

    fn what(&self) -> String {
        format!("group '{}'", self.membership.group)
    }

    /// One attempt; `None` if another is needed immediately.
    fn join_once(&mut self, cluster: &mut Cluster) -> Result<Option<Vec<Partition>>, ClientError> {
        let node = cluster.coordinator(&self.membership.group)?;
        let wait = self.membership.rebalance + cluster.timeout();
        let answer = cluster.call_node(node, Lane::Group, wait, |version| self.join_request(version))?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            ErrorCode::MemberIdRequired => {
                self.id = answer.member_id.to_string();
                return Ok(None);
            }
            ErrorCode::UnknownMemberId => {
                self.id.clear();
                return Ok(None);
            }
            ErrorCode::RebalanceInProgress => return Ok(None),
            code => return Err(ClientError::kafka(code.code(), None, self.what())),
        }
        self.id = answer.member_id.to_string();
        self.generation = answer.generation_id;
        let assignments = if *answer.leader == *answer.member_id { self.lead(cluster, &answer)? } else { Vec::new() };
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(self.generation)
            .with_member_id(text(&self.id))
            .with_protocol_type(answer.protocol_type.or_else(|| Some(text("consumer"))))
            .with_protocol_name(answer.protocol_name)
            .with_assignments(assignments);
        let answer = cluster.call_node(node, Lane::Group, wait, |version| request.with_group_instance_id(self.instance(version >= 3)))?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => assign::read_assignment(&answer.assignment)
                .map(Some)
                .ok_or_else(|| ClientError::Protocol { at: self.what(), why: "the assignment is invalid".into() }),
            ErrorCode::RebalanceInProgress => Ok(None),
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => {
                self.id.clear();
                Ok(None)
            }
            code => Err(ClientError::kafka(code.code(), None, self.what())),
        }
    }

    fn group_id(&self) -> GroupId {
        GroupId(text(&self.membership.group))
    }

    /// The instance id for a request whose version has that field.
    fn instance(&self, has_field: bool) -> Option<kafka_protocol::protocol::StrBytes> {
        self.membership.instance.as_deref().filter(|_| has_field).map(text)
    }

    fn join_request(&self, version: i16) -> JoinGroupRequest {
        let subscription = assign::subscription(&self.membership.topics);
        JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_session_timeout_ms(millis(self.membership.session))
            .with_rebalance_timeout_ms(millis(self.membership.rebalance))
            .with_member_id(text(&self.id))
            .with_group_instance_id(self.instance(version >= 5))
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text(RANGE)).with_metadata(subscription)])
    }

    /// Computes the assignment of all members.
    fn lead(&self, cluster: &mut Cluster, answer: &JoinGroupResponse) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let mut members: Vec<(String, String, Vec<String>)> = Vec::new();
        for member in &answer.members {
            let topics = assign::read_subscription(&member.metadata).ok_or_else(|| ClientError::Protocol {
                at: self.what(),
                why: format!("the subscription of member '{}' is invalid", member.member_id.as_str()),
            })?;
            // Sorting by instance id lets static members keep their partitions.
            let order = member.group_instance_id.as_ref().unwrap_or(&member.member_id).to_string();
            members.push((order, member.member_id.to_string(), topics));
        }
        members.sort();
        let names: BTreeSet<String> = members.iter().flat_map(|(_, _, topics)| topics.clone()).collect();
        let metadata = cluster.metadata(Topics::Named(&Vec::from_iter(names)))?;
        let counts: BTreeMap<String, i32> = metadata.topics.iter().map(|t| (t.name.clone(), t.partitions.len() as i32)).collect();
        let members: Vec<(String, Vec<String>)> = members.into_iter().map(|(_, id, topics)| (id, topics)).collect();
        let assignment = |(id, partitions): (String, Vec<Partition>)| {
            SyncGroupRequestAssignment::default().with_member_id(text(&id)).with_assignment(assign::assignment(&partitions))
        };
        Ok(assign::range(&members, &counts).into_iter().map(assignment).collect())
    }

    /// Sends a heartbeat if one is due.
    pub fn beat(&mut self, cluster: &mut Cluster) -> Result<Standing, ClientError> {
        if Instant::now() < self.next_beat {
            return Ok(Standing::Stable);
        }
        self.next_beat = Instant::now() + self.beat_interval();
        let code = cluster.retry(|cluster| {
            let node = cluster.coordinator(&self.membership.group)?;
            let answer = cluster.call_node(node, Lane::Group, self.membership.session, |version| {
                let request = HeartbeatRequest::default().with_group_id(self.group_id()).with_generation_id(self.generation);
                request.with_member_id(text(&self.id)).with_group_instance_id(self.instance(version >= 3))
            })?;
            let code = ErrorCode::from_code(answer.error_code);
            if code.is_retriable() { Err(ClientError::kafka(answer.error_code, None, self.what())) } else { Ok(code) }
        })?;
        self.standing(code)
    }

    /// Commits offsets; after [`Standing::Lost`], nothing was committed.
    pub fn commit(&mut self, cluster: &mut Cluster, offsets: &BTreeMap<Partition, Committed>) -> Result<Standing, ClientError> {
        if offsets.is_empty() {
            return Ok(Standing::Stable);
        }
        let group = &self.membership.group;
        let request = commit_request(group, offsets).with_generation_id_or_member_epoch(self.generation).with_member_id(text(&self.id));
        let code = cluster.retry(|cluster| {
            let node = cluster.coordinator(group)?;
            let make = |version| request.clone().with_group_instance_id(self.instance(version >= 7));
            let answer = cluster.call_node(node, Lane::Group, cluster.timeout(), make)?;
            match answer.topics.iter().flat_map(|t| &t.partitions).map(|p| p.error_code).find(|code| *code != 0) {
                Some(code) if ErrorCode::from_code(code).is_retriable() => {
                    Err(ClientError::kafka(code, None, format!("cannot commit offsets of group '{group}'")))
                }
                code => Ok(ErrorCode::from_code(code.unwrap_or(0))),
            }
        })?;
        self.standing(code)
    }

    fn standing(&mut self, code: ErrorCode) -> Result<Standing, ClientError> {
        match code {
            ErrorCode::None => Ok(Standing::Stable),
            ErrorCode::RebalanceInProgress => Ok(Standing::Rebalancing),
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration => {
                if code == ErrorCode::UnknownMemberId {
                    self.id.clear();
                }
                Ok(Standing::Lost)
            }
            code => Err(ClientError::kafka(code.code(), None, self.what())),
        }
    }

    /// Leaves the group, so that the others need not wait for the session timeout. A static member stays, since it is expected back.
    pub fn leave(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.id.is_empty() || self.membership.instance.is_some() {
            return Ok(());
        }
        let node = cluster.coordinator(&self.membership.group)?;
        let answer = cluster.call_node(node, Lane::Group, cluster.timeout(), |version| {
            let request = LeaveGroupRequest::default().with_group_id(self.group_id());
            if version >= 3 {
                request.with_members(vec![MemberIdentity::default().with_member_id(text(&self.id))])
            } else {
                request.with_member_id(text(&self.id))
            }
        })?;
        self.id.clear();
        ClientError::check(answer.error_code, None, || self.what())
    }
}
