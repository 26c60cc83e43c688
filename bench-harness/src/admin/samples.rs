//! Asks a Coreline node for its samples of latency, as `coreline cluster latency` does, and for its data directory.

use std::io;
use std::path::PathBuf;

use coreline_client::topic_name;
use coreline_health::latency::samples::{Question, TAG};
use coreline_health::latency::{NodeSamples, Scope, Window};
use coreline_wire::ApiKey;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeLogDirsRequest};

use super::{Admin, check};

/// A node's answer.
#[derive(Debug)]
pub(crate) struct Described {
    /// The ids of the cluster's brokers, also of those that are down.
    pub(crate) brokers: Vec<i32>,
    pub(crate) samples: NodeSamples,
}

#[derive(serde::Serialize)]
struct Asked<'a> {
    #[serde(flatten)]
    question: Question,
    #[serde(flatten)]
    scope: &'a Scope,
}

/// The interval that is still open.
pub(crate) const NOW: Question = Question { window: Window { last_ms: 1, until_ms: None }, with_host_check: false };

impl Admin {
    /// `None` from a server that keeps no samples: it ignores the tagged field.
    pub(crate) fn latency_samples(&mut self, question: Question, scope: &Scope) -> io::Result<Option<Described>> {
        let Some(version) = self.versions().of(ApiKey::DescribeCluster) else { return Ok(None) };
        let question = serde_json::to_vec(&Asked { question, scope })?;
        let request =
            DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2).with_unknown_tagged_field(TAG, question.into());
        let answer = self.call(ApiKey::DescribeCluster, &request)?;
        check(answer.error_message.as_deref().unwrap_or("describing the cluster"), answer.error_code)?;
        let Some(json) = answer.unknown_tagged_fields.get(&TAG) else { return Ok(None) };
        Ok(Some(Described { brokers: answer.brokers.iter().map(|it| *it.broker_id).collect(), samples: serde_json::from_slice(json)? }))
    }

    /// The node's data directories that have no replica of this topic.
    pub(crate) fn log_dirs_without(&mut self, topic: &str, partitions: u32) -> io::Result<Vec<String>> {
        let topic = DescribableLogDirTopic::default().with_topic(topic_name(topic));
        let request = DescribeLogDirsRequest::default().with_topics(Some(vec![topic.with_partitions((0..partitions as i32).collect())]));
        let dirs = self.call(ApiKey::DescribeLogDirs, &request)?.results.into_iter();
        Ok(dirs.filter(|dir| dir.topics.iter().all(|topic| topic.partitions.is_empty())).map(|dir| dir.log_dir.to_string()).collect())
    }

    /// The node's data directories, as paths on its own host.
    pub(crate) fn log_dirs(&mut self) -> io::Result<Vec<PathBuf>> {
        let answer = self.call(ApiKey::DescribeLogDirs, &DescribeLogDirsRequest::default().with_topics(Some(Vec::new())))?;
        Ok(answer.results.iter().map(|result| PathBuf::from(result.log_dir.as_str())).collect())
    }
}
