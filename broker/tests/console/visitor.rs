//! `Node`: a broker with its console, and `Visitor`: a browser without a screen.

use std::io::{Read, Write};
use std::net::SocketAddr;

use coreline_client::{Cluster, Settings};
use coreline_registry::{Proposal, Reference, Schema, SchemaType, SubjectVersion};
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::{self as testkit, Broker};
use tempfile::TempDir;

use crate::CORELINE;

/// The console takes the second listener. The first is open to the test, as a super user.
pub(crate) const SECURED: &[&str] = &[
    "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
    "super.users=User:ANONYMOUS",
    "authorization.mode=on",
    "connection.failed.authentication.delay.ms=0",
];

pub(crate) struct Node {
    pub(crate) broker: Broker,
    pub(crate) home: TempDir,
}

impl Node {
    pub(crate) fn start(settings: &[&str]) -> Node {
        Node::start_in(&[], settings)
    }

    pub(crate) fn start_in(environment: &[(&str, &str)], settings: &[&str]) -> Node {
        let (home, mut command) = (testkit::dir(), testkit::command(CORELINE));
        command.current_dir(&home).envs(environment.iter().copied()).args(["serve", "--shards", "1", "--admin-listen", "127.0.0.1:0"]);
        let listener = settings.iter().all(|setting| !setting.starts_with("listeners=")).then_some(&"listeners=127.0.0.1:0");
        command.args(settings.iter().chain(listener).chain(&["journal.memory.dir="]).flat_map(|setting| ["--set", setting]));
        let mut broker = Broker::run(command);
        broker.expect_errors(&[]);
        Node { broker, home }
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str, input: impl AsRef<[u8]>) -> String {
        cli::run(CORELINE, self.broker.addr, &line.split(' ').collect::<Vec<_>>(), input).ok()
    }

    pub(crate) fn run_as(&self, user: &str, line: &str) -> Ran {
        let (address, file) = (self.broker.log.wait_for("listener SASL_PLAINTEXT on ").unwrap(), self.home.path().join(user));
        std::fs::write(&file, format!("sasl.username={user}\nsasl.password=password of {user}\n")).unwrap();
        cli::run(CORELINE, address.trim(), &line.split(' ').chain(["-F", file.to_str().unwrap()]).collect::<Vec<_>>(), "new password")
    }

    pub(crate) fn add_user(&self, user: &str, rights: &str) {
        self.run(&format!("user create {user} --local {}/coreline-data", self.home.path().display()), format!("password of {user}"));
        if !rights.is_empty() {
            self.run(&format!("acl add {user} {rights}"), "");
        }
    }

    /// Each reference is a name and a subject, whose first version it means.
    pub(crate) fn register(&self, subject: &str, format: SchemaType, text: &str, references: &[(&str, &str)]) -> SubjectVersion {
        let settings = Settings {
            brokers: vec![self.broker.addr.to_string()],
            client_id: "test".into(),
            timeout: testkit::PATIENCE,
            answer: testkit::PATIENCE,
            stop: Default::default(),
            security: Default::default(),
            host: None,
            notify: |_| {},
        };
        let references =
            references.iter().map(|(name, subject)| Reference { name: (*name).into(), subject: (*subject).into(), version: 1 });
        let schema = Schema { references: references.collect(), ..Schema::new(format, text) };
        Cluster::connect(settings).unwrap().schemas().register(Proposal::new(subject, schema)).unwrap()
    }

    pub(crate) fn visitor(&self) -> Visitor {
        Visitor::of(&self.broker.log.text())
    }

    pub(crate) fn logged_in(&self, user: &str) -> Visitor {
        let mut visitor = self.visitor();
        visitor.log_in(&format!("user={user}&password=password+of+{user}")).is(303, "HttpOnly; SameSite=Strict");
        visitor
    }
}

pub(crate) struct Visitor {
    pub(crate) address: SocketAddr,
    cookie: String,
}

/// A response with its headers.
pub(crate) struct Page(pub(crate) String);

impl Visitor {
    pub(crate) fn of(log: &str) -> Visitor {
        let line = Page(log.to_owned()).all("console on ", "\n").pop().unwrap();
        Visitor { address: line.split_once("//").unwrap().1.parse().unwrap(), cookie: String::new() }
    }

    pub(crate) fn send(&self, request: &str, headers: &str, body: &str) -> Page {
        let (mut stream, mut answer) = (testkit::connect(self.address), Vec::new());
        let rest = format!("Cookie: a=b; {}\r\nContent-Length: {}\r\nConnection: close", self.cookie, body.len());
        // A refusal may come before the end of the request.
        let _ = stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n{rest}\r\n\r\n{body}").as_bytes());
        let _ = stream.read_to_end(&mut answer);
        Page(String::from_utf8_lossy(&answer).into_owned())
    }

    pub(crate) fn get(&self, path: &str) -> Page {
        self.send(&format!("GET {path}"), "Host: localhost", "")
    }

    /// Sends fields with the token of another page.
    pub(crate) fn post(&self, form: &str, path: &str, fields: &str) -> Page {
        self.send(
            &format!("POST {path}"),
            "Host: localhost\r\nOrigin: http://localhost",
            &format!("token={}&{fields}", self.get(form).token()),
        )
    }

    pub(crate) fn log_in(&mut self, fields: &str) -> Page {
        let page = self.post("/login", "/login", fields);
        self.cookie = page.all("set-cookie: ", ";").concat();
        page
    }

    /// Fills in a form, accepts its preview, and follows to the next page. `Err` is a refusal.
    pub(crate) fn try_change(&self, name: &str, fields: &str) -> Result<Page, Page> {
        let path = format!("/change/{name}");
        let mut page = self.post(&path, &path, fields);
        if page.status() == 200 {
            page = self.post(&path, &path, &format!("{fields}&{}", page.previewed()));
        }
        if page.status() == 303 { Ok(self.get(&page.all("location: ", "\r")[0])) } else { Err(page) }
    }

    pub(crate) fn change(&self, name: &str, fields: &str) -> Page {
        self.try_change(name, fields).unwrap_or_else(|page| page)
    }
}

impl Page {
    pub(crate) fn status(&self) -> u16 {
        self.0.get(9..12).map_or(0, |status| status.parse().unwrap())
    }

    #[track_caller]
    pub(crate) fn is(self, status: u16, part: &str) -> Page {
        let shown = self.0.rsplit("<main").next().unwrap();
        assert!(self.status() == status && self.0.contains(part), "expected {status} and {part:?}, got {}: {shown:.4000}", self.status());
        self
    }

    /// Every text between these two.
    pub(crate) fn all(&self, before: &str, after: &str) -> Vec<String> {
        let texts = self.0.split(before).skip(1).map(|rest| rest.split(after).next().unwrap());
        texts.map(|text| text.replace("&quot;", "\"").replace("&amp;", "&")).collect()
    }

    /// The field that confirms the page's preview.
    pub(crate) fn previewed(&self) -> String {
        let value: String = self.all("name=\"previewed\" value=\"", "\"")[0].bytes().map(|byte| format!("%{byte:02x}")).collect();
        format!("previewed={value}")
    }

    pub(crate) fn token(&self) -> String {
        self.all("name=\"token\" value=\"", "\"").pop().unwrap_or_default()
    }

    pub(crate) fn values(&self) -> Vec<String> {
        self.all("<td class=\"mono value\">", "</td>")
    }
}
