//! OAUTHBEARER with keys from a file and from an https address: starts that are refused, new keys, and tokens that end.

use coreline_testkit::{self as testkit, needs};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{CreateDelegationTokenRequest, IncrementalAlterConfigsRequest};

use super::certificates::Authority;
use super::provider::{EXPECTED, KeyServer, Signer};
use super::server;
use super::stream::eventually;
use super::talker::{Talker, shell};

const OAUTH: &[(&str, &str)] = &[("OAUTH", "SASL_PLAINTEXT")];
const ENABLED: &str = "sasl.enabled.mechanisms=OAUTHBEARER";
const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

#[test]
fn cve_2026_110985_no_start_without_keys_issuer_and_audience() {
    needs!("openssl");
    let (data, authority) = (testkit::dir(), Authority::new("ca"));
    let provider = KeyServer::start(&authority);
    let refused = |settings: &[&str], part: &str| {
        let own = [ENABLED, "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=0"];
        let (mut child, log) = testkit::spawn(&mut server::command(data.path(), OAUTH, &[&own, settings].concat()));
        assert!(!testkit::wait(&mut child, &log).success() && log.text().contains(part), "{part}:\n{}", log.text());
    };
    let (url, trust) = (format!("{URL}={}", provider.url), format!("sasl.oauthbearer.jwks.truststore.location={}", authority.truststore()));
    refused(&EXPECTED, "jwks.endpoint.url: must be set");
    refused(&[&url, EXPECTED[0]], "expected.audience: must be set");
    refused(&[&url, EXPECTED[1]], "expected.issuer: must be set");
    refused(&[&format!("{URL}=file:{}/none", data.path().display()), EXPECTED[0], EXPECTED[1]], "no such file");
    let keys = Signer::ec("one").published();
    for (status, body, part) in [
        ("200 OK", r#"{"keys":[{"kty":"oct","k":"AAAA"}]}"#, "has no key"),
        ("200 OK", "<html>", "is not JSON"),
        ("200 OK", &(" ".repeat(1 << 20) + &keys), "more than 1048576 bytes"),
        ("503 Busy", &keys, "HTTP 503"),
        (&format!("302 Found\r\nLocation: {}", provider.url), &keys, "redirect"),
    ] {
        provider.answer(status, body);
        refused(&[&url, &trust, EXPECTED[0], EXPECTED[1]], part);
    }
    provider.answer("200 OK", &keys);
    let other = Authority::new("other");
    refused(&[&url, &format!("sasl.oauthbearer.jwks.truststore.location={}", other.truststore()), EXPECTED[0], EXPECTED[1]], "certificate");
    assert_eq!(provider.requests(), 5);
}

#[test]
fn cve_2025_27817_new_keys_come_from_the_configured_address_alone_and_seldom() {
    needs!("openssl");
    let (data, authority) = (testkit::dir(), Authority::new("ca"));
    let (provider, old, new) = (KeyServer::start(&authority), Signer::rsa("old", &authority), Signer::ec("new"));
    provider.answer("200 OK", &old.published());
    let own = [
        format!("listener.name.oauth.{URL}={}", provider.url),
        format!("sasl.oauthbearer.jwks.truststore.location={}", authority.truststore()),
    ];
    let broker = server::start(data.path(), OAUTH, &[ENABLED, EXPECTED[0], EXPECTED[1], &own[0], &own[1], "authorization.mode=off"]);
    let logs_in = |signer: &Signer| Talker::to(server::address(&broker, "OAUTH")).bearer(&signer.token("alice", 600)).is_ok();
    assert!(logs_in(&old) && !logs_in(&Signer::ec("old")) && provider.requests() == 1);
    provider.answer("200 OK", &new.published());
    assert!(logs_in(&new) && !logs_in(&old) && !logs_in(&Signer::ec("third")));
    assert_eq!(provider.requests(), 2);

    for name in [URL.to_owned(), format!("listener.name.oauth.oauthbearer.{URL}"), "sasl.jaas.config".into(), "bootstrap.user.file".into()]
    {
        let setting = AlterableConfig::default().with_name(name.clone().into()).with_value(Some(provider.url.clone().into()));
        let resource = AlterConfigsResource::default().with_resource_type(4).with_resource_name("1".into()).with_configs(vec![setting]);
        let answer = Talker::to(broker.addr).call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]));
        assert_ne!(answer.responses[0].error_code, 0, "{name}");
    }
}

