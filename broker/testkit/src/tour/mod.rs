//! Runs the tour of a page exactly as it is written, in an empty checkout of its own.
//!
//! The convention, by the info string of a fenced block:
//!
//! - ```` ```sh tour-broker ````: the first terminal. One command starts a broker or a cluster: `cargo run --profile quick -- ...`.
//!   The test goes on when it is ready. A further such block means Ctrl-C first: the test sends SIGINT and expects status 0.
//! - ```` ```sh tour ````: the second terminal, which keeps its exported variables. Run by `bash -euo pipefail`; the block has to end with
//!   status 0.
//! - ```` ```text tour ````: directly behind a block of either terminal, what that block prints on stdout, exactly; `...` stands for
//!   anything within its line, and a line that is only `...` for any number of lines.
//!
//! `coreline` is on the path only once the page has put it there. `terminal.sh` stands in for cargo, with the binary of this build.
//! Ports are replaced only if they are taken on this machine.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::process::Ended;
use crate::{PATIENCE, probe, process, toolchain};

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const KAFKA_PORT: u16 = 9092;
const ADMIN_PORT: u16 = 9644;
const HTTP_PORT: u16 = 8081;

/// Whether the tour has every fenced block of the page.
pub fn has_every_block(page: &str) -> bool {
    let text = read(page);
    text.lines().filter(|line| line.trim_start().starts_with("```")).count() == 2 * blocks(&text).len()
}

fn read(page: &str) -> String {
    fs::read_to_string(Path::new(CHECKOUT).join(page)).expect("the page is there")
}

/// Runs the tour of a page, which is named from the root of the checkout.
pub fn run(program: &str, page: &str) {
    static DEFAULT_PORTS: Mutex<()> = Mutex::new(());
    let _ports = DEFAULT_PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let blocks = blocks(&read(page));
    let shells = blocks.iter().filter(|block| block.kind == Kind::Shell).count();
    assert!(
        blocks.iter().any(|block| block.kind == Kind::Broker) && shells > 0,
        "{page} has no blocks marked `sh tour-broker` and `sh tour`"
    );
    let mut tour = Tour::new(program);
    for block in &blocks {
        if let Err(reason) = tour.run(block) {
            let log = process::tail(tour.read("broker.log").as_bytes());
            panic!("{page} line {}: {reason}\n\n{}\n\nthe broker's log:\n{log}", block.line, block.text);
        }
    }
    if let Err(reason) = tour.stop_broker() {
        panic!("at the end of the tour of {page}: {reason}");
    }
}

/// The manual shows what a host with io_uring prints.
fn without_warning_on_epoll(printed: String) -> String {
    let Some((before, warning)) = printed.split_once("note: node 1 uses epoll") else { return printed };
    let (_, after) = warning.split_once("#a-node-runs-without-io_uring\n").expect("a warning ends with its place in the manual");
    [before, after].concat()
}

struct Tour {
    program: String,
    broker: Option<Ended>,
    folder: tempfile::TempDir,
    /// Those of Kafka, the admin listener and HTTP.
    ports: [u16; 3],
    printed: Option<String>,
}

impl Tour {
    fn new(program: &str) -> Tour {
        let folder =
            tempfile::Builder::new().prefix("tour-").tempdir_in(toolchain::target_folder().join("tmp")).expect("a temporary folder");
        fs::create_dir(folder.path().join("checkout")).expect("an empty temporary folder");
        let usable = |port| if TcpListener::bind(("127.0.0.1", port)).is_ok() { port } else { probe::free_port() };
        Tour { program: program.to_owned(), folder, broker: None, ports: [KAFKA_PORT, ADMIN_PORT, HTTP_PORT].map(usable), printed: None }
    }

    fn run(&mut self, block: &Block) -> Result<(), String> {
        match block.kind {
            Kind::Broker => self.start_broker(&block.text),
            Kind::Shell => self.run_shell(&block.text),
            Kind::Output => {
                let printed = without_warning_on_epoll(self.printed.take().ok_or("an output block without a command before it")?);
                let wanted = self.with_ports(&block.text);
                if matches(&wanted, &printed) { Ok(()) } else { Err(format!("the block before it printed otherwise:\n{printed}")) }
            }
        }
    }

