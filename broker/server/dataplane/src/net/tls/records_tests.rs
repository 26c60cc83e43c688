//! The records against rustls's own, with every cipher, and against an end that breaks the rules.

use std::io::Write;

use bytes::BytesMut;
use rustls::{AlertDescription, ClientConnection, ContentType, Error};

use super::Session;
use super::testing::{configs, forge, host, pair, read, sent, suites, with_rustls, written};
use crate::limits::{TLS_IDLE_RECORDS_MAX, TLS_STEP_BYTES};

pub(super) fn open(session: &mut Session, bytes: &[u8]) -> Result<Vec<u8>, Error> {
    session.incoming.extend_from_slice(bytes);
    let mut data = Vec::new();
    // Some records fit behind what is there, and others do not.
    for (capacity, most) in [(20_000, 20_000), (20_000, 16_383), (4, 20_000)].into_iter().cycle().skip(bytes.len() % 3) {
        let mut out = BytesMut::with_capacity(capacity);
        out.extend_from_slice(b"old");
        let opened = session.records.open(&mut session.incoming, &mut out, most);
        let Ok(Some(apart)) = opened else {
            assert_eq!(out, &b"old"[..], "nothing but data is appended");
            opened?;
            break;
        };
        assert!(out.starts_with(b"old") && out.len() - 3 <= most && (out.len() == 3) != apart.is_empty());
        data.extend_from_slice(&out[3..]);
        data.extend_from_slice(&apart);
    }
    Ok(data)
}

pub(super) fn seal(session: &mut Session, mut data: &[u8]) -> Result<Vec<u8>, Error> {
    while !data.is_empty() {
        let (head, rest) = data.split_at(data.len() / 3);
        data = &data[session.records.seal(&[head, rest])?..];
    }
    Ok(sent(session))
}

#[test]
fn data_pass_both_ways_in_any_cut_and_through_changes_of_keys() {
    for suite in suites() {
        let (mut client, mut server) = with_rustls(suite, b"first");
        assert_eq!(open(&mut server, &written(&mut client)).unwrap(), b"first");
        for (len, cut) in [(1, 1), (16_383, 1), (16_384, 4096), (16_385, 16_406), (300_000, 7001), (5, 100)] {
            let data: Vec<u8> = (0..len).map(|i: u32| (i % 251) as u8).collect();
            client.writer().write_all(&data).unwrap();
            assert_eq!(client.refresh_traffic_keys().is_ok(), suite.tls13().is_some());
            let arrived: Vec<u8> = written(&mut client).chunks(cut).flat_map(|bytes| open(&mut server, bytes).unwrap()).collect();
            assert!(arrived == data, "{suite:?}, {len} bytes");
            assert!(read(&mut client, &seal(&mut server, &data).unwrap()).unwrap() == data, "{suite:?}, {len} bytes");
        }
        client.send_close_notify();
        assert!(open(&mut server, &written(&mut client)).unwrap().is_empty() && server.records.is_over());
        assert_eq!(read(&mut client, &seal(&mut server, b"last").unwrap()).unwrap(), b"last");
        server.records.say_goodbye();
        read(&mut client, &sent(&mut server)).unwrap();
        assert!(client.process_new_packets().unwrap().peer_has_closed() && seal(&mut server, b"more").is_err());
    }
}

#[test]
fn parts_of_any_size_arrive_in_order_and_in_few_records() {
    let data: Vec<u8> = (0..200_000u32).map(|i| (i % 251) as u8).collect();
    let cases: [(&[usize], usize); 6] = [
        (&[70, 0, 30, 1], 1),
        (&[70, 65_000, 30], 6),
        (&[4095, 1, 4096, 0], 2),
        (&[16_385, 16_385], 3),
        (&[3000; 60], 32),
        (&[131_000, 70, 70, 70], 9),
    ];
    for suite in suites() {
        let (mut client, mut server) = with_rustls(suite, b"");
        for (sizes, records) in cases {
            let mut rest = &data[..];
            let parts: Vec<&[u8]> = sizes.iter().map(|size| rest.split_off(..*size).unwrap()).collect();
            let taken = server.records.seal(&parts).unwrap();
            assert_eq!((taken, server.records.outgoing.len()), (sizes.iter().sum::<usize>().min(TLS_STEP_BYTES), records), "{sizes:?}");
            assert!(read(&mut client, &sent(&mut server)).unwrap() == data[..taken], "{suite:?}, {sizes:?}");
        }
    }
}

