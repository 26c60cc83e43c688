//! Load over TLS, against a broker that accepts only the cipher that was asked for.

use std::process::Command;

use coreline_bench::client::stream::CIPHERS;
use coreline_bench::result::RunResult;
use coreline_testkit::turn;

use crate::beside;

#[test]
fn every_record_arrives_with_each_cipher_and_no_other_one_is_offered() {
    let _turn = turn::alone();
    let Some(bench) = beside::bench() else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let json = dir.path().join("result.json");
    let run = |offered: &str, accepted: &str| {
        let mut command = Command::new(bench);
        // A run is invalid without an acknowledgement in its measured phase, and one flush can take a second.
        command.args(["run", "throughput", "--duration", "3", "--warmup", "0", "--no-probe", "--quiet", "--json"]).arg(&json);
        command.args(["--target", &format!("coreline,tls={offered},ssl.cipher.suites={accepted}")]);
        // Requests that fill the socket, and the connections of idle clients and of a group.
        for key in ["warmup_max_s=0", "producers.batch_bytes=1000000", "background.connections=5", "consumers.tail.assignment=group"] {
            command.args(["--set", key]);
        }
        let out = command.output().expect("the harness runs");
        (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
    };
    for cipher in CIPHERS {
        let (code, said) = run(cipher, cipher);
        assert_eq!(code, Some(0), "{said}");
        let result: RunResult = serde_json::from_slice(&std::fs::read(&json).expect("a result")).expect("JSON");
        assert!(result.measured.counts.received > 0 && said.contains(" 0 errors") && said.contains(" 0 lost"), "{said}");
    }
    let (code, said) = run(CIPHERS[1], CIPHERS[0]);
    assert!(code == Some(3) && said.contains("TLS: received fatal alert: HandshakeFailure"), "{code:?}: {said}");
}
