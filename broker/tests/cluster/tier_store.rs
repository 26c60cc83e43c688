//! `Store`: a directory or a bucket for the trials of tiered storage, and the `Gate` between the nodes and the bucket.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::spawn;
use std::time::{Duration, Instant};

use coreline_testkit::nodes::Cluster;
use coreline_testkit::probe::free_port;
use coreline_testkit::process::Ended;
use coreline_testkit::sockets::sleep;
use coreline_tier::name::TIERS;
use coreline_tier::objects::{Address, Objects};
use tempfile::TempDir;

/// Two pairs of key and secret that the bucket accepts.
pub(crate) const KEYS: [(&str, &str); 2] = [("first-key", "first-s3cret"), ("second-key", "second-s3cret")];

pub(crate) struct Store {
    /// What the nodes are told.
    pub(crate) address: Address,
    /// The trial's own way to the objects, which passes no gate.
    pub(crate) objects: Arc<dyn Objects>,
    /// It has no effect on a directory.
    pub(crate) gate: Arc<Gate>,
    _service: Option<Ended>,
    _dir: TempDir,
}

/// A relay that holds requests up.
#[derive(Default)]
pub(crate) struct Gate {
    /// While it is set, connections are accepted and no byte passes.
    pub(crate) is_shut: AtomicBool,
    /// The delay of each request.
    pub(crate) delay_ms: AtomicU64,
    /// The bytes a second that each request may send and get; 0 for no limit.
    pub(crate) bytes_per_second: AtomicU64,
    pub(crate) connections: AtomicU64,
    pub(crate) requests: AtomicU64,
    /// The most requests that have waited out their delay at the same time.
    pub(crate) delayed_max: AtomicU64,
    delayed: AtomicU64,
}

impl Store {
    pub(crate) fn directory(_: &mut Cluster) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("store");
        fs::create_dir(&root).unwrap();
        let address = Address { url: root.display().to_string(), ..Address::default() };
        Store { objects: address.open().unwrap(), address, gate: Arc::default(), _service: None, _dir: dir }
    }

    /// Needs `weed` and `curl`.
    pub(crate) fn bucket(cluster: &mut Cluster) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let (service, port) = start_seaweedfs(cluster, dir.path(), &KEYS);
        Store::behind_gate(cluster, dir, "s3://bucket/ü+tier", port, Some(service))
    }

    pub(crate) fn bucket_in_memory(cluster: &mut Cluster) -> Store {
        Store::behind_gate(cluster, tempfile::tempdir().unwrap(), "s3://bucket/tier", crate::tier_memory::start(), None)
    }

    fn behind_gate(cluster: &mut Cluster, dir: TempDir, url: &str, port: u16, service: Option<Ended>) -> Store {
        let address_at = |port: u16, keys_file: &str| {
            let keys_file = dir.path().join(keys_file);
            write_keys(&keys_file, KEYS[0]);
            let endpoint = Some(format!("http://127.0.0.1:{port}"));
            Address { url: url.to_owned(), endpoint, addressing: None, keys_file: Some(keys_file) }
        };
        let objects = address_at(port, "own-keys").open().unwrap();
        // The first object of a bucket waits for its volumes.
        cluster.wait_for("the first object", |_| objects.write("first", &[0; 4096], false).map_err(|error| error.to_string()));
        let gate = Arc::new(Gate::default());
        let address = address_at(Arc::clone(&gate).open_to(port), "keys");
        Store { address, objects, gate, _service: service, _dir: dir }
    }

    /// The arguments of a node that uses it.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let Address { url, endpoint, keys_file, .. } = &self.address;
        let mut settings = vec!["system.enable=true".to_owned(), format!("url={url}")];
        settings.extend(endpoint.iter().map(|endpoint| format!("endpoint={endpoint}")));
        settings.extend(keys_file.iter().map(|file| format!("keys.file={}", file.display())));
        Vec::from_iter(settings.iter().map(|setting| format!("--set=remote.log.storage.{setting}")))
    }

    /// Replaces the keys of the nodes.
    pub(crate) fn set_keys(&self, keys: (&str, &str)) {
        write_keys(self.address.keys_file.as_ref().unwrap(), keys);
    }

    /// The names of the packs with their sizes. Those of a partition are in the order of their offsets.
    pub(crate) fn packs(&self) -> Vec<(String, u64)> {
        Vec::from_iter(self.objects.list(TIERS).unwrap())
    }
}