#[test]
fn a_worn_key_is_changed_or_ends_the_connection() {
    for suite in suites() {
        let (mut client, mut server) = with_rustls(suite, b"");
        server.records.keys.sealed_max = 3;
        let mut send = |len: usize| {
            let bytes = seal(&mut server, &vec![7; len]).unwrap();
            assert_eq!(read(&mut client, &bytes).unwrap(), vec![7; len]);
            (bytes.len(), server.records.keys.is_spent())
        };
        let (small, is_old) = (send(1).0, suite.tls13().is_none());
        assert!((0..100).all(|_| send(1) == (small, false)), "bytes wear a key, not records");
        assert_eq!(send(3 * 16_384).1, is_old);
        assert_eq!([send(1), send(1)], [(if is_old { small } else { 27 + small }, is_old), (small, is_old)], "{suite:?}");
        if is_old {
            server.records.keys.wear(4 << 30);
            assert!(seal(&mut server, b"x").is_err() && read(&mut client, &sent(&mut server)).is_ok());
            assert!(client.process_new_packets().unwrap().peer_has_closed());
        }
    }
}

#[test]
fn renegotiation_is_declined_with_its_own_warning() {
    let (mut client, mut server) = pair(suites()[5]);
    assert!(open(&mut server, &forge(&mut client, ContentType::Handshake, &[1, 0, 0, 0])).is_err());
    let mut alert = BytesMut::with_capacity(100);
    assert_eq!(client.records.keys.open(&sent(&mut server), &mut alert), Ok(ContentType::Alert));
    assert_eq!(alert[..], [1, u8::from(AlertDescription::NoRenegotiation)]);
}

#[test]
fn a_request_for_a_new_key_is_answered_once_and_may_be_spread_over_records() {
    let (mut client, mut server) = pair(suites()[0]);
    for _ in 0..2 {
        let parts = [&[24, 0][..], &[0, 1], &[1]].map(|part| forge(&mut client, ContentType::Handshake, part));
        client.records.keys.renew_ours().unwrap();
        open(&mut server, &parts.concat()).unwrap();
    }
    assert_eq!(open(&mut server, &seal(&mut client, b"in").unwrap()).unwrap(), b"in");
    let answer = seal(&mut server, b"out").unwrap();
    assert_eq!((answer.len(), open(&mut client, &answer).unwrap()), (27 + 25, b"out".to_vec()));
}

#[test]
fn a_consumer_may_ask_for_a_new_key_after_each_record_of_an_answer_but_not_for_ever() {
    let (mut client, mut server) = pair(suites()[0]);
    seal(&mut server, &vec![1; 100 * TLS_STEP_BYTES]).unwrap();
    let refused = (0..2000).position(|_| {
        let request = forge(&mut client, ContentType::Handshake, &[24, 0, 0, 1, 1]);
        client.records.keys.renew_ours().unwrap();
        open(&mut server, &request).is_err()
    });
    assert!(refused.is_some_and(|after| (800..900).contains(&after)), "{refused:?}");
}

#[test]
fn no_changed_repeated_or_missing_record_is_taken() {
    for suite in suites() {
        // Byte 1 and 2 are the version, which TLS 1.3 has to ignore.
        for at in (0..20).filter(|at| suite.tls13().is_none() || !(1..=2).contains(at)) {
            let (mut client, mut server) = pair(suite);
            let mut bytes = seal(&mut client, &[1; 20_000]).unwrap();
            bytes[at] ^= 1;
            assert!(open(&mut server, &bytes).is_err(), "{suite:?}, byte {at}");
            assert!(matches!(open(&mut client, &sent(&mut server)), Err(Error::AlertReceived(_))));
            assert!(open(&mut server, &[]).is_err() && seal(&mut server, b"x").is_err());
        }
        for second in [0, 2] {
            let (mut client, mut server) = pair(suite);
            let records = [b"a", b"b", b"c"].map(|data| seal(&mut client, data).unwrap());
            assert_eq!(open(&mut server, &records[0]).unwrap(), b"a");
            assert_eq!(open(&mut server, &records[second]), Err(Error::DecryptError));
            assert_eq!(open(&mut server, &records[1]), Err(Error::DecryptError), "the failure stays");
        }
    }
}

