//! Delegation tokens: `coreline token`, logins with a token, and whose tokens a user may make, see and end.

use coreline_cli::examples::EXAMPLES;
use coreline_cli::scram::Hash::Sha512;
use coreline_testkit as testkit;
use kafka_protocol::messages::*;
use serde_json::Value;

use super::server;
use super::talker::{Talker, create_users, shell};

#[test]
fn a_token_gives_the_rights_of_its_owner_until_it_ends() {
    let home = testkit::dir();
    let broker = server::start(&home.path().join("d"), &[("SASL", "SASL_PLAINTEXT")], &[]);
    let (address, sh) = (server::address(&broker, "SASL"), |line: &str| shell(home.path(), line));
    let fails = |line: &str, part: &str| assert!(sh(line).is_err_and(|why| why.contains(part)), "`{line}`: {:?}", sh(line));
    let rows = |line: &str| serde_json::from_str::<Vec<Value>>(&sh(&format!("coreline token {line} --json")).unwrap()).unwrap();
    let create = |options: &str| {
        ["id", "hmac"].map({
            let row = rows(&format!("create {options}")).remove(0);
            move |field| row[field].as_str().unwrap().to_owned()
        })
    };
    let logged_in = |[id, hmac]: &[String; 2]| {
        let mut talker = Talker::to(address);
        talker.token(id, hmac).map(|lifetime| (talker, lifetime))
    };
    create_users(home.path(), address, &["root --admin", "alice", "bob", "carol"]);
    sh("coreline acl add alice --produce t --local d && coreline topic create t u -F root.properties").unwrap();

    let token = create("--renewer bob -F alice.properties");
    let (mut worker, lifetime) = logged_in(&token).unwrap();
    assert!((86_000_000..=86_400_000).contains(&lifetime));
    assert_eq!(worker.call(4, &MetadataRequest::default().with_topics(None)).topics.len(), 1, "the topics of alice");
    assert_eq!(logged_in(&[token[0].clone(), "alice-secret".into()]).err(), Some(58));
    assert_eq!(Talker::to(address).scram(Sha512, &token[0], &token[1]), Err(58), "a token is no user");
    assert_eq!(Talker::to(address).token("alice", "alice-secret"), Err(58), "a user is no token");

    // A token makes no tokens, nor does anybody without a login.
    for talker in [&mut worker, &mut Talker::to(broker.addr)] {
        let codes = [
            talker.call(3, &CreateDelegationTokenRequest::default()).error_code,
            talker.call(2, &RenewDelegationTokenRequest::default()).error_code,
            talker.call(1, &ExpireDelegationTokenRequest::default()).error_code,
            talker.call(1, &DescribeDelegationTokenRequest::default()).error_code,
        ];
        assert_eq!(codes, [64; 4]);
    }
    fails("coreline token create --local d", "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED");
    fails("coreline token create --owner root -F alice.properties", "DELEGATION_TOKEN_AUTHORIZATION_FAILED");
    let of_carol = create("--owner carol -F root.properties");
    let seen = ["root", "alice", "bob", "carol"].map(|user| rows(&format!("list -F {user}.properties")).len());
    assert_eq!((seen, rows("list --local d")[0]["hmac"].is_null()), ([2, 1, 1, 1], true));
    assert_eq!(rows("list --show-hmac -F bob.properties")[0]["hmac"], *token[1]);
    fails(&format!("coreline token renew {} -F root.properties", token[0]), "DELEGATION_TOKEN_OWNER_MISMATCH");
    rows(&format!("renew {} --for 1h -F bob.properties", token[0]));
    assert!(logged_in(&token).is_ok_and(|(_, lifetime)| lifetime <= 3_600_000));

    // Its three ends: by a command, by time, and with its owner.
    sh(&format!("coreline token expire {} --local d", token[0])).unwrap();
    assert!(!worker.is_served() && logged_in(&token).is_err());
    let brief = create("-F alice.properties");
    let (mut worker, _) = logged_in(&brief).unwrap();
    sh(&format!("coreline token expire {} --in 500ms -F alice.properties", brief[0])).unwrap();
    assert!(worker.is_closed() && logged_in(&brief).is_err());
    let (mut worker, _) = logged_in(&of_carol).unwrap();
    sh("coreline user delete carol --local d").unwrap();
    assert!(!worker.is_served() && rows("list --local d").is_empty());

    let [id, hmac] = create("-F alice.properties");
    let jaas = format!(r#"a.ScramLoginModule required username="{id}" password="{hmac}" tokenauth="true";"#);
    sh(&format!("(grep -v jaas alice.properties; echo 'sasl.jaas.config={jaas}') > worker; coreline produce t -v x -F worker")).unwrap();
    sh(&format!("ln -s d coreline-data; coreline profile create alice -b {address} -F alice.properties")).unwrap();
    for line in EXAMPLES.iter().filter(|(command, _)| command.starts_with("token ")).flat_map(|(_, lines)| *lines) {
        sh(&format!("TOKEN_ID={id}; {line}")).unwrap();
    }
    let mut bob = Talker::to(address);
    assert_eq!(bob.scram(Sha512, "bob", "bob-secret"), Ok(0));
    for version in 1..=3 {
        let created = bob.call(version, &CreateDelegationTokenRequest::default());
        let listed = bob.call(version, &DescribeDelegationTokenRequest::default().with_owners(None)).tokens;
        assert!(listed.len() == 1 && listed[0].hmac == created.hmac && created.principal_name.as_str() == "bob", "v{version}");
        let renewal = RenewDelegationTokenRequest::default().with_hmac(created.hmac.clone());
        let expiry = ExpireDelegationTokenRequest::default().with_hmac(created.hmac).with_expiry_time_period_ms(-1);
        assert_eq!([bob.call(version.min(2), &renewal).error_code, bob.call(version.min(2), &expiry).error_code], [0; 2]);
    }
    assert!(!broker.log.text().contains(&hmac));
}

#[test]
fn no_default_and_no_mode_gives_away_the_tokens_of_others_and_a_setting_ends_all() {
    let home = testkit::dir();
    let start = |setting| server::start(&home.path().join("d"), &[("SASL", "SASL_PLAINTEXT")], &[setting, "super.users=User:root"]);
    let (broker, sh) = (start("allow.everyone.if.no.acl.found=true"), |line: &str| shell(home.path(), line));
    let address = server::address(&broker, "SASL");
    create_users(home.path(), address, &["root", "bob"]);
    let made: Value = serde_json::from_str(&sh("coreline token create --json -F root.properties").unwrap()).unwrap();
    let [id, hmac] = ["id", "hmac"].map(|field| made[0][field].as_str().unwrap());
    for mode in ["off", "report", "on"] {
        sh(&format!("coreline acl mode {mode} --local d && coreline token create --owner bob -F root.properties")).unwrap();
        assert!(
            sh("coreline token create --owner root -F bob.properties").is_err_and(|why| why.contains("AUTHORIZATION_FAILED")),
            "{mode}"
        );
        assert!(!sh("coreline token create -F bob.properties && coreline token list -F bob.properties").unwrap().contains(id), "{mode}");
    }
    assert!(sh("coreline acl add bbo --admin --local d 2>&1").unwrap().contains("did you mean bob?"));
    assert!(!sh("coreline acl add bob --admin --local d 2>&1").unwrap().contains("no user"));
    // A user's name is enough to ask for a login.
    sh(&format!("echo bob-secret >pw; coreline token create --owner root -b {address} --user bob -X sasl.password.location=pw")).unwrap();
    sh("coreline topic create t -F root.properties && coreline acl add '*' --allow describe --topic t --local d").unwrap();
    let refusal = sh("coreline produce t -v x -F bob.properties").unwrap_err();
    assert!(refusal.contains("TOPIC_AUTHORIZATION_FAILED") && refusal.ends_with("nothing was sent\n"), "{refusal}");
    assert!(Talker::to(address).token(id, hmac).is_ok());
    broker.stop();

    let broker = start("delegation.token.enable=false");
    let [mut worker, mut bob] = [(); 2].map(|()| Talker::to(server::address(&broker, "SASL")));
    assert_eq!((worker.token(id, hmac), bob.scram(Sha512, "bob", "bob-secret")), (Err(58), Ok(0)));
    assert_eq!(
        [
            bob.call(3, &CreateDelegationTokenRequest::default()).error_code,
            bob.call(3, &DescribeDelegationTokenRequest::default()).error_code
        ],
        [61; 2]
    );
}
