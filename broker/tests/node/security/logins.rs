//! Logins and sessions on the wire: the order of requests, failures, re-authentication, deleted users, and malformed input.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use coreline_cli::scram::Hash::{Sha256, Sha512};
use coreline_storage::io::sim::Rng;
use coreline_testkit::{self as testkit, Broker};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::*;
use tempfile::TempDir;

use super::server;
use super::talker::{Talker, create_users, framed, handshake, message, scram_proof, shell, sized};

/// A broker with the users alice and bob, the topic t, and the listeners SASL and BRIEF, whose sessions last two seconds.
fn start(more: &[&str]) -> (TempDir, Broker, SocketAddr) {
    let home = testkit::dir();
    let settings = [
        "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
        "listener.name.brief.connections.max.reauth.ms=2000",
        "authorization.mode=off",
    ];
    let broker =
        server::start(&home.path().join("d"), &[("SASL", "SASL_PLAINTEXT"), ("BRIEF", "SASL_PLAINTEXT")], &[&settings, more].concat());
    let address = server::address(&broker, "SASL");
    create_users(home.path(), address, &["alice", "bob"]);
    shell(home.path(), "coreline topic create t -F alice.properties").unwrap();
    (home, broker, address)
}

fn long_poll(wait_ms: i32) -> Vec<u8> {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(TopicName("t".into())).with_partitions(vec![partition]);
    framed(11, &FetchRequest::default().with_max_wait_ms(wait_ms).with_min_bytes(1).with_topics(vec![topic]))
}

#[test]
fn users_log_in_and_a_failure_does_not_say_why() {
    let (_home, broker, address) = start(&[]);
    let all_ways = |user: &str, password: &str| {
        let mut talkers = [(); 3].map(|()| Talker::to(address));
        let outcomes =
            [talkers[0].scram(Sha256, user, password), talkers[1].scram(Sha512, user, password), talkers[2].plain(user, password)];
        (outcomes, talkers.map(|mut talker| talker.is_served()))
    };
    for _ in 0..3 {
        assert_eq!(all_ways("alice", "alice-secret"), ([Ok(0); 3], [true; 3]));
    }
    for (user, password) in [("alice", "bob-secret"), ("alice", "alice-secre"), ("carol", "alice-secret")] {
        let began = Instant::now();
        assert_eq!(all_ways(user, password), ([Err(58); 3], [false; 3]), "{user}");
        assert!(began.elapsed() >= Duration::from_millis(300));
    }
    let refusal = |user: &str| {
        let mut talker = Talker::to(address);
        let challenge = talker.begin("SCRAM-SHA-256", format!("n,,n={user},r=x")).unwrap().auth_bytes;
        let salt = String::from_utf8_lossy(&challenge).split_once(',').unwrap().1.to_owned();
        (salt, challenge.len(), talker.call(2, &message(scram_proof(Sha256, "wrong", "", &challenge))))
    };
    let (known, unknown) = (refusal("alice"), refusal("carol"));
    assert_eq!((known.1, &known.2), (unknown.1, &unknown.2));
    assert_eq!(refusal("carol").0, unknown.0);
    assert_eq!(broker.metric("coreline_failed_logins_total"), 12.0);
    broker.log.wait_for("wrong password, or no such user").unwrap();
    assert!(!broker.log.text().contains("-secre"));
}

