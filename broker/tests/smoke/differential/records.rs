//! Produce: records and compressed payloads that a consumer could not read, damage by damage and codec by codec, and the words of refusals.

use bytes::Bytes;
use coreline_wire::record::Attributes;
use coreline_wire::record::attributes::{Compression, TimestampType};
use coreline_wire::record::batch::{BatchHeader, HEADER_BYTES, patch_crc};
use coreline_wire::record::builder::BatchBuilder;
use coreline_wire::record::compression::compress;
use kafka_protocol::messages::ProduceResponse;

use super::produce::{batch, request};
use super::session::Session;

/// The code, the records at fault, and whether a reason is given.
fn tell(_: &Session, response: &ProduceResponse) -> String {
    let partition = &response.responses[0].partition_responses[0];
    if partition.record_errors.is_empty() {
        return partition.error_code.to_string();
    }
    let errors: Vec<_> =
        partition.record_errors.iter().map(|e| (e.batch_index, e.batch_index_error_message.as_ref().map(|_| "words"))).collect();
    format!("{} {:?} {errors:?}", partition.error_code, partition.error_message.as_ref().map(|_| "words"))
}

/// A batch that says so of this payload.
fn framed(attributes: Attributes, count: i32, payload: &[u8]) -> Bytes {
    let mut bytes = batch(1).build().unwrap()[..HEADER_BYTES].to_vec();
    bytes.extend_from_slice(payload);
    let header = BatchHeader {
        batch_length: (bytes.len() - 12) as i32,
        attributes,
        record_count: count,
        last_offset_delta: count - 1,
        ..BatchHeader::parse(&bytes).unwrap()
    };
    header.write(bytes.first_chunk_mut().unwrap());
    patch_crc(&mut bytes);
    Bytes::from(bytes)
}

fn packed(codec: Compression, records: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    compress(codec, None, records, &mut out).unwrap();
    out
}

/// All of this file.
pub fn cases(session: &mut Session) {
    session.create("records", 1, &[]);
    session.create("records-compacted", 1, &[("cleanup.policy", "compact")]);
    session.create("records-stamped", 1, &[("message.timestamp.type", "LogAppendTime")]);
    for codec in Compression::ALL {
        records(session, codec);
        marks(session, codec);
        if codec != Compression::None {
            streams(session, codec);
        }
    }
    refused_records(session);
}

fn records(session: &mut Session, codec: Compression) {
    let three = &batch(3).build().unwrap()[HEADER_BYTES..];
    let one = |fields: &[u8]| [&[2 * fields.len() as u8], fields].concat();
    // Attributes, timestamp delta, offset delta, key, value, headers.
    let cases: Vec<(&str, i32, Vec<u8>)> = vec![
        ("sound", 3, three.to_vec()),
        ("fewer than claimed", 4, three.to_vec()),
        ("more than claimed", 2, three.to_vec()),
        ("no records", 1, Vec::new()),
        ("bytes behind the records", 3, [three, b"tail"].concat()),
        ("zero behind the records", 3, [three, &[0]].concat()),
        ("header without a name", 1, one(&[0, 0, 0, 2, b'k', 2, b'v', 2, 1, 1])),
        ("header with a name below null", 1, one(&[0, 0, 0, 2, b'k', 2, b'v', 2, 3, 1])),
        ("header with a value below null", 1, one(&[0, 0, 0, 2, b'k', 2, b'v', 2, 2, b'h', 3])),
        ("header that is no text", 1, one(&[0, 0, 0, 2, b'k', 2, b'v', 2, 2, 0xff, 1])),
        ("header twice", 1, one(&[0, 0, 0, 2, b'k', 2, b'v', 4, 2, b'h', 1, 2, b'h', 1])),
        ("headers below none", 1, one(&[0, 0, 0, 2, b'k', 2, b'v', 1])),
        ("more headers than there are", 1, one(&[0, 0, 0, 2, b'k', 2, b'v', 18])),
        ("spare byte in a record", 1, one(&[0, 0, 0, 2, b'k', 2, b'v', 0, 0])),
        ("null key and value", 1, one(&[0, 0, 0, 1, 1, 0])),
        ("key below null", 1, one(&[0, 0, 0, 3, 2, b'v', 0])),
        ("value below null", 1, one(&[0, 0, 0, 2, b'k', 3, 0])),
        ("key beyond the record", 1, one(&[0, 0, 0, 100, b'k', 2, b'v', 0])),
        ("value beyond the record", 1, one(&[0, 0, 0, 2, b'k', 100, b'v', 0])),
        ("record attributes", 1, one(&[0x7f, 0, 0, 2, b'k', 2, b'v', 0])),
        ("record of length 0", 1, vec![0]),
        ("record of length -1", 1, vec![1]),
        ("record of length 3", 1, one(&[0, 0, 0])),
        ("record longer than the payload", 1, vec![100, 0, 0, 0, 2, b'k', 2, b'v', 0]),
        ("length of too many bytes", 1, [&[0xff; 6][..], &[1, 0, 0, 0, 2, b'k', 2, b'v', 0]].concat()),
        ("length with idle bytes", 1, vec![0x90, 0x80, 0, 0, 0, 0, 2, b'k', 2, b'v', 0]),
        ("offset delta 1", 1, one(&[0, 0, 2, 2, b'k', 2, b'v', 0])),
        ("offset delta -1", 1, one(&[0, 0, 1, 2, b'k', 2, b'v', 0])),
        ("offset twice", 2, one(&[0, 0, 0, 2, b'k', 2, b'v', 0]).repeat(2)),
    ];
    for (case, count, records) in cases {
        let attributes = Attributes::default().with_compression(codec);
        let request = request(session, "records", 0, Some(framed(attributes, count, &packed(codec, &records))));
        session.ask_as(&format!("{codec}: {case}"), 9, &request, tell);
    }
}

