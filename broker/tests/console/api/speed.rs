//! Measures lookups and produce requests over HTTP. `CORELINE_INTEROP_BINARY` chooses a release build.

use std::io::Write;
use std::time::{Duration, Instant};

use coreline_cli::coding::base64;
use coreline_testkit::nodes::report;
use serde_json::json;

use super::caller::{Caller, Reply};
use super::{avro, start};

const CONNECTIONS: usize = 8;
const MEASURED_FOR: Duration = Duration::from_secs(4);

/// Repeats a request on each connection. Returns how many were answered, and how many a second.
fn repeat(caller: &Caller, line: &str, body: &str) -> (usize, f64) {
    let (request, began) = (caller.request(line, body), Instant::now());
    let run = || {
        let (mut connection, mut answered) = (caller.connect(), 0);
        while began.elapsed() < MEASURED_FOR {
            connection.get_mut().write_all(request.as_bytes()).unwrap();
            let reply = Reply::read(&mut connection);
            assert_eq!(reply.status, 200, "{}", reply.text);
            answered += 1;
        }
        answered
    };
    let answered = std::thread::scope(|scope| [(); CONNECTIONS].map(|()| scope.spawn(run)).map(|thread| thread.join().unwrap()));
    let answered: usize = answered.iter().sum();
    (answered, answered as f64 / began.elapsed().as_secs_f64())
}

#[test]
#[ignore = "a measurement: it needs a quiet machine"]
fn lookups_and_records_a_second() {
    let (_node, caller) = start(&[]);
    let fields: Vec<String> = (0..64).map(|number| format!("field_{number}")).collect();
    let schema = avro("R", &fields.iter().map(String::as_str).collect::<Vec<_>>()).to_string();
    caller.post("/subjects/s/versions", &schema).ok();
    for (line, body) in [("GET /schemas/ids/1", ""), ("GET /subjects/s/versions/latest", ""), ("POST /subjects/s", &schema)] {
        report(&format!("{line}, a schema of 2 KiB: {:.0} a second", repeat(&caller, line, body).1));
    }
    let body = json!({ "records": vec![json!({ "value": base64(&[7; 1024]) }); 100] }).to_string();
    caller.post("/topics/t", &body).ok();
    let (requests, rate) = repeat(&caller, "POST /topics/t", &body);
    report(&format!("POST /topics/t, 100 records of 1 KiB: {:.0} records a second", 100.0 * rate));
    assert_eq!(caller.get("/topics/t/partitions/0/offsets").ok()["end_offset"], 100 * (1 + requests));
}
