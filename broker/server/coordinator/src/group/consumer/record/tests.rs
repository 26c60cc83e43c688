//! Tests of the records of consumer groups: bytes as Kafka 4.3 writes them, round trips, refusals.

use super::*;
use crate::group::record::RecordError;
use crate::group::roster::{Entry, TargetEpoch};
use crate::machine::LogRecord;

fn id(byte: u8) -> TopicId {
    TopicId([byte; 16])
}

fn samples() -> Vec<RosterRecord<Consumer>> {
    let member = || "m".to_owned();
    let classic = ClassicValue { session_timeout_ms: 9, protocols: vec![("range".into(), Bytes::from_static(b"xy"))] };
    let owned = OwnedPartitions::from([(id(1), BTreeMap::from([(0, 3), (1, 4)])), (id(2), BTreeMap::from([(7, 4)]))]);
    let full = MemberValue {
        instance_id: Some("i".into()),
        rack_id: Some("r".into()),
        client_id: "c".into(),
        client_host: "/h".into(),
        topics: BTreeSet::from(["a".to_owned(), "b".to_owned()]),
        regex: Some("x.*".into()),
        rebalance_timeout_ms: 5,
        assignor: Some("uniform".into()),
        classic: Some(classic),
    };
    let current = CurrentValue {
        epoch: 4,
        previous_epoch: 3,
        state: MemberState::UnrevokedPartitions,
        assigned: owned.clone(),
        revoking: OwnedPartitions::from([(id(3), BTreeMap::from([(2, 1)]))]),
    };
    let target = Target { partitions: Partitions::from([(id(1), BTreeSet::from([0, 1]))]) };
    let regex = RegexValue { topics: BTreeSet::from(["a".to_owned()]), version: 8, timestamp_ms: 9 };
    let entries = [
        Entry::Epoch(Some(EpochValue { epoch: 5, metadata_hash: -2 }.into())),
        Entry::Epoch(Some(EpochValue { epoch: 5, metadata_hash: 0 }.into())),
        Entry::Epoch(None),
        Entry::Member(member(), Some(full.into())),
        Entry::Member(member(), Some(MemberValue::default().into())),
        Entry::Member(member(), None),
        Entry::TargetEpoch(Some(TargetEpoch { epoch: 5, timestamp_ms: 77 }.into())),
        Entry::TargetEpoch(None),
        Entry::Target(member(), Some(target.into())),
        Entry::Target(member(), None),
        Entry::Current(member(), Some(current.into())),
        Entry::Current(member(), None),
        Entry::Regex("x.*".into(), Some(regex.into())),
        Entry::Regex("x.*".into(), None),
    ];
    entries.into_iter().map(|entry| RosterRecord { group: "g".into(), entry }).collect()
}

#[test]
fn every_record_comes_back_and_no_prefix_of_it_does() {
    for record in samples() {
        let record = Record::Consumer(record);
        let (key, value) = record.encode().expect("encodes");
        assert_eq!(Record::decode(&key, value.as_deref()), Ok(Some(record.clone())));
        for cut in 2..key.len() {
            assert!(Record::decode(&key[..cut], value.as_deref()).is_err(), "{record:?}: key cut at {cut}");
        }
        let value = value.unwrap_or_default();
        for cut in 0..value.len() {
            assert!(Record::decode(&key, Some(&value[..cut])).is_err(), "{record:?}: value cut at {cut}");
        }
    }
}

#[test]
fn bytes_are_those_of_kafka() {
    let bytes = |record: RosterRecord<Consumer>| {
        let (key, value) = record.encode().expect("encodes");
        (key.to_vec(), value.map(|value| value.to_vec()))
    };
    let (key, value) = bytes(samples().remove(0));
    assert_eq!(key, b"\0\x03\0\x01g");
    // Version, epoch, one tag: number 0, 8 bytes.
    assert_eq!(value.unwrap(), b"\0\0\0\0\0\x05\x01\0\x08\xff\xff\xff\xff\xff\xff\xff\xfe");
    let (key, value) = bytes(samples().remove(8));
    assert_eq!(key, b"\0\x07\0\x01g\0\x01m");
    let id = [1; 16];
    assert_eq!(value.unwrap(), [b"\0\0\x02", &id[..], b"\x03\0\0\0\0\0\0\0\x01\0\0"].concat());
    // One tag: present, session timeout, one protocol with its subscription.
    let classic = b"\x01\0\x11\x01\0\0\0\x09\x02\x06range\x03xy\0\0";
    let member = b"\0\0\x02i\x02r\x02c\x03/h\x03\x02a\x02b\x04x.*\0\0\0\x05\x08uniform";
    assert_eq!(bytes(samples().remove(3)).1.unwrap(), [&member[..], classic].concat());
    // The last topic has one partition, and one tag with its epoch.
    let revoking = [&b"\x02"[..], &[3; 16], b"\x02\0\0\0\x02\x01\0\x05\x02\0\0\0\x01\0"].concat();
    assert!(bytes(samples().remove(10)).1.unwrap().ends_with(&revoking));
    assert_eq!(bytes(samples().remove(13)), (b"\0\x10\0\x01g\0\x03x.*".to_vec(), None));
}

#[test]
fn a_newer_value_is_refused_and_a_newer_state_is_unknown() {
    let record = samples().remove(10);
    let (key, value) = record.encode().expect("encodes");
    let mut bytes = value.expect("a value").to_vec();
    // Version, epoch, previous epoch, state.
    bytes[10] = 9;
    let Ok(Some(Record::Consumer(RosterRecord { entry: Entry::Current(_, Some(current)), .. }))) = Record::decode(&key, Some(&bytes))
    else {
        panic!("does not decode")
    };
    assert_eq!(current.state, MemberState::Unknown);
    bytes[1] = 1;
    assert_eq!(Record::decode(&key, Some(&bytes)), Err(RecordError::ValueVersion(1)));
}

#[test]
fn a_count_beyond_the_bytes_takes_no_memory() {
    let key = b"\0\x07\0\x01g\0\x01m";
    assert_eq!(Record::decode(key, Some(b"\0\0\xff\xff\xff\xff\x0f")), Err(RecordError::Truncated));
    let mut value = b"\0\0\x02".to_vec();
    value.extend([1; 16]);
    value.extend(b"\xff\xff\xff\xff\x0f\0");
    assert_eq!(Record::decode(key, Some(&value)), Err(RecordError::Truncated));
}
