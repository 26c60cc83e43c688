//! Trials of `coreline backup` against a small imitation of S3 on loopback, which has the habits that services are documented to have.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use coreline_testkit::cli::{self, Ran};
use coreline_testkit::nodes::Cluster;

use crate::CORELINE;
use crate::backup::{produce, records, run, single};

/// The bucket `b`. It has Object Lock, lists in version 1 and in Google's namespace, two keys a page, and ignores ranges.
#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Object>,
    /// Requests with this method for keys with this ending are refused before their body is read.
    refused: Option<(&'static str, &'static str)>,
    /// The next upload stalls.
    stalls: bool,
}

struct Object {
    bytes: Vec<u8>,
    class: &'static str,
    is_archived: bool,
}

struct Service {
    bucket: Arc<Mutex<Bucket>>,
    port: u16,
}

impl Service {
    fn start() -> Service {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let service = Service { bucket: Arc::default(), port: listener.local_addr().unwrap().port() };
        let bucket = Arc::clone(&service.bucket);
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| serve(&stream, &mut bucket.lock().unwrap())));
        service
    }

    fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock().unwrap()
    }

    fn backup(&self, cluster: &Cluster, verb: &str, options: &str) -> Ran {
        let line = format!("backup {verb} s3://b --endpoint http://127.0.0.1:{} {options}", self.port);
        let mut command = cli::command(CORELINE, cluster.address(0), &Vec::from_iter(line.split_whitespace()));
        cli::feed(command.envs([("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret")]).env_remove("AWS_SESSION_TOKEN"), b"")
    }
}

fn serve(mut stream: &TcpStream, bucket: &mut Bucket) {
    let mut reader = BufReader::new(stream);
    let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let header = |name: &str| head.iter().find_map(|line| line.to_lowercase().strip_prefix(&format!("{name}: ")).map(str::to_owned));
    let Some((method, target)) = head.first().and_then(|line| line.split_once(' ')) else { return };
    let (path, query) = target.split_once('?').unwrap();
    let key = path.strip_prefix("/b/").unwrap();
    let error = |status: u16, code: &str| (status, format!("<Error><Code>{code}</Code></Error>").into_bytes());
    let (status, body) = if bucket.refused.is_some_and(|(refused, ending)| refused == method && key.ends_with(ending)) {
        error(400, "ExpiredToken")
    } else if method == "PUT" {
        if header("expect").is_some() {
            stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").unwrap();
        }
        let mut bytes = vec![0; header("content-length").unwrap().parse().unwrap()];
        reader.read_exact(&mut bytes).unwrap();
        if header("content-md5").is_none() {
            error(400, "InvalidRequest")
        } else if std::mem::take(&mut bucket.stalls) {
            error(400, "RequestTimeout")
        } else {
            bucket.objects.insert(key.to_owned(), Object { bytes, class: "STANDARD", is_archived: false });
            (200, Vec::new())
        }
    } else if method == "DELETE" {
        bucket.objects.remove(key);
        (200, Vec::new())
    } else if key.is_empty() {
        (200, listing(bucket, query).into_bytes())
    } else if bucket.objects[key].is_archived {
        error(403, "InvalidObjectState")
    } else {
        (200, bucket.objects[key].bytes.clone())
    };
    let head = format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    // A client that has its range closes early.
    let _ = stream.write_all(&[head.as_bytes(), &body].concat());
}

fn listing(bucket: &Bucket, query: &str) -> String {
    let parameter = |name: &str| query.split(['&', ' ']).find_map(|pair| pair.strip_prefix(name)).unwrap_or_default().replace("%2F", "/");
    let mut left = bucket.objects.iter().filter(|(key, _)| key.starts_with(&parameter("prefix=")) && **key > parameter("marker="));
    let row = |(key, object): (&String, &Object)| {
        format!("<Contents><Key>{key}</Key><Size>{}</Size><StorageClass>{}</StorageClass></Contents>", object.bytes.len(), object.class)
    };
    let rows = String::from_iter(left.by_ref().take(2).map(row));
    let is_truncated = left.next().is_some();
    format!(
        "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'><IsTruncated>{is_truncated}</IsTruncated>{rows}</ListBucketResult>"
    )
}

#[test]
fn a_new_backup_depends_on_no_archived_object() {
    let cluster = single();
    let service = Service::start();
    run(&cluster, "topic create t");
    for round in 0..3 {
        produce(&cluster, "t", round * 10..round * 10 + 10);
        service.bucket().stalls = true;
        service.backup(&cluster, "create", "").ok();
    }
    // The first was restored from the archive for some days, and the listing does not show that the second is archived.
    for (class, is_archived) in [("GLACIER", false), ("INTELLIGENT_TIERING", true)] {
        produce(&cluster, "t", 0..10);
        service.backup(&cluster, "create", "").ok();
        let newest = service.bucket().objects.keys().next_back().unwrap().clone();
        let set = |is_archived| {
            let mut bucket = service.bucket();
            let object = bucket.objects.get_mut(&newest).unwrap();
            object.class = class;
            object.is_archived = is_archived;
        };
        set(is_archived);
        let created = service.backup(&cluster, "create", "");
        assert!(created.err.contains("does not build on it"), "{}", created.err);
        created.ok();
        set(true);
        service.backup(&cluster, "restore", &format!("-t t --as {class}")).ok();
        assert_eq!(records(&cluster, class), records(&cluster, "t"));
    }
    for options in ["", "--dry-run"] {
        let said = service.backup(&cluster, "verify", options).fails_with(1, &["InvalidObjectState", "cannot tell", ": 6,4"]);
        assert!(!said.contains("damaged"), "{said}");
    }
}

#[test]
fn a_file_that_cannot_be_read_is_neither_called_damaged_nor_removed() {
    let cluster = single();
    let other = single();
    let service = Service::start();
    run(&cluster, "topic create t");
    produce(&cluster, "t", 0..10);
    service.backup(&cluster, "create", "").ok();

    service.bucket().refused = Some(("GET", ".pack"));
    for (verb, options) in [("verify", ""), ("restore", "-t t --as copy")] {
        let said = service.backup(&cluster, verb, options).fails_with(1, &["ExpiredToken", "cannot be read"]);
        assert!(!said.contains("damaged") && !said.contains("--full"), "{said}");
    }
    service.bucket().refused = Some(("GET", ".manifest"));
    service.backup(&other, "create", "--keep 1").fails(1, "may have another cluster's backups");
    service.backup(&other, "create", "--keep 1 --full").ok();
    service.bucket().refused = None;
    service.backup(&other, "create", "--keep 1").ok();
    service.backup(&cluster, "restore", "--backup 1 -t t --as copy").ok();
    assert_eq!(records(&cluster, "copy"), records(&cluster, "t"));
}

#[test]
fn a_refusal_that_comes_before_the_end_of_an_upload_is_reported() {
    let cluster = single();
    let service = Service::start();
    run(&cluster, "topic create t");
    // More than the buffers of the two sockets take.
    cluster.try_coreline(0, &["produce", "t"], &format!("{}\n", "x".repeat(500_000)).repeat(16)).unwrap();
    service.bucket().refused = Some(("PUT", ".pack"));
    service.backup(&cluster, "create", "").fails(1, "ExpiredToken");
}
