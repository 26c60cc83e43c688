//! Requests of the set-up about what outlives a run: topics that exist already, transactional ids and groups.

use std::io;
use std::net::SocketAddr;

use coreline_client::{address, text};
use coreline_wire::{ApiKey, ErrorCode};
use kafka_protocol::messages::{DeleteGroupsRequest, FindCoordinatorRequest, GroupId, InitProducerIdRequest, TransactionalId};

use super::{Admin, check};
use crate::client::names::resolve;

/// The kinds of key in FindCoordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

impl Admin {
    /// The partitions of each topic; `None` for one that does not exist. It creates none.
    pub(crate) fn partition_counts(&mut self, topics: &[String]) -> io::Result<Vec<Option<u32>>> {
        let answer = self.metadata(topics)?;
        let count = |name: &String| {
            let found = answer.topics.iter().find(|topic| topic.name.as_ref().is_some_and(|own| own.as_str() == name));
            let Some(topic) = found.filter(|topic| topic.error_code != ErrorCode::UnknownTopicOrPartition.code()) else { return Ok(None) };
            check(&format!("describing topic {name}"), topic.error_code)?;
            Ok(Some(topic.partitions.len() as u32).filter(|count| *count > 0))
        };
        topics.iter().map(count).collect()
    }

    /// The address of a group's coordinator.
    pub(crate) fn coordinator(&mut self, group: &str) -> io::Result<SocketAddr> {
        self.find_coordinator(GROUP, group, "finding the coordinator")
    }

    /// The address of the coordinator of a transactional id.
    pub(crate) fn transaction_coordinator(&mut self, id: &str) -> io::Result<SocketAddr> {
        self.find_coordinator(TRANSACTION, id, &format!("finding the coordinator of the transactional id {id}"))
    }

    fn find_coordinator(&mut self, kind: i8, key: &str, what: &str) -> io::Result<SocketAddr> {
        let answer = self.call(ApiKey::FindCoordinator, &FindCoordinatorRequest::default().with_key(text(key)).with_key_type(kind))?;
        check(what, answer.error_code)?;
        resolve(&address::join(&answer.host, answer.port), &self.flag)
    }

    /// Asks the coordinator for the producer id and a new epoch, which aborts an open transaction.
    pub(crate) fn init_transactions(&mut self, id: &str, timeout_ms: u32) -> io::Result<(i64, i16)> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(timeout_ms as i32);
        let answer = self.call(ApiKey::InitProducerId, &request)?;
        if ErrorCode::from_code(answer.error_code) == ErrorCode::InvalidTransactionTimeout {
            let why = format!("producers.transaction_timeout_ms ({timeout_ms}) is above the server's transaction.max.timeout.ms");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        check(&format!("starting the transactional producer {id}"), answer.error_code)?;
        Ok((*answer.producer_id, answer.producer_epoch))
    }

    /// Asks the coordinator to delete a group; a missing one is not an error.
    pub(crate) fn delete_group(&mut self, group: &str) -> io::Result<()> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group))]);
        let answer = self.call(ApiKey::DeleteGroups, &request)?;
        let mut codes = answer.results.iter().map(|result| result.error_code).filter(|code| *code != ErrorCode::GroupIdNotFound.code());
        codes.try_for_each(|code| check(&format!("deleting group {group}"), code))
    }
}
