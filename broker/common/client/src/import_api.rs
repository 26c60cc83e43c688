//! Sends Coreline's own requests for closed topics. `coreline_wire::message::import` says what they mean.

use bytes::Bytes;
use coreline_wire::message::import::{self, Append, AppendResponse, Control, ControlResponse, Imports, LogState, Part, Refusal, Run};
use coreline_wire::message::site::{FEATURE, Look, Watch};
use coreline_wire::message::standby::{CredentialsResponse, Fork, ForkResponse, Keys, Login, Request as Standby, Room, TailKind};
use coreline_wire::{ApiKey, TopicId, TopicPartition};
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use serde::de::DeserializeOwned;

use super::cluster::Lane;
use super::connection::Sent;
use super::{ClientError, Cluster, To};

const CONTROL: i16 = ApiKey::ImportControl.code();
const APPEND: i16 = ApiKey::ImportAppend.code();

impl Cluster {
    /// Whether the cluster has the APIs for imports.
    pub fn can_import(&mut self) -> Result<bool, ClientError> {
        self.retry(|cluster| cluster.supports::<Body<CONTROL, 1>>(&To::Any))
    }

    /// Sends an ImportControl request to one broker, without retries.
    pub fn import_control_at(&mut self, node: i32, control: &Control) -> Result<Imports, ClientError> {
        self.call(&To::Node(node), |_| Body::<CONTROL, 1>(vec![import::encode(control)]))?.read::<ControlResponse>()?.map_err(refused)
    }

    /// The same to several brokers at once.
    pub fn import_control_each(&mut self, nodes: &[i32], control: impl Fn(i32) -> Control) -> Vec<Result<Imports, ClientError>> {
        let answers = self.call_each(nodes, |node, _| Body::<CONTROL, 1>(vec![import::encode(&control(node))]));
        answers.into_iter().map(|answer| answer?.read::<ControlResponse>()?.map_err(refused)).collect()
    }

    /// The credentials of all users, unless their list has this checksum.
    pub fn credentials(&mut self, known: Option<u32>) -> Result<Option<Vec<(Login, Keys)>>, ClientError> {
        let body = import::encode(&Control::Standby(Standby::Credentials { known }));
        self.ask(&To::Any, |_| Body::<CONTROL, 1>(vec![body.clone()]), |answer| answer.read::<CredentialsResponse>()?.map_err(refused))
    }

    /// What a site is, and digests of what it has. `None` unless it is a Coreline with the feature for that.
    pub fn look(&mut self) -> Result<Option<Look>, ClientError> {
        self.ask_site(Standby::Look)
    }

    /// Those of these topics that the site is known to have deleted. `None` as above.
    pub fn removed(&mut self, topics: Vec<TopicId>) -> Result<Option<Vec<TopicId>>, ClientError> {
        self.ask_site(Standby::Removed(topics))
    }

    /// Tells a live site about its standby, without retries. A site that cannot remember that is not told.
    pub fn report_standby(&mut self, site: Option<i64>, watch: Watch) -> Result<(), ClientError> {
        if !self.has_feature(FEATURE)? {
            return Ok(());
        }
        let body = import::encode(&Control::Standby(Standby::Report { site, watch }));
        self.call(&To::Any, |_| Body::<CONTROL, 1>(vec![body]))?.read::<ControlResponse>()?.map(drop).map_err(refused)
    }

    fn ask_site<T: DeserializeOwned>(&mut self, request: Standby) -> Result<Option<T>, ClientError> {
        let body = import::encode(&Control::Standby(request));
        self.retry(|cluster| match cluster.has_feature(FEATURE)? {
            true => {
                cluster.call(&To::Any, |_| Body::<CONTROL, 1>(vec![body.clone()]))?.read::<Result<T, Refusal>>()?.map(Some).map_err(refused)
            }
            false => Ok(None),
        })
    }

    /// Where the copy of a partition ended when this cluster was promoted.
    pub fn fork_of(&mut self, partition: TopicPartition) -> Result<Option<Fork>, ClientError> {
        let body = import::encode(&Control::Standby(Standby::ForkOf(partition)));
        self.ask(&To::Any, |_| Body::<CONTROL, 1>(vec![body.clone()]), |answer| answer.read::<ForkResponse>()?.map_err(refused))
    }

