//! The fuzz targets of the record layer, with rustls as the other end and as the judge. See `net/fuzz_input.rs`.
#![allow(clippy::unwrap_used, reason = "a panic is the finding")]

use std::io::{Read, Write};

use bytes::BytesMut;
use rustls::ContentType::{Alert, ApplicationData, ChangeCipherSpec, Handshake, Unknown};
use rustls::{ClientConnection, ContentType};

use super::Session;
use super::records::{NEW_KEY, PLAIN_BYTES_MAX};
use super::testing::{forge, pair, read, sent, suites, to_rustls, with_rustls, written};
use crate::net::fuzz_input::{Input, pattern};

/// Data pass both ways in any cut and through changes of keys. Nothing passes from the first record on that the network has changed.
pub fn stream(input: &[u8]) -> usize {
    let mut input = Input(input);
    let suite = input.pick(&suites());
    let (mut client, mut server) = with_rustls(suite, b"");
    server.records.keys.sealed_max = input.pick(&[1, 3, u64::MAX]);
    let steps = input.below(24);
    for step in 0..steps {
        match input.below(3) {
            0 => assert_eq!(client.refresh_traffic_keys().is_ok(), suite.tls13().is_some()),
            1 => {
                let parts: Vec<Vec<u8>> = (0..=input.below(8)).map(|part| pattern(step + part, input.length())).collect();
                let taken = server.records.seal(&parts.iter().map(Vec::as_slice).collect::<Vec<_>>()).unwrap();
                let data = parts.concat();
                assert!(taken > 0 || data.is_empty());
                assert!(read(&mut client, &sent(&mut server)).unwrap() == data[..taken], "rustls reads other data");
            }
            _ => {
                let data = pattern(step, input.length());
                assert!(receive(&mut server, &sealed(&mut client, &data), &mut input) == data, "other data than rustls has sent");
            }
        }
    }
    assert_eq!(receive(&mut server, &sealed(&mut client, b"sound"), &mut input), b"sound");
    let data = [1, 2, 3].map(|from| pattern(from, input.length().clamp(1, PLAIN_BYTES_MAX)));
    let [first, second, third] = data.each_ref().map(|data| sealed(&mut client, data));
    let mut changed = second.clone();
    let at = input.below(second.len());
    match input.below(6) {
        0 => changed.truncate(at),
        1 => drop(changed.splice(at..at, input.bytes().iter().copied())),
        2 => changed.clone_from(&first),
        3 => changed = forge(&mut server, ApplicationData, b"its own"),
        _ => changed[at] ^= input.byte().max(1),
    }
    // With enough behind it for any length that a header can name.
    let rest = [changed, third, vec![0; 2 * PLAIN_BYTES_MAX]].concat();
    // TLS 1.3 has to ignore the version.
    if rest.starts_with(&second) || suite.tls13().is_some() && rest[0] == second[0] && rest[3..].starts_with(&second[3..]) {
        return 0;
    }
    assert!(receive(&mut server, &[first, rest].concat(), &mut input) == data[0], "a changed record was taken, or a sound one lost");
    assert!(server.records.is_over() && server.records.seal(&[b"more"]).is_err());
    assert!(receive(&mut server, &second, &mut input).is_empty(), "the failure must stay");
    1 + steps
}

/// An end that has the keys sends records of any type and content. It gets no data through that a server of rustls would not take.
pub fn forged(input: &[u8]) -> usize {
    let mut input = Input(input);
    let suite = input.pick(&suites());
    let ((mut to_ours, mut ours), (mut to_theirs, mut theirs)) = (pair(suite), to_rustls(suite));
    let (mut taken, mut allowed) = (Vec::new(), Vec::new());
    // rustls ends a connection at the fifth warning.
    let records: Vec<_> = (0..4).map(|_| any_record(&mut input)).chain([(ApplicationData, b"last".to_vec())]).collect();
    for (typ, payload) in records {
        let renews = typ == Handshake && suite.tls13().is_some() && input.below(4) != 3;
        let [for_ours, for_theirs] = [&mut to_ours, &mut to_theirs].map(|client| {
            let record = forge(client, typ, &payload);
            if renews {
                client.records.keys.renew_ours().unwrap();
            }
            record
        });
        taken.extend(receive(&mut ours, &for_ours, &mut input));
        let mut rest = &for_theirs[..];
        while !rest.is_empty() && theirs.read_tls(&mut rest).is_ok_and(|len| len > 0) && theirs.process_new_packets().is_ok() {
            // It ends with WouldBlock.
            let _ = theirs.reader().read_to_end(&mut allowed);
        }
        assert!(if ours.records.is_over() { allowed.starts_with(&taken) } else { allowed == taken }, "rustls takes other data");
    }
    usize::from(!taken.is_empty())
}

fn any_record(input: &mut Input<'_>) -> (ContentType, Vec<u8>) {
    match input.below(7) {
        0 => (ApplicationData, pattern(0, input.length().min(PLAIN_BYTES_MAX + 2048))),
        1 => (Handshake, [&NEW_KEY[..4], &[input.byte()]].concat()),
        2 => (Handshake, NEW_KEY[..input.below(5)].to_vec()),
        3 => (Handshake, NEW_KEY[input.below(5)..].to_vec()),
        4 => (Alert, vec![input.byte(), input.pick(&[90, 0, 100, 40])]),
        // In TLS 1.3 this is padding, and the last other byte is the type.
        5 => (Unknown(0), [input.bytes(), &[input.pick(&[23, 22, 21, 0])], &vec![0; input.length()]].concat()),
        _ => (input.pick(&[ApplicationData, Handshake, Alert, ChangeCipherSpec, Unknown(99)]), input.bytes().to_vec()),
    }
}

fn sealed(client: &mut ClientConnection, data: &[u8]) -> Vec<u8> {
    client.writer().write_all(data).unwrap();
    written(client)
}

/// The data up to the first error. The bytes arrive in pieces, and are read into buffers, of any size.
fn receive(session: &mut Session, mut bytes: &[u8], input: &mut Input<'_>) -> Vec<u8> {
    let mut data = Vec::new();
    while !bytes.is_empty() {
        let len = if input.0.is_empty() { bytes.len() } else { input.length().min(bytes.len()) };
        session.incoming.extend_from_slice(bytes.split_off(..len).unwrap());
        loop {
            let (mut out, most) = (BytesMut::with_capacity(input.length()), input.length());
            let Ok(Some(apart)) = session.records.open(&mut session.incoming, &mut out, most) else {
                assert!(out.is_empty(), "bytes that are no data were left in the buffer");
                break;
            };
            assert!(out.len() <= most && out.is_empty() != apart.is_empty());
            data.extend_from_slice(&out);
            data.extend_from_slice(&apart);
        }
    }
    data
}

#[cfg(test)]
mod tests {
    use crate::net::fuzz_input::seeded;

    #[test]
    fn seeded_streams_arrive_until_they_are_changed() {
        assert!(seeded(300, super::stream) > 600);
    }

    #[test]
    fn seeded_forgeries_get_no_further_than_with_rustls() {
        assert!(seeded(500, super::forged) > 50);
    }
}