#[test]
fn padding_is_removed_and_a_record_without_a_type_or_a_whole_tag_is_refused() {
    let zero = ContentType::Unknown(0);
    let (mut client, mut server) = pair(suites()[0]);
    assert_eq!(open(&mut server, &forge(&mut client, zero, b"\0a\0\x17\0\0")).unwrap(), b"\0a\0");
    assert!(matches!(open(&mut server, &forge(&mut client, zero, &[0; 9])), Err(Error::PeerMisbehaved(_))));
    let (mut client, mut server) = pair(suites()[0]);
    let padded = [&b"a\x17"[..], &[0; 16_383]].concat();
    assert_eq!(open(&mut server, &forge(&mut client, zero, &padded)), Err(Error::PeerSentOversizedRecord));
    for suite in suites() {
        for cut in [1, 2, 15, 16, 17, 24] {
            let (mut client, mut server) = pair(suite);
            let mut record = forge(&mut client, ContentType::ApplicationData, b"");
            record.truncate(record.len().saturating_sub(cut).max(5));
            record[4] = record.len() as u8 - 5;
            assert_eq!(open(&mut server, &record), Err(Error::DecryptError), "{suite:?} without {cut} bytes");
        }
    }
}

#[test]
fn an_end_with_the_keys_gets_nothing_through_but_data() {
    use ContentType::{Alert, ApplicationData, ChangeCipherSpec, Handshake};
    let too_many = TLS_IDLE_RECORDS_MAX as usize + 1;
    let cases: [Vec<(ContentType, &[u8])>; 12] = [
        vec![(Handshake, &[1, 0, 0, 0])],
        vec![(Handshake, &[4, 0, 0, 0])],
        vec![(Handshake, &[])],
        vec![(Handshake, &[24, 0, 0, 1, 2])],
        vec![(Handshake, &[24, 0, 0, 1, 0, 24])],
        vec![(Handshake, &[24, 0]), (ApplicationData, b"x")],
        vec![(ChangeCipherSpec, &[1])],
        vec![(Alert, &[1])],
        vec![(Alert, &[2, 40])],
        vec![(ApplicationData, &[1; 16_385])],
        vec![(ApplicationData, &[]); too_many],
        vec![(Alert, &[1, 90]); too_many],
    ];
    for suite in suites() {
        for case in &cases {
            let (mut client, mut server) = pair(suite);
            let bytes: Vec<u8> = case.iter().flat_map(|(typ, payload)| forge(&mut client, *typ, payload)).collect();
            assert!(open(&mut server, &bytes).is_err(), "{suite:?}: {:?}", case[0].0);
        }
        let (mut client, mut server) = pair(suite);
        let goodbye = [&[1, 90], &[1, 0]].map(|alert| forge(&mut client, Alert, alert)).concat();
        assert_eq!(open(&mut server, &[goodbye, seal(&mut client, b"late").unwrap()].concat()), Ok(Vec::new()));
        assert!(server.records.is_over());
        assert_eq!(open(&mut client, &[23, 3, 3, 0xff, 0xff]), Err(Error::PeerSentOversizedRecord));
    }
}

#[test]
fn a_failed_handshake_has_its_alert_and_an_endless_one_is_refused() {
    let (config, _) = configs(suites()[0]);
    let (_, mut server) = configs(suites()[1]);
    let mut client = ClientConnection::new(config, host()).unwrap();
    server.incoming.extend(written(&mut client));
    assert!(server.process().is_err());
    assert_eq!(read(&mut client, &server.outgoing), Err(Error::AlertReceived(AlertDescription::HandshakeFailure)));

    let (_, mut server) = configs(suites()[0]);
    server.incoming = BytesMut::from(&[22, 3, 1, 0, 4, 1, 0, 0xff, 0xff][..]);
    let refused = (0..1000).position(|_| {
        server.incoming.extend([22, 3, 1, 0, 95].iter().chain(&[0; 95]));
        server.process().is_err()
    });
    assert_eq!(refused, Some(655), "after 64 KiB");
}