    /// What a broker can add to its `lost/tails/`. `None` unless the cluster has the feature for that.
    pub fn room_to_keep(&mut self, node: i32) -> Result<Option<Room>, ClientError> {
        if !self.has_feature(FEATURE)? {
            return Ok(None);
        }
        let body = import::encode(&Control::Standby(Standby::Room));
        let read = |answer: Body<CONTROL, 0>| answer.read::<Result<Room, Refusal>>()?.map(Some).map_err(refused);
        self.ask(&To::Node(node), |_| Body::<CONTROL, 1>(vec![body.clone()]), read)
    }

    /// Has a broker of a standby write these batches to its `lost/tails/`.
    pub fn keep_batches(&mut self, node: i32, partition: TopicPartition, kind: TailKind, batches: Bytes) -> Result<(), ClientError> {
        let body = vec![import::encode(&Control::Standby(Standby::Keep { partition, kind })), batches];
        self.ask(
            &To::Node(node),
            |_| Body::<CONTROL, 1>(body.clone()),
            |answer| answer.read::<ControlResponse>()?.map(drop).map_err(refused),
        )
    }

    /// Sends an ImportControl request, with retries.
    pub fn import_control(&mut self, control: &Control) -> Result<Imports, ClientError> {
        let body = import::encode(control);
        self.ask(&To::Any, |_| Body::<CONTROL, 1>(vec![body.clone()]), |answer| answer.read::<ControlResponse>()?.map_err(refused))
    }

    /// Sends an ImportAppend request to the leader of its partitions, without retries.
    pub fn import_send(&mut self, node: i32, run: Run, mut parts: Vec<Part>) -> Result<Appending, ClientError> {
        if parts.iter().any(|part| part.arrival != import::Arrival::Now) && !self.has_feature(FEATURE)? {
            parts.iter_mut().for_each(|part| part.arrival = import::Arrival::Now);
        }
        let timeout_ms = i32::try_from(self.settings.answer.as_millis() / 2).unwrap_or(i32::MAX);
        let (node, append) = (self.route(&To::Node(node))?, Append { run, timeout_ms, parts });
        Ok(Appending { node, sent: self.send(node, Lane::Short, |_| Body::<APPEND, 1>(append.encode()))?, parts: append.parts.len() })
    }

    /// Waits for its response.
    pub fn import_receive(&mut self, appending: Appending) -> Result<Vec<Result<LogState, Refusal>>, ClientError> {
        let Appending { node, sent, parts } = appending;
        let body = self.receive::<Body<APPEND, 1>>(node, Lane::Short, sent, self.settings.answer)?;
        let states = body.read::<AppendResponse>()?.map_err(refused)?;
        if states.len() != parts {
            let why = format!("{} answers to an import into {parts} partitions", states.len());
            return Err(ClientError::Protocol { at: format!("broker {node}"), why });
        }
        Ok(states)
    }
}

/// An ImportAppend request in flight.
pub struct Appending {
    node: i32,
    sent: Sent,
    parts: usize,
}

pub(super) fn refused(refusal: Refusal) -> ClientError {
    ClientError::kafka(refusal.code.code(), Some(&refusal.message), "the cluster refuses".into())
}

/// The encoded body of a request or response, with the version of its header.
pub(super) struct Body<const KEY: i16, const HEADER: i16>(pub(super) Vec<Bytes>);

impl<const KEY: i16> Body<KEY, 0> {
    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        import::decode(&self.0.concat()).map_err(|error| ClientError::Protocol { at: super::api_name(KEY), why: error.to_string() })
    }
}

impl<const KEY: i16> Request for Body<KEY, 1> {
    const KEY: i16 = KEY;
    type Response = Body<KEY, 0>;
}

impl<const KEY: i16, const HEADER: i16> Message for Body<KEY, HEADER> {
    const VERSIONS: VersionRange = VersionRange { min: 0, max: 0 };
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl<const KEY: i16, const HEADER: i16> HeaderVersion for Body<KEY, HEADER> {
    fn header_version(_: i16) -> i16 {
        HEADER
    }
}

impl<const KEY: i16, const HEADER: i16> Encodable for Body<KEY, HEADER> {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> anyhow::Result<()> {
        self.0.iter().for_each(|piece| buf.put_slice(piece));
        Ok(())
    }

    fn compute_size(&self, _: i16) -> anyhow::Result<usize> {
        Ok(self.0.iter().map(Bytes::len).sum())
    }
}

impl<const KEY: i16, const HEADER: i16> Decodable for Body<KEY, HEADER> {
    fn decode<B: ByteBuf>(buf: &mut B, _: i16) -> anyhow::Result<Self> {
        Ok(Body(vec![buf.copy_to_bytes(buf.remaining())]))
    }
}
