//! The admin listener with TLS, a token and users.

use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_testkit::{connect, dir, needs};

use super::certificates::Authority;
use super::{server, stream, talker};

const TOKEN: &str = "a-token-for-this-test";

#[test]
fn metrics_need_the_token_or_a_user_and_probes_need_nothing() {
    needs!("openssl");
    let (data, authority) = (dir(), Authority::new("ca"));
    std::fs::write(authority.path("token"), format!("{TOKEN}\n")).unwrap();
    let token = format!("admin.token.file={}", authority.path("token").display());
    let with = |header: &str| format!("GET /metrics HTTP/1.1\r\nauthorization: {header}");
    let (right, wrong) = (format!("Bearer {TOKEN}"), format!("Bearer {TOKEN}x"));

    let broker = server::start(data.path(), &[], &[&token]);
    assert_eq!([&right, &wrong, ""].map(|header| broker.http(&with(header)).0), [200, 401, 401]);
    broker.stop();

    let keystore = format!("admin.ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let broker = server::start(data.path(), &[], &[&token, &keystore, "authorization.mode=on"]);
    for user in ["alice --admin", "bob"] {
        talker::shell(data.path(), &format!("echo open-sesame | coreline user create {user} --local .")).unwrap();
    }
    let https = |request: &str| {
        let (mut stream, mut text) = (stream::over(connect(broker.admin), &stream::config(&authority.truststore(), None)), String::new());
        stream.write_all(format!("{request}\r\n\r\n").as_bytes()).unwrap();
        stream.read_to_string(&mut text).unwrap();
        text.split(' ').nth(1).unwrap().parse::<u16>().unwrap()
    };
    assert_eq!([&right, &wrong, ""].map(|header| https(&with(header))), [200, 401, 401]);
    let basic = |pair: &str| https(&with(&format!("Basic {}", STANDARD.encode(pair))));
    assert_eq!(["alice:open-sesame", "bob:open-sesame", "alice:wrong", "carol:open-sesame"].map(basic), [200, 403, 401, 401]);
    assert_eq!(broker.http(&with(&right)).0, 403);
    assert_eq!([https("GET /ready HTTP/1.1"), broker.http("GET /ready HTTP/1.1").0, broker.http("GET /health HTTP/1.1").0], [200; 3]);
    broker.stop();
}
