//! `Caller`: a program that uses the port `http.listen`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use coreline_cli::coding::base64;
use coreline_testkit as testkit;
use serde_json::Value;

/// The setting that opens the port.
pub(crate) const LISTEN: &str = "http.listen=127.0.0.1:0";

#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) address: SocketAddr,
    headers: Vec<(String, String)>,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) text: String,
}

impl Caller {
    pub(crate) fn of(log: &str) -> Caller {
        let (_, rest) = log.rsplit_once("schemas and records on ").expect("the port is open");
        let address = rest.split_whitespace().next().unwrap().split_once("//").unwrap().1.parse().unwrap();
        Caller { address, headers: Vec::new() }.with("Host", "localhost").with("Content-Type", "application/json")
    }

    /// The same caller with another value of a header.
    pub(crate) fn with(&self, name: &str, value: &str) -> Caller {
        let mut other = self.clone();
        other.headers.retain(|(known, _)| known != name);
        other.headers.push((name.to_owned(), value.to_owned()));
        other
    }

    pub(crate) fn logged_in(&self, user: &str, password: &str) -> Caller {
        self.with("Authorization", &format!("Basic {}", base64(format!("{user}:{password}").as_bytes())))
    }

    /// Sends and accepts records in a format.
    pub(crate) fn in_format(&self, format: &str) -> Caller {
        let media = format!("application/vnd.kafka.{format}.v2+json");
        self.with("Content-Type", &media).with("Accept", &media)
    }

    pub(crate) fn connect(&self) -> BufReader<TcpStream> {
        BufReader::new(testkit::connect(self.address))
    }

    /// `line` is a method and a path.
    pub(crate) fn request(&self, line: &str, body: &str) -> String {
        let headers: String = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        format!("{line} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
    }

    /// Sends a request on a new connection, and leaves the response to [`Reply::read`].
    pub(crate) fn begin(&self, line: &str, body: &str) -> BufReader<TcpStream> {
        let mut connection = self.connect();
        // A refusal may come before the end of the request.
        let _ = connection.get_mut().write_all(self.request(line, body).as_bytes());
        connection
    }

    pub(crate) fn send(&self, line: &str, body: impl ToString) -> Reply {
        Reply::read(&mut self.begin(line, &body.to_string()))
    }

    pub(crate) fn get(&self, path: &str) -> Reply {
        self.send(&format!("GET {path}"), "")
    }

    pub(crate) fn post(&self, path: &str, body: impl ToString) -> Reply {
        self.send(&format!("POST {path}"), body)
    }

    pub(crate) fn put(&self, path: &str, body: impl ToString) -> Reply {
        self.send(&format!("PUT {path}"), body)
    }

    pub(crate) fn delete(&self, path: &str) -> Reply {
        self.send(&format!("DELETE {path}"), "")
    }
}

impl Reply {
    pub(crate) fn read(connection: &mut BufReader<TcpStream>) -> Reply {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(connection.read_line(&mut head).unwrap() > 0, "the connection is closed after {head:?}");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).map_or(0, |length| length.parse().unwrap());
        let mut body = vec![0; length];
        connection.read_exact(&mut body).unwrap();
        Reply { status: head[9..12].parse().unwrap(), head, text: String::from_utf8(body).unwrap() }
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}{:.2000}", self.head, self.text))
    }

    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{:.2000}", self.text);
        self.json()
    }

    /// The status is the first three digits of the code.
    #[track_caller]
    pub(crate) fn fails(&self, code: u32, part: &str) -> Value {
        let body = self.json();
        let fits = code.to_string().starts_with(&self.status.to_string()) && body["error_code"] == code;
        assert!(
            fits && body["message"].as_str().unwrap().contains(part),
            "expected {code} and {part:?}, got {}: {:.2000}",
            self.status,
            self.text
        );
        body
    }
}