fn write_keys(file: &Path, (key, secret): (&str, &str)) {
    let new = file.with_extension("new");
    fs::write(&new, format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n")).unwrap();
    fs::rename(new, file).unwrap();
}

/// Starts SeaweedFS on loopback, and makes the bucket `bucket`. Returns the process and the port of its S3 service.
pub(crate) fn start_seaweedfs(cluster: &mut Cluster, dir: &Path, keys: &[(&str, &str)]) -> (Ended, u16) {
    let credentials = Vec::from_iter(keys.iter().map(|(key, secret)| serde_json::json!({"accessKey": key, "secretKey": secret})));
    let identities = serde_json::json!({"identities": [{"name": "a", "credentials": credentials, "actions": ["Admin"]}]});
    fs::write(dir.join("s3.json"), identities.to_string()).unwrap();
    let port = free_port();
    let mut weed = Command::new("weed");
    weed.current_dir(dir);
    weed.args("-logtostderr server -dir=. -ip=127.0.0.1 -master.telemetry=false -master.peers=none -volume.minFreeSpace=0".split(' '));
    weed.args("-s3 -s3.config=s3.json -s3.port.iceberg=0 -s3.localSocket=s3.sock -filer.localSocket=filer.sock -volume.max=32".split(' '));
    let others = "master.port master.port.grpc volume.port volume.port.grpc filer.port filer.port.grpc s3.port.grpc".split(' ');
    weed.args(others.map(|name| format!("-{name}={}", free_port()))).arg(format!("-s3.port={port}"));
    let weed = Ended::logging_to(&mut weed, File::create(dir.join("log")).unwrap()).unwrap();
    let (key, secret) = keys[0];
    let make = format!("-sSf --noproxy * -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u {key}:{secret} http://127.0.0.1:{port}/bucket");
    cluster.wait_for("the bucket", |_| {
        Some(Command::new("curl").args(make.split(' ')).output().unwrap()).filter(|it| it.status.success()).ok_or(make.clone())
    });
    (weed, port)
}

impl Gate {
    /// Returns a port that leads to this one. Its listener lasts as long as the test program.
    fn open_to(self: Arc<Gate>, port: u16) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let own_port = listener.local_addr().unwrap().port();
        spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(("127.0.0.1", port)) else { continue };
                self.connections.fetch_add(1, SeqCst);
                let is_answered = Arc::new(AtomicBool::new(true));
                for (from, to, has_requests) in [(near.try_clone().unwrap(), far.try_clone().unwrap(), true), (far, near, false)] {
                    let (gate, is_answered) = (Arc::clone(&self), Arc::clone(&is_answered));
                    spawn(move || gate.copy(from, to, has_requests, &is_answered));
                }
            }
        });
        own_port
    }

    fn copy(&self, mut from: TcpStream, mut to: TcpStream, has_requests: bool, is_answered: &AtomicBool) {
        let _ = to.set_nodelay(true);
        let mut buffer = vec![0; 1 << 18];
        let mut due = Instant::now();
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            // A request begins with the first bytes after an answer, and the other way round.
            let is_first = is_answered.swap(!has_requests, SeqCst) == has_requests;
            if is_first && has_requests {
                self.requests.fetch_add(1, SeqCst);
                self.delayed_max.fetch_max(self.delayed.fetch_add(1, SeqCst) + 1, SeqCst);
                sleep(Duration::from_millis(self.delay_ms.load(SeqCst)));
                self.delayed.fetch_sub(1, SeqCst);
            }
            if let Some(micros) = (len as u64 * 1_000_000).checked_div(self.bytes_per_second.load(SeqCst)) {
                due = if is_first { Instant::now() } else { due } + Duration::from_micros(micros);
                sleep(due.saturating_duration_since(Instant::now()));
            }
            while self.is_shut.load(SeqCst) {
                sleep(Duration::from_millis(20));
            }
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    }
}
