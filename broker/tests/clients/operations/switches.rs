//! Stock clients follow their bootstrap name through a planned switch to a standby and back, `CORELINE_ROUNDS` times.
//!
//! Each site has three nodes with TLS and logins, and the other site is 30 ms away. The applications' user exists only on the first one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use coreline_testkit::nodes::{Cluster, number, report};
use coreline_testkit::probe::free_port;
use coreline_testkit::process::{self, Ended};
use coreline_testkit::relay::Relay;
use coreline_testkit::sockets::sleep;
use coreline_testkit::waiting::{wait_for, wait_until};
use coreline_testkit::{PATIENCE, cli, dir, needs};

use super::programs::{Commands, Programs, READERS, names};
use crate::CORELINE;

const PASSWORD: &str = "a long password";
const FAR: Relay = Relay { connecting: Duration::from_millis(30), one_way: Duration::from_millis(15), answer_bytes_per_s: None };

struct Site {
    cluster: Cluster,
    /// The bootstrap addresses for its own clients, and for the other site.
    near: Vec<String>,
    far: Vec<String>,
}

impl Site {
    fn start(home: &Path) -> Site {
        let (mut cluster, mut near, mut far) = (Cluster::empty(CORELINE), Vec::new(), Vec::new());
        let nodes = [(); 3].map(|()| cluster.add());
        for node in nodes {
            let [own, behind_relay] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
            let (plain, relay) = (cluster.address(node), FAR.to(behind_relay.clone()));
            let settings = [
                format!("advertised.listeners=PLAINTEXT://{plain},NEAR://{own},FAR://{relay}"),
                "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,NEAR:SASL_SSL,FAR:SASL_SSL".to_owned(),
                format!("ssl.keystore.location={}", home.join("node.pem").display()),
                "authorization.mode=on".to_owned(),
                "insecure.listeners=CLUSTER,PLAINTEXT".to_owned(),
                "super.users=User:ANONYMOUS;User:admin".to_owned(),
            ];
            cluster.arguments = settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting]).collect();
            cluster.arguments.push("--cluster-id=c3RhbmRieS1jbHVzdGVyMQ".to_owned());
            cluster.set_more_listeners(node, vec![format!("NEAR://{own}"), format!("FAR://{behind_relay}")]);
            cluster.set_join(node, &nodes);
            cluster.spawn(node);
            near.push(own);
            far.push(relay);
        }
        cluster.wait_until_whole();
        cluster.try_coreline(0, &["user", "create", "admin"], PASSWORD).unwrap();
        Site { cluster, near, far }
    }

    /// `coreline standby` on a host of this site.
    fn standby(&self, other: &Site, home: &Path, words: &[&str]) -> Command {
        let (login, from) = (home.join("admin.properties").display().to_string(), other.far.join(","));
        cli::command(
            CORELINE,
            self.near.join(","),
            &[&["standby"], words, &["-F", &login, "--from-config", &login, "--from", &from]].concat(),
        )
    }
}

/// Prints what the two instances of `follow` have said if the test fails.
struct Logs<'a>(&'a Path);

impl Drop for Logs<'_> {
    fn drop(&mut self) {
        for log in ["west.log", "east.log"].into_iter().filter(|_| std::thread::panicking()) {
            eprintln!("==== {log} ====\n{}", fs::read_to_string(self.0.join(log)).unwrap_or_default());
        }
    }
}

/// Writes the certificate and the administrator's login, and returns the applications' settings: their libraries' defaults, and a login.
fn secure(home: &Path) -> Vec<String> {
    let script = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -subj /CN=site -addext subjectAltName=IP:127.0.0.1 \
        -addext basicConstraints=critical,CA:FALSE && cat key.pem ca.pem >node.pem";
    assert!(process::run(Command::new("sh").args(["-c", script]).current_dir(home), PATIENCE).unwrap().status.success());
    let ca = home.join("ca.pem").display().to_string();
    let login = |user| {
        format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.ca.location={ca}\nsasl.username={user}\nsasl.password={PASSWORD}"
        )
    };
    fs::write(home.join("admin.properties"), login("admin")).unwrap();
    fs::write(home.join("shop.properties"), login("shop")).unwrap();
    let backoffs = "retry.backoff.max.ms=1000";
    let java = format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\nssl.truststore.location={ca}\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"shop\" password=\"{PASSWORD}\";\n\
         {backoffs}\nreconnect.backoff.max.ms=1000\nmetadata.max.age.ms=300000\nmax.block.ms=60000\nrequest.timeout.ms=30000\ndelivery.timeout.ms=120000"
    );
    let librdkafka = format!("{}\n{backoffs}\nreconnect.backoff.max.ms=10000\ntopic.metadata.refresh.interval.ms=300000", login("shop"));
    java.lines().map(|line| format!("java:{line}")).chain(librdkafka.lines().map(|line| format!("librdkafka:{line}"))).collect()
}

fn acknowledged(programs: &Programs, producer: &str) -> usize {
    programs.ledger().acknowledged.iter().filter(|value| value.starts_with(producer)).count()
}