#[test]
fn a_session_ends_with_its_token_and_a_broken_file_leaves_the_old_keys() {
    let (home, signer) = (testkit::dir(), Signer::ec("one"));
    let file = home.path().join("keys.json");
    std::fs::write(&file, signer.published()).unwrap();
    let own = [&*format!("{URL}=file://{}", file.display()), "sasl.oauthbearer.jwks.endpoint.refresh.ms=100", "super.users=User:alice"];
    let broker = server::start(&home.path().join("d"), OAUTH, &[&[ENABLED], &EXPECTED[..], &own].concat());
    let address = server::address(&broker, "OAUTH");
    let [mut ending, mut renewed] = [(); 2].map(|()| Talker::to(address));
    // A token ends at a whole second, and must outlast a stall before the login.
    assert!([&mut renewed, &mut ending].into_iter().all(|talker| talker.bearer(&signer.token("alice", 6)).is_ok_and(|ms| ms > 0)));
    assert!(renewed.bearer(&signer.token("alice", 600)).is_ok_and(|ms| (500_000..=600_000).contains(&ms)));
    assert_eq!(Talker::to(address).bearer(&signer.token("alice", -31)), Err(58));
    let borrowed = format!("n,a=root,\u{1}auth=Bearer {}\u{1}\u{1}", signer.token("alice", 600));
    assert_eq!(Talker::to(address).begin("OAUTHBEARER", borrowed).err(), Some(58));

    std::fs::write(&file, "{").unwrap();
    broker.log.wait_for("the old ones stay").unwrap();
    let options = format!("-b SASL_PLAINTEXT://{address} -X sasl.mechanism=OAUTHBEARER -X sasl.oauthbearer.token.endpoint.url=file:token");
    let create = |user| shell(home.path(), &format!("echo {} > token; coreline topic create t {options}", signer.token(user, 600)));
    assert!(create("bob").is_err_and(|why| why.contains("AUTHORIZATION_FAILED")) && create("alice").is_ok());
    let began = std::time::Instant::now();
    while ending.is_served() {
        assert!(began.elapsed() < testkit::PATIENCE);
        std::thread::park_timeout(std::time::Duration::from_millis(100));
    }
    assert!(renewed.is_served());
    std::fs::write(&file, r#"{"keys":[]}"#).unwrap();
    broker.log.wait_for("keys changed").unwrap();
    assert_eq!(Talker::to(address).bearer(&signer.token("alice", 600)), Err(58));
    assert!(!broker.log.text().contains("eyJ"), "no token is logged");
}

#[test]
fn every_whole_answer_is_read_and_an_outage_locks_nobody_out() {
    needs!("openssl");
    let (home, authority) = (testkit::dir(), Authority::new("ca"));
    let (provider, old, new) = (KeyServer::start(&authority), Signer::ec("old"), Signer::ec("new"));
    let (url, trust) = (format!("{URL}={}", provider.url), format!("sasl.oauthbearer.jwks.truststore.location={}", authority.truststore()));
    let reauth = ["oauthbearer.connections.max.reauth.ms=70000", "plain.connections.max.reauth.ms=5"]
        .map(|key| format!("listener.name.oauth.{key}"));
    let settings = [ENABLED, EXPECTED[0], EXPECTED[1], &url, &trust, &reauth[0], &reauth[1]];
    let listener = "--listen OAUTH://127.0.0.1:0 --set listener.security.protocol.map=OAUTH:SASL_PLAINTEXT";
    let check = |more: &str| {
        shell(home.path(), &format!("coreline config --data-dir d {listener} --set {} {more}", settings.join(" --set "))).map(drop)
    };
    let (keys, ok) = (old.published(), "HTTP/1.1 200 OK\r\nConnection: keep-alive");
    for (answer, is_whole) in [
        (format!("HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n{keys}"), false),
        (format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n{keys}"), false),
        (keys.clone(), false),
        (format!("HTTP/1.0 200 OK\r\n\r\n{keys}"), true),
        (
            format!(
                "{ok}\r\nTransfer-Encoding: chunked\r\n\r\n3;x\r\n{}\r\n{:x}\r\n{}\r\n0\r\n\r\n",
                &keys[..3],
                keys.len() - 3,
                &keys[3..]
            ),
            true,
        ),
        (format!("HTTP/1.1 103 Early Hints\r\n\r\n{ok}\r\nContent-Length: {}\r\n\r\n{keys}", keys.len()), true),
    ] {
        provider.answer_with(answer.clone());
        assert_eq!(check("").is_ok(), is_whole, "{answer}: {:?}", check(""));
    }
    let start = || server::start(&home.path().join("d"), OAUTH, &settings);
    let logs_in = |broker: &testkit::Broker, signer: &Signer| {
        Talker::to(server::address(broker, "OAUTH")).bearer(&signer.token("alice", 600)).is_ok()
    };
    start().stop();
    provider.answer("200 OK", r#"{"keys":[]}"#);
    let (before, broker) = (provider.requests(), start());
    eventually("repeated reads", || provider.requests() >= before + 3);
    assert!(logs_in(&broker, &old));
    provider.answer("200 OK", &new.published());
    broker.log.wait_for("keys changed").unwrap();
    assert!(logs_in(&broker, &new) && !logs_in(&broker, &old));
    broker.stop();

    provider.answer("503 Busy", "");
    assert!(check("").is_ok() && check("--set sasl.oauthbearer.expected.issuer=other").is_err_and(|why| why.contains("HTTP 503")));
    let broker = start();
    let mut alice = Talker::to(server::address(&broker, "OAUTH"));
    assert_eq!(alice.bearer(&new.token("alice", 600)), Ok(70_000));
    let token = alice.call(3, &CreateDelegationTokenRequest::default());
    assert!((500_000..=600_000).contains(&(token.max_timestamp_ms - token.issue_timestamp_ms)), "it ends with the OAuth token");
}
