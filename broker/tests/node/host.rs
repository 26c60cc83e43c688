//! What a node takes of its host: threads, memory, space and CPUs. The tests count and do not time, so two cores can run 64 shards.

use std::fs;
use std::io::Write;
use std::time::{Duration, Instant};

use coreline_broker::start::cpu_plan::{Seat, seats};
use coreline_testkit::frames::string;
use coreline_testkit::waiting::uninterrupted;
use coreline_testkit::{Broker, PATIENCE, cli, dir, frame, machine, needs, read_frame, refused};
use coreline_tuning::snapshot::Snapshot;
use coreline_tuning::topology::{self, Cpu};
use coreline_tuning::value::cpu_list;
use nix::sys::signal::Signal;

use crate::CORELINE;
use crate::reads::{batch, create, create_with, produce};

const SMALL_JOURNAL: &str = "--set=journal.file.bytes=1048576";

fn field(status: &str, name: &str) -> String {
    status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()).unwrap().to_owned()
}

fn status(broker: &Broker, name: &str) -> u64 {
    field(&fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap(), name).parse().unwrap()
}

#[track_caller]
fn settles_within(broker: &Broker, name: &str, most: u64) {
    let began = Instant::now();
    while status(broker, name) > most {
        assert!(began.elapsed() < PATIENCE, "{name} {}", status(broker, name));
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Of the threads whose names begin with `name`.
fn cpus_of(broker: &Broker, name: &str) -> Vec<Vec<usize>> {
    let threads = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten();
    let all = threads.filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
    all.filter(|text| field(text, "Name:").starts_with(name)).map(|text| cpu_list(&field(&text, "Cpus_allowed_list:")).unwrap()).collect()
}

#[test]
fn sixty_four_shards_have_few_threads_little_memory_and_no_data_on_the_metadata_shard() {
    if !machine::allows_open_files(8192) {
        return;
    }
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards=64", SMALL_JOURNAL, "--set=journal.sync.mode=flush"]);
    settles_within(&broker, "Threads:", 200);
    // The code of a release build adds 22 MB.
    settles_within(&broker, "RssAnon:", 100 << 10);
    let mut stream = broker.connect();
    create(&mut stream, "t", 63);
    (0..3).for_each(|_| produce(&mut stream, "t", 0..63, &batch(b'x', 1)));
    settles_within(&broker, "Threads:", 200);
    let page = broker.http("GET /metrics HTTP/1.1").1;
    for shard in 0..64 {
        assert_eq!(field(&page, &format!("coreline_partitions{{shard=\"{shard}\"}}")), shard.min(1).to_string(), "shard {shard}");
    }
    broker.kill();
    let broker = Broker::start(CORELINE, data.path(), &["--shards=2", SMALL_JOURNAL]);
    assert_eq!(cli::run(CORELINE, broker.addr, &["consume", "t", "-e", "-f", "%v"], "").ok().len(), 3 * 63);
}

#[test]
fn eight_shards_take_records_of_any_size_on_a_volume_of_one_gibibyte() {
    needs!("unshare", "mount");
    let data = dir();
    let mount = format!("mount -t tmpfs -o size=1g volume {} && exec nohup \"$@\"", data.path().display());
    let wrapper = ["unshare", "-rm", "sh", "-c", &mount, "sh"];
    if let Err(why) = coreline_testkit::probe::available(&[&wrapper[..], &["true"]].concat()) {
        return machine::skipped(&why);
    }
    let broker = Broker::start_by(CORELINE, &wrapper, data.path(), &["--shards=8", "--set=process.memory.bytes=536870912"]);
    let mut stream = broker.connect();
    create_with(&mut stream, "t", 8, &[("max.message.bytes", "50000000")]);
    (0..4).for_each(|_| produce(&mut stream, "t", 0..8, &batch(1, 500_000)));
    // More than the lowered defaults of requests, tail and journal.
    produce(&mut stream, "t", 0..1, &batch(2, 40_000_000));
    broker.signal(Signal::SIGHUP);
    assert_eq!(broker.log.wait_for("configuration reloaded: ").unwrap().trim(), "no changes");
    broker.stop();
}

#[test]
fn producers_wait_for_memory_and_silent_clients_do_not_stop_them() {
    const CONNECTIONS: usize = 200;
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards=1", "--set=process.memory.bytes=134217728"]);
    create(&mut broker.connect(), "t", 4);
    let (request, records) = (frame(18, 0, 1, &vec![0; 1 << 20]), batch(1, 1_000_000));
    let mut silent: Vec<_> = (0..8).map(|_| broker.connect()).collect();
    silent.iter_mut().for_each(|stream| stream.write_all(&request[..1 << 20]).unwrap());
    let streams: Vec<_> = (0..CONNECTIONS).map(|_| broker.connect()).collect();
    // All have begun to send when the shard wakes up.
    broker.signal(Signal::SIGSTOP);
    std::thread::scope(|scope| {
        for (mut stream, partition) in streams.into_iter().zip((0..4).cycle()) {
            let records = &records;
            scope.spawn(move || produce(&mut stream, "t", partition..partition + 1, records));
        }
        std::thread::sleep(Duration::from_millis(300));
        broker.signal(Signal::SIGCONT);
    });
    let peak_mib = (status(&broker, "VmHWM:") - status(&broker, "RssFile:")) >> 10;
    assert!(peak_mib <= 96, "{peak_mib} MiB");
    let mut stream = broker.connect();
    stream.write_all(&request).unwrap();
    assert!(read_frame(&mut stream).is_some());
}

#[test]
fn consumers_that_stop_reading_do_not_keep_the_memory_of_producers() {
    let data = dir();
    // Without `sendfile` each response is from the tail, however soon that is flushed.
    let args = [
        "--shards=1",
        "--set=process.memory.bytes=104857600",
        "--set=segment.sendfile.enable=false",
        "--set=tail.spare.bytes=1048576",
        SMALL_JOURNAL,
    ];
    let broker = Broker::start(CORELINE, data.path(), &args);
    let (mut producer, records, mut stopped) = (broker.connect(), batch(1, 1_000_000), Vec::new());
    create(&mut producer, "t", 1);
    while !broker.log.text().contains("producers need the memory") {
        assert!(stopped.len() < 100, "no consumer was disconnected");
        produce(&mut producer, "t", 0..1, &records);
        let numbers = |all: &[i32]| all.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<u8>>();
        let newest =
            [numbers(&[-1, 0, 1, 1 << 20]), vec![0], numbers(&[1]), string("t"), numbers(&[1, 0, 0, stopped.len() as i32, 1 << 20])];
        let mut consumer = broker.connect();
        consumer.write_all(&frame(1, 4, 1, &newest.concat())).unwrap();
        uninterrupted(|| consumer.peek(&mut [0])).unwrap();
        stopped.push(consumer);
    }
    produce(&mut producer, "t", 0..1, &records);
}

#[test]
fn nodes_on_one_host_keep_off_each_others_cpus_unless_they_are_told_to() {
    let own = cpu_list(&field(&fs::read_to_string("/proc/self/status").unwrap(), "Cpus_allowed_list:")).unwrap();
    let [_, .., last] = own[..] else { return machine::skipped("needs two CPUs") };
    let data = [dir(), dir(), dir()];
    let start = |node: usize, flag: &str| Broker::start(CORELINE, data[node].path(), &[flag, SMALL_JOURNAL]);
    let nodes = [0, 1].map(|node| start(node, "--shards=1"));
    let [one, other] = nodes.each_ref().map(|node| cpus_of(node, "shard-").concat());
    assert!(one != other || one == own, "{one:?} and {other:?}");
    let told = start(2, &format!("--cpus={last}"));
    assert_eq!(cpus_of(&told, "shard-"), [[last]]);
    for name in ["pool-", "write-", "check-", "log"] {
        assert_eq!(cpus_of(&told, name)[0], [last], "{name}");
    }
    // An empty list is no value, so that start gets as far as the directory.
    for (list, expected) in [("0,1023", "names CPU 1023"), ("3-1", "such as 0-7,16"), ("", "is in use by another process")] {
        let (_, said) = refused(CORELINE, &["--cpus", list, "--data-dir", data[0].path().to_str().unwrap()], |_| {});
        assert!(said.concat().contains(expected), "{said:?}");
    }
}

fn recorded(name: &str) -> Snapshot {
    Snapshot::parse(&fs::read_to_string(format!("{}/../tuning/tests/fixture/{name}.tree", env!("CARGO_MANIFEST_DIR"))).unwrap()).unwrap()
}

fn online(host: &Snapshot) -> Vec<Cpu> {
    topology::cpus(&cpu_list(host.get("/sys/devices/system/cpu/online").unwrap()).unwrap(), |path| host.get(path).map(str::to_owned))
}

#[test]
fn helper_threads_stay_on_the_numa_node_of_their_shards_on_recorded_hosts() {
    let hosts: [(&str, fn(usize) -> usize, usize); 3] =
        [("four-numa-nodes-recorded", |cpu| cpu % 4, 10), ("two-numa-nodes-recorded", |cpu| cpu / 8, 8), ("arm-metal-recorded", |_| 0, 20)];
    for (name, node_of, cpus_of_node) in hosts {
        let cpus = online(&recorded(name));
        let all = seats(&cpus, &[], cpus.len(), false);
        for seat in &all {
            assert!(seat.near.len() == cpus_of_node && seat.near.iter().all(|cpu| node_of(*cpu) == node_of(seat.cpu.unwrap())), "{seat:?}");
            let crew: Vec<&Seat> = all.iter().filter(|other| other.crew.is_some() && other.crew == seat.crew).collect();
            assert!(crew.len() == if cpus.len() > 16 { 10 } else { 0 } && crew.iter().all(|other| other.near == seat.near), "{crew:?}");
        }
        assert!(seats(&cpus, &cpus, 8, false).iter().all(|seat| node_of(seat.cpu.unwrap()) == 0), "{name}: few shards share a node");
    }
}

#[test]
fn shards_take_physical_cores_first_and_are_not_pinned_without_free_cpus() {
    // Six cores with two threads and eight with one. The recording lacks the lists of siblings.
    let mut host = recorded("laptop-recorded");
    for cpu in 0..12 {
        host.insert(format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list"), format!("{}-{}", cpu & !1, cpu | 1));
    }
    let cpus = online(&host);
    let pinned =
        |claimed: &[Cpu], shards, chosen| seats(&cpus, claimed, shards, chosen).iter().filter_map(|seat| seat.cpu).collect::<Vec<_>>();
    assert_eq!(pinned(&cpus, 16, false), [0, 2, 4, 6, 8, 10, 12, 13, 14, 15, 16, 17, 18, 19, 1, 3]);
    assert_eq!(
        [pinned(&cpus[2..4], 2, false), pinned(&cpus[2..4], 3, false), pinned(&cpus[2..4], 3, true)],
        [vec![4, 6], vec![], vec![4, 6, 0]]
    );
}

#[test]
fn the_tightest_cpu_quota_of_either_version_of_cgroups_counts() {
    let v1 = |quota| vec![("cpu,cpuacct/cpu.cfs_quota_us", quota), ("cpu,cpuacct/cpu.cfs_period_us", "100000")];
    for (groups, files, expected) in [
        ("0::/a/b/c", vec![("a/cpu.max", "125000 50000"), ("a/b/cpu.max", "800000 100000"), ("a/b/c/cpu.max", "max 100000")], Some(2500)),
        ("0::/", vec![("cpu.max", "50000 100000")], Some(500)),
        ("3:cpuset:/\n2:cpu,cpuacct:/docker/1\n0::/", v1("200000"), Some(2000)),
        ("2:cpu,cpuacct:/", v1("-1"), None),
    ] {
        let mut host = recorded("container-recorded");
        host.insert("/proc/self/cgroup", groups);
        files.iter().for_each(|(file, text)| host.insert(format!("/sys/fs/cgroup/{file}"), *text));
        assert_eq!(topology::quota_millis(|path| host.get(path).map(str::to_owned)), expected, "{groups}");
    }
}
