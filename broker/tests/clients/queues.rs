//! Share consumers of Java, librdkafka and franz-go in one group on three nodes, while nodes and consumers are killed.
//!
//! A program of `broker/tests/clients/queue/` takes `BOOTSTRAP NAME` and consumes topic `NAME` in group `NAME`. It rejects the jobs
//! `reject-N`, always releases `poison-N`, releases `retry-N` at its first delivery, and accepts the rest. It prints `got JOB DELIVERY`,
//! and `done JOB` when an accept or a reject is confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coreline_testkit::client::Client;
use coreline_testkit::nodes::{Cluster, number, report};
use coreline_testkit::process::Ended;
use coreline_testkit::recipes;
use coreline_testkit::toolchain::{Recipe, prepare};
use futures_lite::future::block_on;

use crate::CORELINE;
use crate::interop::exactly_once::{JAVA, PYTHON};

const NAME: &str = "jobs";
const LETTERS: &str = "dlq.jobs";
const LIMIT: u32 = 5;
/// How long a record that a killed leader has sent may lie in a client's buffer.
const BUFFERED_FOR: Duration = Duration::from_secs(5);

static GO: Recipe = Recipe {
    folder: "queue",
    needs: recipes::FRANZ.needs,
    build: &[&["go", "build", "-mod=readonly", "-o", "worker", "."]],
    run: &["./worker"],
};

#[derive(Default, Debug)]
struct Job {
    /// The delivery count and the time of each arrival.
    deliveries: Vec<(u32, Instant)>,
    /// Who has finished it first, and when.
    done: Option<(&'static str, Instant)>,
}

#[derive(Clone, Default)]
struct Jobs(Arc<Mutex<BTreeMap<String, Job>>>);

impl Jobs {
    fn start_worker(&self, (library, command): &(&'static str, Vec<String>), cluster: &Cluster) -> Ended {
        let bootstrap = [0, 1, 2].map(|node| cluster.address(node)).join(",");
        let errors = if std::env::var_os("CORELINE_INTEROP_VERBOSE").is_some() { Stdio::inherit() } else { Stdio::null() };
        let mut child = Ended(
            Command::new(&command[0]).args(&command[1..]).args([&bootstrap, NAME]).stdout(Stdio::piped()).stderr(errors).spawn().unwrap(),
        );
        let (lines, jobs, library) = (BufReader::new(child.0.stdout.take().unwrap()).lines(), self.clone(), *library);
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let mut jobs = jobs.0.lock().unwrap();
                match line.split(' ').collect::<Vec<_>>()[..] {
                    ["got", job, count] => jobs.get_mut(job).unwrap().deliveries.push((count.parse().unwrap(), Instant::now())),
                    ["done", job] => _ = jobs.get_mut(job).unwrap().done.get_or_insert((library, Instant::now())),
                    _ => {}
                }
            }
        });
        child
    }

    fn feed(&self, cluster: &Cluster, count: usize) {
        let mut lines = String::new();
        for _ in 0..count {
            let mut jobs = self.0.lock().unwrap();
            let number = jobs.len();
            let kind = [(97, "poison"), (31, "reject"), (7, "retry")].into_iter().find(|(every, _)| number % every == 1);
            let job = format!("{}-{number}", kind.map_or("plain", |(_, kind)| kind));
            lines += &format!("{number}:{job}\n");
            jobs.insert(job, Job::default());
        }
        cluster.try_coreline(cluster.running()[0], &["produce", NAME, "-K", ":"], &lines).unwrap();
    }

    /// Feeds jobs until each library has finished one more.
    fn employ(&self, cluster: &mut Cluster, libraries: usize) {
        let since = Instant::now();
        cluster.wait_for("work of every library", |cluster| {
            self.feed(cluster, 40);
            std::thread::sleep(Duration::from_millis(300));
            let jobs = self.0.lock().unwrap();
            let busy: BTreeSet<_> = jobs.values().filter_map(|job| job.done).filter(|(_, at)| *at > since).map(|(who, _)| who).collect();
            if busy.len() == libraries { Ok(()) } else { Err(format!("only {busy:?}")) }
        });
    }

    /// Waits until each bad job has a dead letter and each other one was accepted. After kills, a good job may reach the limit too.
    fn finish(&self, cluster: &mut Cluster) -> usize {
        cluster.wait_for("the end of every job", |cluster| {
            std::thread::sleep(Duration::from_millis(200));
            let letters = cluster.try_coreline(0, &["consume", LETTERS, "-e"], "")?;
            let letters: BTreeSet<&str> = letters.lines().collect();
            let is_open = |(name, job): &(&String, &Job)| {
                let accepts = |count| name.starts_with("plain") || name.starts_with("retry") && count > 1;
                !letters.contains(name.as_str()) && !job.deliveries.iter().any(|(count, _)| accepts(*count))
            };
            self.0.lock().unwrap().iter().find(is_open).map_or(Ok(letters.len()), |open| Err(format!("{open:?}")))
        })
    }
}