#[test]
fn requests_out_of_order_end_the_connection() {
    let (_home, broker, address) = start(&[]);
    let mut talker = Talker::to(address);
    assert_eq!(
        talker
            .call(3, &ApiVersionsRequest::default().with_client_software_name("a".into()).with_client_software_version("1".into()))
            .error_code,
        0
    );
    assert!(!talker.is_served());

    let mut talker = Talker::to(address);
    assert!(talker.say("\0alice\0alice-secret").is_err_and(|code| code == 34) && talker.is_closed());
    let mut talker = Talker::to(address);
    assert_eq!([(); 2].map(|()| talker.call(1, &handshake("PLAIN")).error_code), [0, 34]);
    assert!(talker.is_closed());
    let mut talker = Talker::to(address);
    assert!(talker.begin("SCRAM-SHA-256", "n,,n=alice,r=x").is_ok() && !talker.is_served());
    for other in ["GSSAPI", "OAUTHBEARER", "plain", ""] {
        let mut talker = Talker::to(address);
        let answer = talker.call(1, &handshake(other));
        assert!(answer.error_code == 33 && answer.mechanisms.len() == 3 && talker.is_closed(), "{other}");
    }
    let mut open = Talker::to(broker.addr);
    assert_eq!((open.plain("alice", "alice-secret"), open.say("x").err(), open.is_served()), (Err(34), Some(34), true));

    // After SaslHandshake v0 the messages have no header.
    let bare = |mechanism, password: &str| {
        let mut talker = Talker::to(address);
        assert_eq!(talker.call(0, &handshake(mechanism)).error_code, 0);
        let mut last = format!("\0alice\0{password}");
        if mechanism != "PLAIN" {
            talker.write(&sized(b"n,,n=alice,r=x"));
            last = scram_proof(Sha512, password, "n=alice,r=x", &testkit::read_frame(&mut talker.0).unwrap());
        }
        talker.write(&sized(last.as_bytes()));
        !talker.is_closed() && talker.is_served()
    };
    for mechanism in ["PLAIN", "SCRAM-SHA-512"] {
        assert!(bare(mechanism, "alice-secret") && !bare(mechanism, "wrong"), "{mechanism}");
    }
}

#[test]
fn cve_2024_56128_and_cve_2017_12610_a_recorded_or_borrowed_login_is_refused() {
    let (home, _broker, address) = start(&[]);
    let begin = || {
        let mut talker = Talker::to(address);
        let challenge = talker.begin("SCRAM-SHA-256", "n,,n=alice,r=x").unwrap().auth_bytes;
        (talker, scram_proof(Sha256, "alice-secret", "n=alice,r=x", &challenge))
    };
    let (mut first, recorded) = begin();
    assert!(first.say(&recorded).is_ok());
    assert_eq!(begin().0.say(&recorded).err(), Some(58));
    assert_eq!(Talker::to(address).begin("PLAIN", "bob\0alice\0alice-secret").err(), Some(58));
    assert_eq!(Talker::to(address).begin("SCRAM-SHA-256", "n,a=bob,n=alice,r=x").err(), Some(58));

    // An old password counts neither in a login that has begun, nor where it is remembered.
    let (mut begun, proof) = begin();
    (0..8).for_each(|_| assert_eq!(Talker::to(address).plain("alice", "alice-secret"), Ok(0)));
    shell(home.path(), "echo newer | coreline user password alice --keep-sessions --local d").unwrap();
    assert_eq!(begun.say(proof).err(), Some(58));
    assert_eq!([Talker::to(address).plain("alice", "alice-secret"), Talker::to(address).plain("alice", "newer")], [Err(58), Ok(0)]);
    assert!(first.is_served(), "a planned change ends no session");
    assert_eq!(first.say(&recorded).err(), Some(34));
}

#[test]
fn a_re_authentication_is_a_barrier_and_keeps_the_user() {
    let (_home, broker, address) = start(&[]);
    let logged_in = || {
        let mut talker = Talker::to(address);
        assert_eq!(talker.plain("alice", "alice-secret"), Ok(0));
        talker
    };
    let metadata = framed(4, &MetadataRequest::default());
    for (password, code) in [("alice-secret", 0), ("wrong", 58)] {
        // The poll is longer than a connection that fails waits for its last answers.
        let mut talker = logged_in();
        let login = [framed(1, &handshake("PLAIN")), framed(2, &message(format!("\0alice\0{password}")))].concat();
        talker.write(&[&long_poll(1500)[..], &login, &metadata].concat());
        assert_eq!(talker.receive::<FetchRequest>(11).expect("the earlier request is answered").error_code, 0);
        assert_eq!(talker.receive::<SaslHandshakeRequest>(1).unwrap().error_code, 0);
        assert_eq!(talker.receive::<SaslAuthenticateRequest>(2).unwrap().error_code, code);
        assert_eq!(talker.receive::<MetadataRequest>(4).is_some(), code == 0);
    }
    let mut talker = logged_in();
    assert!(talker.call(1, &handshake("PLAIN")).error_code == 0 && !talker.is_served());
    assert_eq!(logged_in().plain("bob", "bob-secret"), Err(58));
    assert_eq!(logged_in().scram(Sha256, "alice", "alice-secret"), Err(34));

    let [mut late, mut again] = [(); 2].map(|()| Talker::to(server::address(&broker, "BRIEF")));
    assert_eq!([&mut late, &mut again].map(|talker| talker.scram(Sha256, "bob", "bob-secret")), [Ok(2000); 2]);
    let mut clock = logged_in();
    clock.write(&long_poll(2100));
    clock.receive::<FetchRequest>(11).unwrap();
    assert!(!late.is_served());
    for version in 0..=2 {
        let mut talker = Talker::to(server::address(&broker, "BRIEF"));
        assert_eq!(talker.call(1, &handshake("PLAIN")).error_code, 0);
        let answer = talker.call(version, &message("\0bob\0bob-secret"));
        assert_eq!((answer.error_code, answer.session_lifetime_ms), (0, if version == 0 { 0 } else { 2000 }));
    }
    assert!(again.scram(Sha256, "bob", "bob-secret") == Ok(2000) && again.is_served());
}