fn streams(session: &mut Session, codec: Compression) {
    let three = &batch(3).build().unwrap()[HEADER_BYTES..];
    let sound = packed(codec, three);
    let other = if codec == Compression::Zstd { Compression::Gzip } else { Compression::Zstd };
    let mut flipped = sound.clone();
    flipped[0] ^= 1;
    let cases: Vec<(&str, Vec<u8>)> = vec![
        ("not compressed at all", three.to_vec()),
        ("of another codec", packed(other, three)),
        ("compressed twice", packed(codec, &sound)),
        ("cut by 1", sound[..sound.len() - 1].to_vec()),
        ("cut by 12", sound[..sound.len() - 12].to_vec()),
        ("cut in half", sound[..sound.len() / 2].to_vec()),
        ("empty", Vec::new()),
        ("another first byte", flipped),
        ("bytes behind it", [&sound[..], b"tail"].concat()),
        ("itself behind it", [&sound[..], &sound].concat()),
        ("in two streams", [packed(codec, &three[..20]), packed(codec, &three[20..])].concat()),
    ];
    for (case, payload) in cases {
        let request = request(session, "records", 0, Some(framed(Attributes::default().with_compression(codec), 3, &payload)));
        session.ask_as(&format!("stream of {codec}: {case}"), 9, &request, tell);
    }
}

fn marks(session: &mut Session, codec: Compression) {
    let payload = packed(codec, &batch(3).build().unwrap()[HEADER_BYTES..]);
    let plain = Attributes::default().with_compression(codec);
    let cases = [
        ("append time", plain.with_timestamp_type(TimestampType::LogAppendTime)),
        ("delete horizon", plain.with_delete_horizon(true)),
        ("unknown", Attributes(plain.0 | 0x180)),
    ];
    for (case, attributes) in cases {
        for topic in ["records", "records-stamped"] {
            let request = request(session, topic, 0, Some(framed(attributes, 3, &payload)));
            session.ask_as(&format!("{codec} marked {case} to {topic}"), 9, &request, tell);
        }
    }
}

fn refused_records(session: &mut Session) {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64;
    let late = now + 36_000_000;
    let cases: [(&str, &str, &[(i64, bool)]); 5] = [
        ("one late", "records", &[(now, true), (late, true), (now, true)]),
        ("all late", "records", &[(late, true), (late, true), (late, true), (late, true)]),
        ("two without a key", "records-compacted", &[(now, true), (now, false), (now, true), (now, false)]),
        ("five without a key", "records-compacted", &[(now, false); 5]),
        ("late and without a key", "records-compacted", &[(now, false), (late, true), (late, false)]),
    ];
    for (case, topic, records) in cases {
        for codec in [Compression::None, Compression::Lz4] {
            let mut builder = BatchBuilder::new().compression(codec, None);
            for (timestamp, has_key) in records {
                builder.push(*timestamp, has_key.then_some(&b"k"[..]), Some(b"v"), &[]);
            }
            let request = request(session, topic, 0, Some(builder.build().unwrap()));
            session.ask_as(&format!("{codec}: {case}"), 9, &request, tell);
        }
    }
}