fn work(kills: usize) {
    let with = |recipe, file| Some([prepare(recipe)?, vec![format!("{}/tests/clients/queue/{file}", env!("CARGO_MANIFEST_DIR"))]].concat());
    let libraries = [("librdkafka", with(&PYTHON, "worker.py")), ("franz-go", prepare(&GO)), ("java", with(&JAVA, "Worker.java"))];
    let libraries: Vec<_> = libraries.into_iter().filter_map(|(name, command)| Some((name, command?))).collect();
    if libraries.is_empty() {
        return;
    }
    let (mut cluster, jobs) = (Cluster::empty(CORELINE), Jobs::default());
    // Only a killed consumer has to be missed soon.
    let session = if kills > 0 { "session.timeout.ms=6000" } else { "session.timeout.ms=45000" };
    let times = ["min.heartbeat.interval.ms=500", "heartbeat.interval.ms=500", "min.session.timeout.ms=6000", session];
    let settings =
        times.iter().map(|time| format!("group.share.{time}")).chain(["share.coordinator.state.topic.num.partitions=3".to_owned()]);
    cluster.arguments.extend(settings.flat_map(|setting| ["--set".to_owned(), setting]));
    cluster.found(3);
    cluster.coreline(&["topic", "create", NAME, "-p", "4", "-c", "compression.type=lz4"]);
    cluster.coreline(&["topic", "create", LETTERS, "-c", "errors.deadletterqueue.group.enable=true"]);
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.record.lock.duration.ms", "15000"),
        ("errors.deadletterqueue.topic.name", LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    block_on(Client::new(&cluster.sockets).configure_group(NAME, &settings)).unwrap();
    let mut workers: Vec<Ended> = libraries.iter().map(|library| jobs.start_worker(library, &cluster)).collect();
    jobs.employ(&mut cluster, libraries.len());
    jobs.feed(&cluster, 300);
    jobs.finish(&mut cluster);
    for (name, job) in jobs.0.lock().unwrap().iter() {
        let counts: BTreeSet<u32> = job.deliveries.iter().map(|(count, _)| *count).collect();
        assert_eq!(counts.len(), job.deliveries.len(), "{name} had two holders: {job:?}");
    }
    for round in 0..kills {
        jobs.feed(&cluster, 1_000);
        cluster.kill(&[round % 3]);
        workers[round % libraries.len()] = jobs.start_worker(&libraries[round % libraries.len()], &cluster);
        jobs.employ(&mut cluster, libraries.len());
        cluster.spawn(round % 3);
        cluster.wait_until_whole();
    }
    let (letters, jobs) = (jobs.finish(&mut cluster), jobs.0.lock().unwrap());
    for (name, job) in jobs.iter() {
        let is_due = |(count, at): &(u32, Instant)| *count <= LIMIT && job.done.is_none_or(|(_, done)| *at < done + BUFFERED_FOR);
        assert!(job.deliveries.iter().all(is_due), "{name} was delivered after its end: {job:?}");
    }
    let deliveries: usize = jobs.values().map(|job| job.deliveries.len()).sum();
    report(&format!("queues: {} jobs, {deliveries} deliveries, {letters} dead letters, {kills} kills", jobs.len()));
}

#[test]
fn three_libraries_share_one_queue() {
    work(0);
}

#[test]
#[ignore = "long: kills each node and each library's consumer"]
fn every_job_ends_although_nodes_and_consumers_are_killed() {
    work(number("CORELINE_ROUNDS").unwrap_or(3) as usize);
}
