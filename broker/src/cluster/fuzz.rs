//! The fuzz targets of the calls to the controller and of the quorum's messages. See `net/fuzz_input.rs`.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use coreline_dataplane::net::fuzz_input::{Input, travels};
use coreline_dataplane::shard::transaction::relay;
use coreline_metadata::config::Config;
use coreline_metadata::record::{MetadataRecord, decode_batch, encode_batch};
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{Endpoint, MetadataDelta, MetadataImage, NodeFacts};
use coreline_wire::ids::BrokerId;

use super::rpc::messages::{Call, Reply};
use super::rpc::server::is_leaders_own;
use crate::controller::api::{NewTopic, NodeRegistration};
use crate::controller::decide::decide;
use crate::controller::decision::Env;
use crate::controller::rules::RegisteredConfigs;
use crate::controller::{ControllerLimits, ControllerRequest, ControllerResponse, Randomness};
use crate::quorum::log_content::LogContent;
use crate::quorum::network::{Answer, Message, entries_after};
use crate::quorum::snapshot::SnapshotContent;
use crate::quorum::stored::{FrameBody, StoredMembershipConfig};

/// Whatever other nodes ask of the controller, its partitions stay sound, and other nodes can read its answers, records and snapshots.
pub fn calls(bytes: &[u8]) -> usize {
    Input(bytes).count::<Call>();
    Input(bytes).count::<Reply>();
    Input(bytes).count::<relay::Call>();
    Input(bytes).count::<relay::Reply>();
    let (mut input, mut cluster) = (Input(bytes), FOUNDED.clone());
    while let Some(request) = input.message::<ControllerRequest>() {
        if is_leaders_own(&request) && !matches!(request, ControllerRequest::RegisterNode(_) | ControllerRequest::FenceBroker { .. }) {
            continue;
        }
        travels(&cluster.submit(&request));
        for (_, partition) in cluster.image.partitions() {
            let replicas: BTreeSet<_> = partition.replicas.iter().collect();
            let is_sound = replicas.len() == partition.replicas.len().max(1)
                && partition.isr.iter().all(|id| replicas.contains(id))
                && (partition.leader == BrokerId::NONE || partition.isr.contains(&partition.leader));
            assert!(is_sound, "{partition:?} after {request:?}");
        }
    }
    let sent = snapshot(&cluster.image);
    assert!(snapshot(&installed(&sent).expect("a snapshot can be read")) == sent);
    cluster.records - FOUNDED.records
}

/// Entries that a member accepts leave a log that it can open again. No records and no changed snapshot cause a panic.
pub fn quorum(bytes: &[u8]) -> usize {
    Input(bytes).count::<Result<Answer, String>>();
    let (mut input, mut appended) = (Input(bytes), 0);
    while let Some(message) = input.message() {
        if let Message::Append { vote, previous, entries, .. } = message
            && let Ok(accepted) = entries_after(previous, &entries, vote)
        {
            let mut running = LogContent { purged: previous.map(Into::into), ..LogContent::default() };
            let mut restarted = running.clone();
            appended += accepted.len();
            running.append(accepted);
            assert_eq!(restarted.take(&FrameBody::Entries { committed: None, entries }, 1), Ok(()));
            assert_eq!(running, restarted);
        }
    }
    let (mut input, mut image) = (Input(bytes), FOUNDED.image.clone());
    while let Some(record) = input.message::<MetadataRecord>() {
        replay_batch(&mut image, &mut MetadataDelta::default(), &[record]);
    }
    let (mut input, mut changed) = (Input(bytes), snapshot(&FOUNDED.image));
    for _ in 0..=input.below(4) {
        let at = input.below(changed.len());
        changed[at] = input.byte();
    }
    for image in [installed(&changed), installed(bytes)].into_iter().flatten() {
        installed(&snapshot(&image)).expect("a member can read its own snapshot of what it has installed");
    }
    appended
}

fn snapshot(image: &MetadataImage) -> Vec<u8> {
    SnapshotContent::of(image, None, None, StoredMembershipConfig { configs: Vec::new(), nodes: Vec::new() }).to_bytes().to_vec()
}