#[test]
fn the_sessions_of_a_deleted_user_end() {
    let (home, _broker, address) = start(&[]);
    let [mut polling, mut asking, mut other] = [(); 3].map(|()| Talker::to(address));
    assert_eq!(
        [polling.plain("bob", "bob-secret"), asking.scram(Sha512, "bob", "bob-secret"), other.plain("alice", "alice-secret")],
        [Ok(0); 3]
    );
    polling.write(&long_poll(50_000));
    shell(home.path(), "coreline user delete bob --local d && echo bob-secret | coreline user create bob --local d").unwrap();
    assert!(!asking.is_served() && polling.is_closed() && other.is_served());
    assert_eq!(Talker::to(address).plain("bob", "bob-secret"), Ok(0));
}

#[test]
fn the_command_line_authenticates_again_while_it_produces_and_consumes() {
    let (home, broker, _) = start(&[
        "listener.name.brief.connections.max.reauth.ms=1000",
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=1",
    ]);
    let options = format!("-F alice.properties -b {}", server::address(&broker, "BRIEF"));
    let produce = format!("for i in $(seq 25); do echo $i; sleep 0.1; done | coreline produce t {options}");
    let read = shell(home.path(), &format!("{produce} & timeout 60 coreline consume t -o start -n 25 {options} && wait $!")).unwrap();
    assert_eq!(read, (1..=25).map(|i| format!("{i}\n")).collect::<String>());
    assert!(broker.metric("coreline_reauthentications_total") > 0.0);
}

#[test]
fn cve_2022_34917_malformed_and_oversized_logins_cost_their_connection_and_nothing_else() {
    let (_home, broker, address) = start(&["connection.failed.authentication.delay.ms=0"]);
    let mut talker = Talker::to(address);
    assert_eq!(talker.call(0, &handshake("PLAIN")).error_code, 0);
    talker.write(&(90_u32 << 20).to_be_bytes());
    assert!(talker.is_closed());

    let logins = broker.metric("coreline_logins_total");
    let seed = std::env::var("CORELINE_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = Rng::new(seed);
    let mut damage = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        for _ in 0..=rng.below(3) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = [0, 0xff, b',', b'=', rng.below(256) as u8][rng.below(5) as usize];
        }
        bytes
    };
    for round in 0..200 {
        let (mechanism, first) = [("PLAIN", "\0alice\0not-hers"), ("SCRAM-SHA-256", "n,,n=alice,r=x,tokenauth=true")][round % 2];
        // A malformed message is answered, or clients would hang.
        let mut talker = Talker::to(address);
        let outcome = talker.begin(mechanism, damage(first.as_bytes())).and_then(|_| talker.say(damage(b"c=biws,r=x,p=AAAA")));
        assert!(outcome.err() == Some(58) && talker.is_closed(), "seed {seed}, round {round}");

        let mut talker = Talker::to(address);
        let frames = [framed((round / 2 % 2) as i16, &handshake(mechanism)), framed(2, &message(first))];
        talker.write(&[damage(&frames.concat()), framed(4, &MetadataRequest::default())].concat());
        let _ = talker.0.shutdown(std::net::Shutdown::Write);
        while !talker.is_closed() {}
    }
    assert_eq!((broker.metric("coreline_handler_panics_total"), broker.metric("coreline_logins_total")), (0.0, logins), "seed {seed}");
    assert_eq!(Talker::to(address).plain("alice", "alice-secret"), Ok(0));
}
