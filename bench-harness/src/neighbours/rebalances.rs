//! The neighbour whose consumer groups rebalance all the time: each member of the classic protocol joins again as soon as it has its part.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::encode::Sink;
use coreline_wire::primitive::{put_array, put_bytes_len, put_string};
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{GroupId, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest};
use kafka_protocol::protocol::StrBytes;

use super::crew::{Tally, Work};
use super::site::Endpoint;
use super::stage::Stage;
use crate::admin::{Admin, check};

const GROUPS: usize = 4;
/// Of each group. The topic has at least as many partitions.
const MEMBERS: usize = 8;
/// Makes at most 50 rebalances a second in each group.
const BEAT: Duration = Duration::from_millis(20);
/// For sessions and rebalances.
const TIMEOUT_MS: i32 = 10_000;
/// Longest wait for each step of leaving.
const LEAVE_WAIT: Duration = Duration::from_secs(2);

struct Member {
    group: GroupId,
    topic: String,
    coordinator: Endpoint,
    /// Empty until the coordinator has given it one.
    id: StrBytes,
    joins: u64,
}

pub(super) fn start(stage: &mut Stage<'_>) -> io::Result<()> {
    let (topology, _) = stage.create_topic(&BTreeMap::new())?;
    for index in 0..GROUPS {
        let group = stage.site.name(&format!("group-{index}"));
        let coordinator = stage.site.expect_group(&group, &topology)?;
        for _ in 0..MEMBERS {
            let mut member = Member {
                group: GroupId(group.clone().into()),
                topic: topology.topics[0].clone(),
                coordinator: coordinator.clone(),
                id: StrBytes::default(),
                joins: 0,
            };
            stage.crew.spawn(move |tally| {
                let outcome = member.run(tally);
                // If this fails, the removal of the group reports it.
                let _ = member.leave();
                outcome
            })?;
        }
    }
    Ok(())
}

impl Member {
    fn run(&mut self, tally: &Tally) -> io::Result<()> {
        let mut admin = self.coordinator.connect(&tally.stop)?;
        while tally.next_beat(BEAT) {
            let joined = self.join(&mut admin)?;
            if !self.goes_on("JoinGroup", joined.error_code)? {
                continue;
            }
            let code = self.sync(&mut admin, &joined)?;
            // Only the leader counts, so that each generation counts once.
            if self.goes_on("SyncGroup", code)? && joined.leader == self.id {
                tally.add(Work { count: 1, bytes: 0 });
            }
        }
        Ok(())
    }

    fn join(&mut self, admin: &mut Admin) -> io::Result<JoinGroupResponse> {
        self.joins += 1;
        let mut subscription = self.topic_list();
        // New user data starts a rebalance, whichever member sends it.
        put_bytes_len(&mut subscription, size_of::<u64>(), false);
        subscription.put(&self.joins.to_be_bytes());
        let protocol = JoinGroupRequestProtocol::default().with_name("range".into()).with_metadata(subscription.into());
        let request = JoinGroupRequest::default()
            .with_group_id(self.group.clone())
            .with_session_timeout_ms(TIMEOUT_MS)
            .with_rebalance_timeout_ms(TIMEOUT_MS)
            .with_member_id(self.id.clone())
            .with_protocol_type("consumer".into())
            .with_protocols(vec![protocol]);
        let answer = admin.call(ApiKey::JoinGroup, &request)?;
        if !answer.member_id.is_empty() {
            self.id = answer.member_id.clone();
        }
        Ok(answer)
    }

    /// Returns the error code. Only the leader's `joined` lists members.
    fn sync(&self, admin: &mut Admin, joined: &JoinGroupResponse) -> io::Result<i16> {
        let assignments = joined.members.iter().zip(0..).map(|(member, partition)| {
            SyncGroupRequestAssignment::default().with_member_id(member.member_id.clone()).with_assignment(self.assignment(partition))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.group.clone())
            .with_generation_id(joined.generation_id)
            .with_member_id(self.id.clone())
            .with_assignments(assignments.collect());
        Ok(admin.call(ApiKey::SyncGroup, &request)?.error_code)
    }

    /// False if the member has to join again.
    fn goes_on(&mut self, api: &str, code: i16) -> io::Result<bool> {
        match ErrorCode::from_code(code) {
            ErrorCode::UnknownMemberId => self.id = StrBytes::default(),
            ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => {}
            // A coordinator that is still loading.
            error if error.is_retriable() => {}
            _ => return check(api, code).map(|()| true),
        }
        Ok(false)
    }

    /// On a new connection, because the old one may still wait for an answer.
    fn leave(&self) -> io::Result<()> {
        let request = LeaveGroupRequest::default().with_group_id(self.group.clone()).with_member_id(self.id.clone());
        self.coordinator.connect_within(LEAVE_WAIT)?.call(ApiKey::LeaveGroup, &request).map(drop)
    }

    /// How a subscription and an assignment of version 0 begin.
    fn topic_list(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.i16(0);
        put_array(&mut bytes, 1, false);
        put_string(&mut bytes, &self.topic, false);
        bytes
    }

    fn assignment(&self, partition: i32) -> Bytes {
        let mut bytes = self.topic_list();
        put_array(&mut bytes, 1, false);
        bytes.i32(partition);
        // No user data.
        put_bytes_len(&mut bytes, 0, false);
        bytes.into()
    }
}
