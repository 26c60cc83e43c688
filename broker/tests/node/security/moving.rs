//! A connection that moves to another shard keeps its TLS session, its user and the checks of its login.

use coreline_testkit::{connect, dir, needs, read_frame};

use super::certificates::Authority;
use super::talker::{create_users, handshake, message, shell};
use super::{server, stream};
use crate::many_shards::{MOVED, call, produce_without_pause};

#[test]
fn tls_and_a_login_move_with_requests_in_flight() {
    needs!("openssl");
    let (home, authority) = (dir(), Authority::new("ca"));
    let keystore = format!("ssl.keystore.location={}", authority.issue("server", "/CN=server").keystore);
    let settings = [&keystore, "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512", "authorization.mode=on", "super.users=User:alice"];
    let broker = server::start(&home.path().join("d"), &[("SAFE", "SASL_SSL"), ("SASL", "SASL_PLAINTEXT")], &settings);
    let address = server::address(&broker, "SAFE");
    create_users(home.path(), server::address(&broker, "SASL"), &["alice", "bob"]);
    shell(home.path(), "coreline topic create t -p 2 -F alice.properties").unwrap();
    let logins = broker.metric("coreline_logins_total");
    let mut client = stream::over(connect(address), &stream::config(&authority.truststore(), None));
    for round in 0.. {
        // From the second time on this is a re-authentication.
        assert_eq!(call(&mut client, 1, &handshake("PLAIN")).error_code, 0);
        assert_eq!(call(&mut client, 2, &message("\0alice\0alice-secret")).error_code, 0);
        if broker.metric(MOVED) > 0.0 {
            break;
        }
        assert!(round < 2, "one of the partitions is on the other shard");
        produce_without_pause(&mut client, round, 100);
    }
    assert_eq!(broker.metric("coreline_logins_total"), logins + 1.0);
    shell(home.path(), "coreline user delete alice --local d").unwrap();
    assert!(read_frame(&mut client).is_none());
    broker.log.wait_for("closed a connection").unwrap();
}
