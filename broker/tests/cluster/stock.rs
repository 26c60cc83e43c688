//! A trial with a stock client: kcat (librdkafka) produces with several requests in flight and reads as a group while nodes come and go.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use coreline_testkit::client::Network;
use coreline_testkit::history::value;
use coreline_testkit::load::Load;
use coreline_testkit::needs;
use coreline_testkit::nodes::{Cluster, report};
use coreline_testkit::sockets::sleep;
use futures_lite::future::block_on;

use crate::CORELINE;
use crate::catch_up::catch_up;

const TOPIC: &str = "stock";

/// A process that is killed when the trial ends.
struct Kcat(Child);

impl Drop for Kcat {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "long: a further client in a rolling restart"]
fn kcat_loses_and_repeats_nothing_in_restarts_and_kills() {
    needs!("kcat");
    let mut cluster = Cluster::start(CORELINE, 3);
    cluster.coreline(&["topic", "create", TOPIC]);
    catch_up(&cluster);
    let errors = tempfile::NamedTempFile::new().unwrap();
    let brokers = cluster.sockets.addresses().join(",");
    let kcat = |arguments: &str| {
        let mut command = Command::new("kcat");
        // Without -E, kcat ends when its only open connection does.
        command.args(["-b", &brokers, "-E", "-X", "reconnect.backoff.max.ms=500"]).args(arguments.split(' '));
        let errors = File::options().append(true).open(errors.path()).unwrap();
        Kcat(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors).spawn().unwrap())
    };
    let said = || std::fs::read_to_string(errors.path()).unwrap();
    let mut producer = kcat(&format!("-P -t {TOPIC} -X enable.idempotence=true -X linger.ms=1"));
    let mut consumer = kcat(&format!("-G readers -u -X auto.offset.reset=earliest -X auto.commit.interval.ms=100 {TOPIC}"));

    let (is_written, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let (mut input, ends, count) = (producer.0.stdin.take().unwrap(), Arc::clone(&is_written), Arc::clone(&written));
    std::thread::spawn(move || {
        let line = |number| [value((0, number), 200), vec![b'\n']].concat();
        while !ends.load(Ordering::Relaxed) && input.write_all(&line(count.fetch_add(1, Ordering::Relaxed))).is_ok() {
            sleep(Duration::from_millis(1));
        }
    });
    let read: Arc<Mutex<Vec<(i64, Bytes)>>> = Arc::default();
    let (output, lines) = (BufReader::new(consumer.0.stdout.take().unwrap()), Arc::clone(&read));
    std::thread::spawn(move || {
        (0..).zip(output.lines().map_while(Result::ok)).for_each(|(i, line)| lines.lock().unwrap().push((i, line.into())))
    });
    let wait_for_reads = |cluster: &mut Cluster| {
        let wanted = written.load(Ordering::Relaxed).max(1) as usize;
        cluster.wait_for("kcat to read what it has written", |_| if read.lock().unwrap().len() >= wanted { Ok(()) } else { Err(said()) });
    };

    wait_for_reads(&mut cluster);
    for node in 0..3 {
        cluster.stop(node);
        cluster.spawn(node);
        cluster.wait_until_whole();
        wait_for_reads(&mut cluster);
    }
    for _ in 0..crate::times::rounds(2) {
        let leader = cluster.leader(TOPIC, 0);
        cluster.kill(&[leader]);
        wait_for_reads(&mut cluster);
        cluster.spawn(leader);
        cluster.wait_until_whole();
    }
    is_written.store(true, Ordering::Relaxed);
    let status = cluster.wait_for("the end of kcat's producer", |_| producer.0.try_wait().unwrap().ok_or_else(said));
    assert!(status.success() && !said().contains("Delivery failed"), "{status}: {}", said());
    wait_for_reads(&mut cluster);
    assert_eq!(said().matches("assigned:").count(), 1, "the group has rebalanced: {}", said());

    let (load, written) = (Load::new(TOPIC, 1), written.load(Ordering::Relaxed));
    load.history().acknowledged(0, 0, &(0..written).map(|number| (0, number)).collect::<Vec<_>>()).unwrap();
    load.history().check(0, 0, &read.lock().unwrap()).unwrap_or_else(|promise| panic!("as kcat has read it: {promise}"));
    block_on(load.check(&cluster.sockets)).unwrap_or_else(|promise| panic!("{promise}"));
    report(&format!("kcat: {written} records checked"));
}