    fn start_broker(&mut self, text: &str) -> Result<(), String> {
        self.stop_broker()?;
        let is_dev = text.contains(" -- dev");
        let [kafka, admin, _] = self.ports;
        let mut command = self.in_terminal("first", text);
        if !is_dev && [kafka, admin] != [KAFKA_PORT, ADMIN_PORT] {
            command.env("OTHER_PORTS", format!("--listen 127.0.0.1:{kafka} --admin-listen 127.0.0.1:{admin}"));
        }
        let output = |name: &str| File::create(self.folder.path().join(name)).map_err(|error| error.to_string());
        command.stdin(Stdio::null()).stdout(output("broker.out")?).stderr(output("broker.log")?);
        let mut broker = Ended(command.spawn().map_err(|error| error.to_string())?);
        // A reader goes on at the word "ready".
        let ready = if is_dev { "the cluster is ready" } else { " ready " };
        let deadline = Instant::now() + PATIENCE;
        while !self.read("broker.log").contains(ready) {
            if let Ok(Some(status)) = broker.0.try_wait() {
                return Err(format!("the broker ended at its start with {status}"));
            }
            if Instant::now() > deadline {
                return Err(format!("the broker did not serve within {PATIENCE:?}"));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        self.broker = Some(broker);
        self.printed = Some(self.read("broker.out"));
        Ok(())
    }

    fn stop_broker(&mut self) -> Result<(), String> {
        let Some(mut broker) = self.broker.take() else { return Ok(()) };
        broker.signal(Signal::SIGINT);
        match broker.wait(PATIENCE)? {
            Some(status) if status.code() == Some(0) => Ok(()),
            Some(status) => Err(format!("after Ctrl-C the broker ended with {status}")),
            None => Err(format!("the broker still ran {PATIENCE:?} after Ctrl-C")),
        }
    }

    fn run_shell(&mut self, text: &str) -> Result<(), String> {
        let output = process::run(&mut self.in_terminal("second", text), PATIENCE)?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if !output.status.success() {
            return Err(format!("ended with {}\n{printed}\n{}", output.status, process::tail(&output.stderr)));
        }
        self.printed = Some(printed);
        Ok(())
    }

    fn in_terminal(&self, terminal: &str, text: &str) -> Command {
        let home = self.folder.path();
        let script = format!("{}\n{}", include_str!("terminal.sh"), self.with_ports(text));
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", &script]).current_dir(home.join("checkout"));
        command.env("TERMINAL", home.join(terminal)).env("CORELINE", &self.program).env("CHECKOUT", CHECKOUT);
        command.env("TMPDIR", home).env("NO_COLOR", "1");
        // Only the address in the page, not the user's profile.
        command.env("XDG_CONFIG_HOME", home).env_remove("CORELINE_BROKERS").env_remove("CORELINE_PROFILE");
        if self.ports[0] != KAFKA_PORT {
            command.env("CORELINE_BROKERS", format!("127.0.0.1:{}", self.ports[0]));
        }
        command
    }

    fn with_ports(&self, text: &str) -> String {
        let ports = [KAFKA_PORT, ADMIN_PORT, HTTP_PORT].into_iter().zip(self.ports);
        ports.fold(text.to_owned(), |text, (written, used)| text.replace(&format!(":{written}"), &format!(":{used}")))
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap_or_default()
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Broker,
    Shell,
    Output,
}

#[derive(Debug, PartialEq, Eq)]
struct Block {
    kind: Kind,
    line: usize,
    text: String,
}

/// The marked blocks in their order.
fn blocks(readme: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut lines = readme.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        let Some(info) = line.strip_prefix("```").map(str::trim) else { continue };
        let text: Vec<&str> = lines.by_ref().map(|(_, line)| line).take_while(|line| !line.starts_with("```")).collect();
        let kind = match info {
            "sh tour-broker" => Kind::Broker,
            "sh tour" => Kind::Shell,
            "text tour" => Kind::Output,
            _ => continue,
        };
        blocks.push(Block { kind, line: at + 1, text: text.join("\n") });
    }
    blocks
}

/// Line by line, trailing blanks aside; `...` as the header says.
fn matches(wanted: &str, printed: &str) -> bool {
    fn lines(wanted: &[&str], printed: &[&str]) -> bool {
        match (wanted.split_first(), printed.split_first()) {
            (None, None) => true,
            (Some((&"...", wanted)), _) => (0..=printed.len()).any(|skip| lines(wanted, &printed[skip..])),
            (Some((first, wanted)), Some((one, printed))) => line(first, one) && lines(wanted, printed),
            _ => false,
        }
    }
    fn line(wanted: &str, printed: &str) -> bool {
        match wanted.split_once("...") {
            None => wanted == printed,
            Some((start, rest)) => {
                let Some(printed) = printed.strip_prefix(start) else { return false };
                printed.char_indices().map(|(at, _)| at).chain([printed.len()]).any(|at| line(rest, &printed[at..]))
            }
        }
    }
    fn split(text: &str) -> Vec<&str> {
        text.trim_end().lines().map(str::trim_end).collect()
    }
    lines(&split(wanted), &split(printed))
}

#[test]
fn only_marked_blocks_are_the_tour() {
    let readme = "# x\n```sh\nno\n```\n```sh tour-broker\ncargo run --profile quick -- serve\n```\ntext\n```sh tour\nkcat -L\nkcat -P\n```\n```text tour\nout\n```\n";
    let kinds: Vec<_> = blocks(readme).into_iter().map(|block| (block.kind, block.line, block.text)).collect();
    let shell = (Kind::Shell, 9, "kcat -L\nkcat -P".to_owned());
    assert_eq!(kinds, [(Kind::Broker, 5, "cargo run --profile quick -- serve".to_owned()), shell, (Kind::Output, 13, "out".to_owned())]);
}

#[test]
fn dots_stand_for_anything_and_nothing_else_does() {
    assert!(matches("a\nb ... d\n", "a  \nb c d\n\n"));
    assert!(matches("a\n...\nz", "a\nb\nc\nz"));
    assert!(matches("a\n...\nz", "a\nz"));
    assert!(!matches("a\n...\nz", "a\nb"));
    assert!(!matches("a", "a\nb"));
    assert!(!matches("a b", "a  b"));
    assert!(!matches("a ... c", "a b d"));
}