fn installed(snapshot: &[u8]) -> Result<MetadataImage, String> {
    SnapshotContent::from_bytes(snapshot)?.to_image()
}

#[derive(Clone)]
struct Cluster {
    image: MetadataImage,
    configs: RegisteredConfigs,
    ids: Ids,
    records: usize,
}

impl Cluster {
    fn submit(&mut self, request: &ControllerRequest) -> ControllerResponse {
        let limits = ControllerLimits { partitions_per_request_max: 20, partitions_max: 100, ..ControllerLimits::default() };
        let decision = decide(&self.image, request, &mut Env { limits: &limits, configs: &self.configs, random: &mut self.ids });
        let records = decode_batch(&encode_batch(&decision.records)).expect("the controller's records can be read");
        replay_batch(&mut self.image, &mut MetadataDelta::default(), &records);
        self.image.position.index += u64::from(!records.is_empty());
        self.records += records.len();
        decision.answer
    }
}

/// Ids that an input can guess: the first ones are one byte, repeated.
#[derive(Clone)]
struct Ids(u128);

impl Randomness for Ids {
    fn bytes16(&mut self) -> [u8; 16] {
        self.0 = self.0.wrapping_add(u128::from_be_bytes([1; 16]));
        self.0.to_be_bytes()
    }
}

/// Three nodes with the topics `a` and `b`.
static FOUNDED: LazyLock<Cluster> = LazyLock::new(|| {
    let configs = RegisteredConfigs(Arc::new(Config::default()));
    let mut cluster = Cluster { image: MetadataImage::empty(), configs, ids: Ids(0), records: 0 };
    for node in 1..=3u8 {
        let answer = cluster.submit(&ControllerRequest::RegisterNode(NodeRegistration {
            id: Some(BrokerId::new(node.into())),
            cluster_id: String::new(),
            incarnation: [node; 16],
            endpoints: vec![Endpoint { name: "PLAINTEXT".into(), host: format!("n{node}"), port: 9092 }],
            rack: None,
            facts: NodeFacts { member: node.into(), directory: [node; 16], boot_id: [1; 16], address: format!("n{node}:9093"), shards: 1 },
            last_epoch: -1,
            clean: true,
            damaged: Vec::new(),
        }));
        let ControllerResponse::NodeRegistered(Ok((id, epoch))) = answer else { panic!("{answer:?}") };
        cluster.submit(&ControllerRequest::UnfenceBroker { id, epoch });
    }
    cluster.submit(&ControllerRequest::CreateTopics { topics: ["a", "b"].map(NewTopic::with_defaults).into(), validate_only: false });
    assert_eq!(cluster.image.partitions().count(), 2);
    cluster
});

#[cfg(test)]
mod tests {
    use coreline_dataplane::net::fuzz_input::seeded;

    use super::*;

    #[test]
    fn seeded_calls_leave_sound_metadata() {
        assert!(seeded(300, calls) > 300);
    }

    #[test]
    fn seeded_entries_leave_a_log_that_opens() {
        assert!(seeded(500, quorum) > 5);
    }

    #[test]
    fn a_clients_request_hides_neither_another_one_nor_one_of_the_leader() {
        let fence = ControllerRequest::FenceBroker { id: BrokerId::new(1), epoch: 1 };
        let bare = postcard::to_stdvec(&fence).unwrap();
        let wrapped = ControllerRequest::OnBehalf { caller: Input(&[0; 64]).message().unwrap(), request: Box::new(fence) };
        assert!(is_leaders_own(&wrapped));
        let bytes = postcard::to_stdvec(&wrapped).unwrap();
        for depth in [1, 2, 1_000_000, 1] {
            let nested = [bytes.strip_suffix(&bare[..]).unwrap().repeat(depth), bare.clone()].concat();
            assert_eq!(postcard::from_bytes::<ControllerRequest>(&nested).is_ok(), depth == 1, "{depth}");
        }
    }
}
