//! What operators do to the process in passing: close its terminal, reload it, send it signals of other programs, name the wrong folder.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use coreline_testkit::waiting::uninterrupted;
use coreline_testkit::{Broker, PATIENCE, cli, dir, needs, refused};
use nix::sys::signal::Signal;

use crate::CORELINE;

/// Runs a command of the command line against a broker.
fn tool(broker: &Broker, args: &[&str], input: &[u8]) -> (bool, String) {
    let ran = cli::run(CORELINE, broker.addr, args, input);
    (ran.code == Some(0), ran.out + &ran.err)
}

/// Waits for a line of the log, which may be there already.
fn said(broker: &Broker, part: &str) {
    assert!(broker.log.wait_for(part).is_some(), "the broker ended without {part:?}:\n{}", broker.log.text());
}

#[test]
fn a_reload_takes_what_is_dynamic_and_names_the_rest() {
    needs!("setsid");
    let (data, etc) = (dir(), dir());
    let file = etc.path().join("coreline.toml");
    let write = |text: &str| std::fs::write(&file, text).unwrap();
    write("message.max.bytes = 1000\nnum.partitions = 2\n");
    // The service manager listens here.
    let manager = UnixDatagram::bind(etc.path().join("notify")).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let heard = |expected: &str| {
        let mut message = [0; 100];
        let len = uninterrupted(|| manager.recv(&mut message)).unwrap();
        assert_eq!(std::str::from_utf8(&message[..len]), Ok(expected));
    };
    // A session of its own has no terminal, as a service has none.
    let socket = format!("NOTIFY_SOCKET={}", etc.path().join("notify").display());
    let broker =
        Broker::start_by(CORELINE, &["env", &socket, "setsid"], data.path(), &["--shards", "2", "--config", file.to_str().unwrap()]);
    heard("READY=1");
    assert!(tool(&broker, &["topic", "create", "t"], b"").0);
    let large = [b'x'; 3000];
    let produce = || tool(&broker, &["produce", "t", "--partition", "1"], &large);
    let (done, text) = produce();
    assert!(!done && text.contains("MESSAGE_TOO_LARGE"), "{text}");

    write("message.max.bytes = 1000\nnum.partitions = \n");
    broker.signal(Signal::SIGHUP);
    said(&broker, "configuration not reloaded: ");
    heard("RELOADING=1");
    heard("READY=1");
    write("message.max.bytes = 5000\nnum.partitions = 3\nlog.level = \"debug\"\n");
    broker.signal(Signal::SIGHUP);
    said(&broker, "num.partitions: 2 -> 3 needs a restart");
    said(&broker, "message.max.bytes: 1000 -> 5000 applied");
    said(&broker, "log.level: default -> debug applied");
    // Each shard takes it between two turns.
    let begun = Instant::now();
    while !produce().0 {
        assert!(begun.elapsed() < PATIENCE, "{}", broker.log.text());
    }
    assert_eq!(tool(&broker, &["config", "get", "broker", "1", "message.max.bytes"], b""), (true, "5000\n".into()));
    assert_eq!(tool(&broker, &["config", "get", "broker", "1", "num.partitions"], b""), (true, "2\n".into()));
    broker.signal(Signal::SIGHUP);
    said(&broker, "num.partitions: 2 -> 3 needs a restart");

    // Habits of other programs, a thread dump of Java among them, and a second and a third request to stop.
    for signal in [Signal::SIGQUIT, Signal::SIGUSR1, Signal::SIGUSR2, Signal::SIGALRM, Signal::SIGPIPE] {
        broker.signal(signal);
    }
    said(&broker, "SIGUSR2 ignored");
    assert_eq!(broker.http("GET /ready HTTP/1.1").0, 200);
    let log = broker.log.clone();
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        broker.signal(signal);
    }
    broker.stop();
    assert!(log.wait_for(" stopped").is_some(), "{}", log.text());
    let broker = Broker::start(CORELINE, data.path(), &[]);
    assert!(!broker.log.text().contains("not clean"), "{}", broker.log.text());
}

#[test]
fn a_node_without_a_terminal_reloads_below_a_supervisor_that_leads_the_session() {
    needs!("setsid");
    let data = dir();
    let supervisor = ["setsid", "sh", "-c", r#"env --default-signal=HUP "$@" & echo "child $!" >&2; wait"#, "sh"];
    let broker = Broker::start_by(CORELINE, &supervisor, data.path(), &[]);
    let node = nix::unistd::Pid::from_raw(broker.log.wait_for("child ").unwrap().trim().parse().unwrap());
    nix::sys::signal::kill(node, Signal::SIGHUP).unwrap();
    let reloaded = broker.log.wait_for("configuration reloaded");
    nix::sys::signal::kill(node, Signal::SIGTERM).unwrap();
    assert!(reloaded.is_some() && broker.log.wait_for("SIGTERM: stopping").is_some(), "{}", broker.log.text());
}

#[test]
fn a_closed_terminal_stops_the_broker_cleanly() {
    needs!("script");
    let (data, log) = (dir(), dir());
    let log = log.path().join("log");
    // If the tests run under `nohup`, the broker would inherit that.
    let broker = format!(
        "exec env --default-signal=HUP {} serve --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --data-dir {} 2>{}",
        CORELINE,
        data.path().display(),
        log.display()
    );
    // `script` is the terminal.
    let mut terminal =
        Command::new("script").args(["-qfc", &broker, "/dev/null"]).stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
    wait_in(&log, " ready");
    terminal.kill().unwrap();
    terminal.wait().unwrap();
    wait_in(&log, "SIGHUP: stopping");
    wait_in(&log, " stopped");
    let broker = Broker::start(CORELINE, data.path(), &[]);
    assert!(!broker.log.text().contains("not clean"), "{}", broker.log.text());
}

#[allow(clippy::disallowed_methods)] // A file has no event to wait for with a deadline.
fn wait_in(log: &Path, part: &str) {
    let begun = Instant::now();
    loop {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        if text.contains(part) {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "no {part:?} in\n{text}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Every file below a folder with its text.
fn tree(folder: &Path) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend([vec![(path.display().to_string(), String::new())], tree(&path)].concat()),
            false => found.push((path.display().to_string(), std::fs::read_to_string(&path).unwrap())),
        }
    }
    found.sort();
    found
}

#[test]
fn a_folder_of_somebody_else_is_refused_and_left_as_it_is() {
    let (kafka, home) = (dir(), dir());
    std::fs::create_dir(kafka.path().join("orders-0")).unwrap();
    std::fs::write(kafka.path().join("meta.properties"), "version=1\nnode.id=1\n").unwrap();
    std::fs::write(kafka.path().join("orders-0/00000000000000000000.log"), "records").unwrap();
    std::fs::write(home.path().join(".bashrc"), "").unwrap();
    for (folder, expected) in [
        (kafka.path(), "is an Apache Kafka data directory (meta.properties and orders-0)"),
        (home.path(), "contains files that are not Coreline's (.bashrc)"),
        (Path::new("/"), "contains files that are not Coreline's"),
    ] {
        let before = (folder != Path::new("/")).then(|| tree(folder));
        let args = ["--data-dir", folder.to_str().unwrap(), "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"];
        let (code, said) = refused(CORELINE, &args, |_| {});
        assert_eq!((code, said.len()), (Some(1), 1), "{said:?}");
        assert!(said[0].contains(expected) && said[0].contains("--data-dir"), "{said:?}");
        assert_eq!(before, (folder != Path::new("/")).then(|| tree(folder)), "nothing was written");
    }
}
