//! Listeners that other hosts can reach: what starts, what it says, and which address clients are told.

use coreline_testkit::{self as testkit, Broker, dir, needs};

use super::certificates::Authority;
use super::server;
use super::stream::coreline;
use crate::CORELINE;

#[test]
fn an_open_listener_starts_and_is_named_until_it_is_meant_to_be_open() {
    let data = dir();
    for (named, open) in [("", 1.0), ("PLAINTEXT", 0.0)] {
        let mut command = testkit::command(CORELINE);
        command.args(["serve", "--listen", "0.0.0.0:0", "--admin-listen", "127.0.0.1:0", "--shards", "1", "--data-dir"]).arg(data.path());
        command.args(["--advertise", "127.0.0.1:0", "--set", &format!("insecure.listeners={named}")]);
        let broker = Broker::run(command);
        let health = coreline(data.path(), &format!("cluster health -b 127.0.0.1:{}", broker.addr.port())).unwrap();
        assert_eq!(broker.metric("coreline_open_listeners"), open);
        assert_eq!(health.contains("note: other hosts can use these listeners without authentication: PLAINTEXT of node 1"), open > 0.0);
        assert_eq!(broker.log.text().contains("listener PLAINTEXT (0.0.0.0:0) has no authentication"), open > 0.0);
        broker.stop();
    }
}

#[test]
fn a_listener_on_all_addresses_tells_a_name_that_its_certificate_has() {
    needs!("openssl");
    let (data, authority) = (dir(), Authority::new("ca"));
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let settings = ["listeners=PLAINTEXT://127.0.0.1:0,SSL://0.0.0.0:0", "ssl.keystore.type=PEM", &keystore];
    let broker = server::start(data.path(), &[], &settings);
    let (port, ca) = (server::address(&broker, "SSL").port(), authority.truststore());
    let brokers = coreline(data.path(), &format!("cluster brokers -b SSL://127.0.0.1:{port} -X ssl.ca.location={ca} --json")).unwrap();
    assert!(brokers.contains("localhost") && brokers.contains(&port.to_string()), "{brokers}");
    broker.stop();
}
