//! Kafka's clients over TLS and mutual TLS, while the broker's certificate is exchanged again and again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coreline_testkit::{dir, needs};
use nix::sys::signal::Signal;

use super::certificates::{Authority, Issued};
use super::clients::{self, Case};
use super::server;

#[test]
fn five_clients_work_over_tls_and_are_refused_with_an_expired_certificate() {
    needs!("openssl", "setsid");
    let (data, authority) = (dir(), Authority::new("ca"));
    let [own, spare, alice] = ["server", "spare", "alice"].map(|name| authority.issue(name, &format!("/CN={name}")));
    let expired = authority.issue_for("old", "/CN=old", -1);
    let settings = [
        &format!("ssl.keystore.location={}", own.keystore),
        &format!("ssl.truststore.location={}", authority.truststore()),
        &format!("listener.name.expired.ssl.keystore.location={}", expired.keystore),
        "listener.name.mutual.ssl.client.auth=required",
        "listener.name.older.ssl.client.auth=required",
        "listener.name.older.ssl.enabled.protocols=TLSv1.2",
        "authorization.mode=off",
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=1",
    ];
    let broker = server::start_service(data.path(), &["TLS", "MUTUAL", "OLDER", "EXPIRED"].map(|name| (name, "SSL")), &settings);
    let case = |listener: &str, shown: Option<&Issued>| Case {
        brokers: server::address(&broker, listener).to_string(),
        protocol: "SSL",
        ca: authority.truststore(),
        certificate: shown.map_or(String::new(), |shown| shown.certificate.clone()),
        key: shown.map_or(String::new(), |shown| shown.key.clone()),
        ..Case::default()
    };
    let served = [Case { seconds: 2, ..case("TLS", None) }, case("MUTUAL", Some(&alice)), case("OLDER", Some(&alice))];
    let refused = [case("EXPIRED", None), case("MUTUAL", Some(&expired)), case("MUTUAL", None)].map(|case| Case { patience: 4, ..case });
    let cases = [served.clone(), refused].concat();
    let done = AtomicBool::new(false);
    let tried = std::thread::scope(|scope| {
        scope.spawn(|| {
            let both = [&spare, &own].map(|issued| std::fs::read(&issued.keystore).unwrap());
            for keystore in both.iter().cycle().take_while(|_| !done.load(Ordering::Relaxed)) {
                std::fs::write(authority.path("next"), keystore).unwrap();
                std::fs::rename(authority.path("next"), &own.keystore).unwrap();
                broker.signal(Signal::SIGHUP);
                std::thread::sleep(Duration::from_millis(300));
            }
        });
        let trial = scope.spawn(|| {
            clients::each(|client| {
                for (i, result) in client.run(&cases).into_iter().enumerate() {
                    println!("{} {i}: {result:?}", client.name);
                    assert_eq!(result.is_ok(), i < served.len(), "{}: {:?}: {result:?}", client.name, cases[i]);
                }
            });
        });
        let tried = trial.join();
        done.store(true, Ordering::Relaxed);
        tried
    });
    assert!(tried.is_ok());
    broker.log.wait_for("listener TLS now uses the certificate of CN=spare").unwrap();
    assert_eq!(broker.metric("coreline_connections_closed_by_broker_total"), 0.0, "{}", broker.log.text());
    broker.stop();
}
