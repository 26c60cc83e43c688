//! Sends Coreline's own requests for deleted topics. `coreline_wire::message::deleted_topics` says what they mean.

use coreline_wire::ApiKey;
use coreline_wire::message::deleted_topics::{KeptTopic, Request, Response};
use coreline_wire::message::import;

use super::import_api::{Body, refused};
use super::{ClientError, Cluster, To};

const KEY: i16 = ApiKey::DeletedTopics.code();

impl Cluster {
    /// Whether the cluster can keep deleted topics.
    pub fn can_undelete(&mut self) -> Result<bool, ClientError> {
        self.retry(|cluster| cluster.supports::<Body<KEY, 1>>(&To::Controller))
    }

    /// Sends a DeletedTopics request, with retries. The controller is asked, because its count of the time decides.
    pub fn deleted_topics(&mut self, request: &Request) -> Result<Vec<KeptTopic>, ClientError> {
        let body = import::encode(request);
        self.ask(&To::Controller, |_| Body::<KEY, 1>(vec![body.clone()]), |answer| answer.read::<Response>()?.map_err(refused))
    }
}
