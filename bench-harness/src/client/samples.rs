//! Asks a Coreline node for its samples of latency, as `coreline cluster latency` does, and for its data directory.

use std::io;
use std::path::PathBuf;

use coreline_status::latency::NodeSamples;
use coreline_status::latency::samples::{Question, TAG};
use coreline_wire::ApiKey;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeLogDirsRequest};

use super::admin::{Admin, check};

/// A broker as its cluster advertises it.
#[derive(Clone, Debug)]
pub(crate) struct Advertised {
    pub(crate) id: i32,
    pub(crate) host: String,
    pub(crate) port: i32,
}

/// A node's answer.
#[derive(Debug)]
pub(crate) struct Described {
    pub(crate) brokers: Vec<Advertised>,
    pub(crate) samples: NodeSamples,
}

impl Admin {
    /// `None` from a server that keeps no samples: it ignores the tagged field.
    pub(crate) fn latency_samples(&mut self, question: Question) -> io::Result<Option<Described>> {
        let Some(version) = self.versions().of(ApiKey::DescribeCluster) else { return Ok(None) };
        let question = serde_json::to_vec(&question)?;
        let request =
            DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2).with_unknown_tagged_field(TAG, question.into());
        let answer = self.call(ApiKey::DescribeCluster, &request)?;
        check(answer.error_message.as_deref().unwrap_or("describing the cluster"), answer.error_code)?;
        let Some(json) = answer.unknown_tagged_fields.get(&TAG) else { return Ok(None) };
        let brokers = answer.brokers.iter().map(|it| Advertised { id: *it.broker_id, host: it.host.to_string(), port: it.port });
        Ok(Some(Described { brokers: brokers.collect(), samples: serde_json::from_slice(json)? }))
    }

    /// The node's data directories, as paths on its own host.
    pub(crate) fn log_dirs(&mut self) -> io::Result<Vec<PathBuf>> {
        let answer = self.call(ApiKey::DescribeLogDirs, &DescribeLogDirsRequest::default().with_topics(Some(Vec::new())))?;
        Ok(answer.results.iter().map(|result| PathBuf::from(result.log_dir.as_str())).collect())
    }
}
