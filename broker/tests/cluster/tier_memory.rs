//! A bucket in memory, for trials of throughput: on a small host SeaweedFS takes more CPU time than is left beside a node.
//!
//! It checks neither signatures nor checksums, and lists a folder in one page.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::spawn;

use bytes::Bytes;

type Objects = Mutex<BTreeMap<String, Bytes>>;

/// Serves the bucket `bucket` for as long as the test program runs. Returns its port. Names must need no escaping.
pub(crate) fn start() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let objects = Arc::new(Objects::default());
    spawn(move || {
        for stream in listener.incoming().flatten() {
            let objects = Arc::clone(&objects);
            spawn(move || serve(&stream, &objects));
        }
    });
    port
}

fn serve(mut stream: &TcpStream, objects: &Objects) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    loop {
        let head: Vec<String> = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let Some([method, target, _]) = head.first().and_then(|line| <[&str; 3]>::try_from(Vec::from_iter(line.split(' '))).ok()) else {
            return Ok(());
        };
        let fields = || head.iter().filter_map(|line| line.split_once(": "));
        let field = |wanted: &str| fields().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value);
        let mut body = vec![0; field("content-length").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body)?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let name = path.strip_prefix("/bucket/").unwrap_or_default();
        let mut all = objects.lock().unwrap();
        let (status, answer) = match (method, all.get(name).cloned()) {
            ("PUT", Some(_)) if field("if-none-match").is_some() => (412, refusal("PreconditionFailed")),
            ("PUT", _) => {
                all.insert(name.to_owned(), body.into());
                (200, Bytes::new())
            }
            ("DELETE", _) => {
                all.remove(name);
                (204, Bytes::new())
            }
            _ if name.is_empty() => (200, listing(&all, query)),
            (_, None) => (404, refusal("NoSuchKey")),
            (_, Some(object)) => (206, part(&object, field("range").unwrap())),
        };
        drop(all);
        stream.write_all(format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n", answer.len()).as_bytes())?;
        stream.write_all(&answer)?;
    }
}

fn refusal(code: &str) -> Bytes {
    format!("<Error><Code>{code}</Code></Error>").into()
}

fn listing(all: &BTreeMap<String, Bytes>, query: &str) -> Bytes {
    let prefix = query.split('&').find_map(|pair| pair.strip_prefix("prefix=")).unwrap_or_default().replace("%2F", "/");
    let row = |(name, object): (&String, &Bytes)| format!("<Contents><Key>{name}</Key><Size>{}</Size></Contents>", object.len());
    let rows: String = all.iter().filter(|(name, _)| name.starts_with(&prefix)).map(row).collect();
    format!("<ListBucketResult><IsTruncated>false</IsTruncated>{rows}</ListBucketResult>").into()
}

fn part(object: &Bytes, range: &str) -> Bytes {
    let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
    let end = object.len().min(last.parse::<usize>().unwrap() + 1);
    object.slice(end.min(first.parse().unwrap())..end)
}
