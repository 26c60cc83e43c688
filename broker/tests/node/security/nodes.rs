//! A cluster with mutual TLS between its nodes.

use std::io::{Read, Write};
use std::path::Path;
use std::process::Command;

use coreline_dataplane::peer::{Hello, frame_head};
use coreline_testkit::waiting::uninterrupted;
use coreline_testkit::{self as testkit, Broker, connect, dir, needs, probe};
use coreline_wire::cluster::frame::PREFACE;
use coreline_wire::ids::BrokerId;

use super::certificates::Authority;
use super::server;
use super::stream::{self, coreline, eventually};

#[test]
fn nodes_copy_records_over_tls_and_let_nobody_else_in() {
    needs!("openssl");
    let (data, nodes, clients) = (dir(), Authority::new("nodes"), Authority::new("clients"));
    let ports = [(); 3].map(|()| format!("127.0.0.1:{}", probe::free_port()));
    let keystores = [1, 2, 3].map(|id| nodes.issue(&format!("node-{id}"), &format!("/CN=node-{id}")).keystore);
    let for_clients = format!("ssl.keystore.location={}", clients.issue("server", "/CN=server").keystore);
    let command = |id: usize, keystore: &str| -> Command {
        let own = [format!("cluster.ssl.keystore.location={keystore}"), format!("cluster.ssl.truststore.location={}", nodes.truststore())];
        let settings = [&own[0], &own[1], &for_clients, "tail.memory.bytes=1048576"];
        let mut command = server::command(&data.path().join(id.to_string()), &[("TLS", "SSL")], &settings);
        command.args(["--join", &ports.join(","), "--cluster-listen", &ports[id - 1], "--node-id", &id.to_string()]);
        command
    };
    for (keystore, part) in
        [(&keystores[1], "must have CN=node-1"), (&clients.issue("own", "/CN=node-1").keystore, "not from an authority")]
    {
        let (mut child, log) = testkit::spawn(&mut command(1, keystore));
        assert!(!testkit::wait(&mut child, &log).success() && log.text().contains(part), "{}", log.text());
    }
    let starting = [1, 2, 3].map(|id| command(id, &keystores[id - 1])).map(|command| std::thread::spawn(|| Broker::run(command)));
    let [first, second, third] = starting.map(|thread| thread.join().unwrap());
    let run = |broker: &Broker, line: &str| {
        coreline(data.path(), &format!("{line} -b SSL://{} -X ssl.ca.location={}", server::address(broker, "TLS"), clients.truststore()))
    };
    eventually("a topic on three nodes", || run(&first, "topic create t -p 6 -r 3 --if-not-exists").is_ok());
    // The other nodes learn of the topic, and with it of all its brokers, a moment later.
    eventually("the topic on each node", || [&second, &third].into_iter().all(|node| run(node, "topic describe t").is_ok()));
    let listed = run(&third, "cluster brokers --json").unwrap();
    assert!([&first, &second, &third].iter().all(|node| listed.contains(&server::address(node, "TLS").port().to_string())), "{listed}");
    let lines: String = (0..3000).map(|i| format!("{i:01000}\n")).collect();
    std::fs::write(data.path().join("lines"), &lines).unwrap();
    run(&second, &format!("produce t --file {}", data.path().join("lines").display())).unwrap();

    // What node 1 answers to one that says that it is node 2.
    let hello = Hello { node_id: BrokerId::new(2), ..Hello::new("a test".into(), [9; 16], 1) };
    let greeting = [&PREFACE[..], &frame_head(1, 0, &hello, 0)].concat();
    let answer = |keystore: Option<&str>| {
        let config = stream::config(&nodes.truststore(), keystore);
        let (mut stream, mut bytes) = (stream::over(connect(ports[0].parse().unwrap()), &config), [0; 500]);
        stream
            .write_all(&greeting)
            .and_then(|()| uninterrupted(|| stream.read(&mut bytes)))
            .map(|len| String::from_utf8_lossy(&bytes[..len]).into_owned())
    };
    assert!(answer(Some(&keystores[2])).unwrap().contains("says that it is node 2, but has the certificate of node 3"));
    assert!(answer(Some(&nodes.issue("tool", "/CN=tool").keystore)).unwrap().contains("is not one of a node"));
    assert!(answer(Some(&clients.issue("own", "/CN=node-2").keystore)).is_err() && answer(None).is_err());

    // A node that has missed records gets them, and the recovery tool does not take silence for the lack of a leader.
    third.stop();
    run(&first, &format!("produce t --file {}", data.path().join("lines").display())).unwrap();
    let recover = |more: &str| coreline(Path::new("/"), &format!("cluster recover --data-dir {}{more}", data.path().join("3").display()));
    assert!(recover("").is_err_and(|why| why.contains("give this node's --keystore and --truststore")));
    let stores = format!(" --keystore {} --truststore {}", keystores[2], nodes.truststore());
    eventually("a leader", || recover(&stores).is_err_and(|why| why.contains("leads the metadata quorum")));
    let third = Broker::run(command(3, &keystores[2]));
    eventually("all replicas in sync", || run(&third, "cluster health").is_ok());
    first.stop();
    let mut read: Vec<String> = run(&third, "consume t -o start -n 6000").unwrap().lines().map(str::to_owned).collect();
    read.sort();
    assert!(read.chunks(2).zip(lines.lines()).all(|(twice, line)| twice == [line, line]) && read.len() == 6000);
}