/// Runs a promotion, and waits until each producer has written to the new site. Returns the longest time without an answer to each.
fn switch(programs: &Programs, mut promote: Command) -> BTreeMap<String, Duration> {
    let promoting = std::thread::spawn(move || cli::feed(&mut promote, b"").ok());
    let mut seen = BTreeMap::from_iter(names(&["idempotent"]).into_iter().map(|name| (name, (0, Instant::now(), Duration::ZERO))));
    let mut look = || {
        for (name, (count, at, longest)) in &mut seen {
            *longest = at.elapsed().max(*longest);
            if std::mem::replace(count, acknowledged(programs, name)) != *count {
                *at = Instant::now();
            }
        }
        Vec::from_iter(seen.values().map(|(count, ..)| *count))
    };
    while !promoting.is_finished() {
        look();
        sleep(Duration::from_millis(20));
    }
    promoting.join().unwrap();
    let before = look();
    wait_until("the producers to write to the new site", || look().iter().zip(&before).all(|(now, before)| now > before));
    seen.into_iter().map(|(name, (.., longest))| (name, longest)).collect()
}

#[test]
#[ignore = "long: six nodes with TLS, and stock clients"]
fn stock_clients_follow_switches_there_and_back() {
    needs!("openssl");
    let Some(commands) = Commands::prepare() else { return };
    let home = dir();
    let (home, name_file) = (home.path(), home.path().join("name"));
    let settings = secure(home);
    let sites = [Site::start(home), Site::start(home)];
    let [east, west] = &sites;
    east.cluster.try_coreline(0, &["user", "create", "shop"], PASSWORD).unwrap();
    east.cluster.coreline(&["acl", "add", "shop", "--produce", "orders", "--consume", "orders", "--group", "*"]);
    east.cluster.coreline(&["topic", "create", "orders", "-p", "3"]);
    fs::write(&name_file, &east.near[0]).unwrap();
    let file = name_file.clone();
    let name = Relay::default().by_name(move || fs::read_to_string(&file).unwrap_or_default().trim().to_owned());
    let follow = |site: &Site, other: &Site, log: &str| {
        Ended::logging_to(&mut site.standby(other, home, &["follow"]), File::create(home.join(log)).unwrap()).unwrap()
    };
    let _logs = Logs(home);
    let first = follow(west, east, "west.log");
    wait_for("the standby", || west.cluster.try_coreline(0, &["consume", "orders", "-e"], ""));
    let _following = [first, follow(east, west, "east.log")];

    let mut programs =
        Programs::launch(&commands, &Vec::from_iter([&*name, "orders", "earliest"].into_iter().chain(settings.iter().map(String::as_str))));
    names(&["idempotent"]).iter().chain(&names(&READERS)).for_each(|name| programs.start(name));
    let has_newest = |programs: &Programs, from: usize| {
        let ledger = programs.ledger();
        names(&READERS).iter().all(|name| ledger.acknowledged[from..].iter().any(|value| ledger.has_got(name, value)))
    };
    wait_until("all readers", || has_newest(&programs, 0) && names(&["idempotent"]).iter().all(|name| acknowledged(&programs, name) > 0));
    // Nobody is refused the records of an empty topic, because `-e` then fetches none.
    wait_until("a recovery point", || !west.cluster.coreline(&["consume", "__coreline-standby", "-e"]).is_empty());
    east.cluster.coreline(&["acl", "add", "shop", "--allow", "read,describe", "--topic", "*"]);
    east.cluster.coreline(&["topic", "create", "other"]);
    let shop = home.join("shop.properties").display().to_string();
    let read = |topic| cli::run(CORELINE, west.near.join(","), &["consume", topic, "-e", "-F", &shop], "").result();
    wait_for("the new right", || read("other"));
    read("__coreline-standby").expect_err("it names all topics and groups");
    let first_for_queues = programs.ledger().acknowledged.len() + 20;
    for (site, other) in [(west, east), (east, west)].into_iter().cycle().take(2 * number("CORELINE_ROUNDS").unwrap_or(1) as usize) {
        let command = format!("echo {} >{}", site.near[0], name_file.display());
        let pauses = switch(&programs, site.standby(other, home, &["promote", "--execute", "--switch-command", &command]));
        report(&format!("a switch has paused writes for {pauses:.1?}"));
        let from = programs.ledger().acknowledged.len();
        wait_until("all readers on the new site", || has_newest(&programs, from));
    }
    names(&["idempotent"]).iter().for_each(|name| programs.order("stop", name));
    wait_until("the producers' end", || !programs.ledger().running.iter().any(|name| name.ends_with("idempotent")));
    let (mut all, stored) = (programs.ledger().acknowledged.clone(), east.cluster.coreline(&["consume", "orders", "-e"]));
    for name in names(&READERS) {
        let due = &all[if name.ends_with("queue") { first_for_queues } else { 0 }..];
        wait_until(&format!("{name} to get all records"), || due.iter().all(|value| programs.ledger().has_got(&name, value)));
    }
    let mut stored = Vec::from_iter(stored.lines());
    stored.sort_unstable();
    all.sort();
    assert_eq!(stored, all, "each acknowledged record is stored once, and no other");
    // The numbers have no gap, so no record has failed.
    for producer in names(&["idempotent"]) {
        let numbers = Vec::from_iter(all.iter().filter_map(|value| value.strip_prefix(&format!("{producer}:"))?.parse::<usize>().ok()));
        assert_eq!(numbers.iter().max().unwrap() + 1 - numbers.iter().min().unwrap(), numbers.len(), "{producer}");
    }
    assert_eq!(programs.ledger().faults, [""; 0]);
}
