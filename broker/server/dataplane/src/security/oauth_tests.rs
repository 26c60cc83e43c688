//! Tests of OAuth tokens and key sets: published holes, and seeded malformed input.

use std::time::Duration;

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::oauth_jwt::{self, Expected, UNKNOWN_KEY};
use super::oauth_keys::KeySet;
use super::oauth_source::Source;
use super::sasl_tests::mutated;

const NOW_MS: i64 = 1_000_000;

fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn key_set() -> String {
    let x = URL_SAFE_NO_PAD.encode(pair(1).public_key());
    let keys = [
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": x}),
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "encrypts", "use": "enc", "x": x}),
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "bound", "alg": "ES256", "x": x}),
        json!({"kty": "oct", "kid": "shared", "k": x}),
    ];
    json!({ "keys": keys }).to_string()
}

fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(sign(signed.as_bytes())))
}

fn by(seed: u8) -> impl Fn(&[u8]) -> Vec<u8> {
    move |message| pair(seed).sign(message).as_ref().to_vec()
}

fn claims() -> Value {
    json!({"iss": "idp", "aud": "kafka", "sub": "alice", "exp": 1060})
}

fn check(token: &str) -> Result<(String, Duration), &'static str> {
    check_with(token, None).map(|(principal, left)| (principal.name().to_owned(), left))
}

fn check_with(token: &str, groups_claim: Option<&str>) -> Result<(crate::request::Principal, Duration), &'static str> {
    let groups_claim = groups_claim.map(|claim| crate::metadata::access::groups::claim_path(claim).unwrap());
    let list = |names: &[&str]| names.iter().map(|name| name.to_string()).collect();
    let (audiences, algorithms) = (Some(list(&["other", "kafka"])), list(&["EdDSA", "ES256", "RS256"]));
    let expected = Expected {
        issuer: "idp".into(),
        audiences,
        name_claim: "sub".into(),
        groups_claim,
        is_groups_claim_optional: false,
        algorithms,
        skew_ms: 30_000,
    };
    oauth_jwt::check(token, &KeySet::parse(&key_set()).unwrap(), &expected, NOW_MS)
}

/// The seconds that a token with this claim has left; null removes the claim.
fn with(claim: &str, value: Value) -> Result<u64, &'static str> {
    let mut claims = claims();
    claims[claim] = value;
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    check(&token(&json!({"alg": "EdDSA", "kid": "one"}), &claims, by(1))).map(|(_, left)| left.as_secs())
}

#[test]
fn a_valid_token_names_its_user_and_its_time() {
    assert_eq!(check(&token(&json!({"alg": "EdDSA"}), &claims(), by(1))), Ok(("alice".into(), Duration::from_secs(60))));
    assert_eq!(with("aud", json!(["x", "kafka"])), Ok(60));
    assert_eq!(with("iat", json!(1031)), Ok(60));
    assert_eq!(with("nbf", json!(1030)), Ok(60));
    assert_eq!(with("exp", json!(990.0)), Ok(20), "within the skew");
    for (claim, value) in [("exp", json!(970)), ("nbf", json!(1031)), ("iss", json!("idp2")), ("aud", json!(["x"]))] {
        assert!(with(claim, value).is_err(), "{claim}");
    }
}

#[test]
fn a_token_without_an_audience_needs_the_operators_word() {
    let oauth = "listeners=SASL_PLAINTEXT://localhost:1 sasl.enabled.mechanisms=OAUTHBEARER sasl.oauthbearer.expected.issuer=idp \
                 sasl.oauthbearer.jwks.endpoint.url=file:k";
    let start = |more: &str| crate::config::Config::with(&Vec::from_iter(oauth.split(' ').chain([more])));
    let allowed = "sasl.oauthbearer.allow.unverified.audience=true";
    assert!(start("shards=1").is_err_and(|why| why.to_string().ends_with(allowed)) && start(allowed).is_ok());
}

#[test]
fn cve_2026_33557_a_token_without_the_providers_signature_is_refused() {
    let header = |algorithm: &str, id: &str| json!({"alg": algorithm, "kid": id});
    let with_public_key =
        |message: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, pair(1).public_key().as_ref()), message).as_ref().to_vec();
    let own_key = json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(pair(2).public_key())});
    for forged in [
        token(&header("none", "one"), &claims(), |_| vec![]),
        token(&header("EdDSA", "one"), &claims(), |_| vec![]),
        token(&header("EdDSA", "one"), &claims(), by(2)),
        token(&header("HS256", "one"), &claims(), with_public_key),
        token(&header("HS256", "shared"), &claims(), with_public_key),
        token(&header("RS256", "one"), &claims(), by(1)),
        token(&header("EdDSA", "bound"), &claims(), by(1)),
        token(&header("EdDSA", "encrypts"), &claims(), by(1)),
        token(&json!({"alg": "EdDSA", "jwk": own_key}), &claims(), by(2)),
        token(&json!({"alg": "EdDSA", "crit": ["b64"]}), &claims(), by(1)),
    ] {
        assert!(check(&forged).is_err(), "{forged}");
    }
    assert_eq!(check(&token(&header("EdDSA", "newer"), &claims(), by(2))), Err(UNKNOWN_KEY));
    assert_eq!(check(&token(&json!({"alg": "EdDSA"}), &claims(), by(2))), Err(UNKNOWN_KEY));
}

#[test]
fn cve_2026_25537_a_claim_of_the_wrong_type_is_not_an_absent_one() {
    for claim in ["exp", "iss", "aud", "sub"] {
        assert!(with(claim, Value::Null).is_err(), "{claim}");
    }
    for claim in ["exp", "nbf", "iat", "iss", "aud", "sub"] {
        for value in [json!(true), json!({}), json!([1]), json!(["kafka", 1]), json!("")] {
            assert!(with(claim, value.clone()).is_err(), "{claim}: {value}");
        }
    }
    assert!(with("exp", json!("1060")).is_err() && with("nbf", json!("99999")).is_err());
}

#[test]
fn only_https_and_files_are_sources() {
    for url in
        ["http://localhost/keys", "ldap://localhost/", "/keys.json", "https://a:b@localhost/", "https://localhost/a\r\nX: y", "https:///"]
    {
        assert!(Source::new(url, None, None).is_err_and(|why| why.starts_with("must be https://")), "{url}");
    }
}

#[test]
fn malformed_input_never_panics_and_never_logs_in() {
    let (good, keys) = (token(&json!({"alg": "EdDSA", "kid": "one"}), &claims(), by(1)), key_set());
    for seed in 0..3000 {
        let random = &mut seed.clone();
        assert!(check(&String::from_utf8_lossy(&mutated(good.as_bytes(), random))).is_err(), "seed {seed}");
        let _ = KeySet::parse(&String::from_utf8_lossy(&mutated(keys.as_bytes(), random)));
    }
}

#[test]
fn a_key_on_p521_checks_es512() {
    let pair = aws_lc_rs::signature::EcdsaKeyPair::generate(&aws_lc_rs::signature::ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
    let [x, y] = [1..67, 67..133].map(|part| URL_SAFE_NO_PAD.encode(&pair.public_key().as_ref()[part]));
    let keys = KeySet::parse(&json!({"keys": [{"kty": "EC", "crv": "P-521", "x": x, "y": y}]}).to_string()).unwrap();
    let signature = pair.sign(&aws_lc_rs::rand::SystemRandom::new(), b"a").unwrap();
    assert_eq!([b"a", b"b"].map(|message| keys.verify(None, "ES512", message, signature.as_ref())), [Some(true), Some(false)]);
}

#[test]
fn groups_come_only_from_the_named_claim_and_a_token_that_hides_them_is_refused() {
    let groups = |claim: Option<&str>, more: Value| {
        let mut claims = claims();
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        check_with(&token(&json!({"alg": "EdDSA"}), &claims, by(1)), claim)
            .ok()
            .map(|(principal, _)| principal.groups().join("|").replace('\0', "?"))
    };
    assert_eq!(groups(None, json!({"groups": ["a"]})).as_deref(), Some("?*"));
    for (claim, more, expected) in [
        ("groups", json!({"groups": ["b", "", "a", "b"]}), Some("a|b")),
        ("groups", json!({"groups": "Domain Users,x"}), Some("?Domain|?Domain Users|?Users|?x|Domain Users,x")),
        ("groups", json!({"groups": ["Domain Users", "/a/b", "CN=c,O=d"]}), Some("?CN=c|?O=d|?a/b|?b|?c|/a/b|CN=c,O=d|Domain Users")),
        ("groups", json!({"groups": []}), Some("")),
        ("scope", json!({"scope": "b a"}), Some("a|b")),
        ("$.realm_access.roles[*]", json!({"realm_access": {"roles": ["a"]}}), Some("a")),
        ("$['https://a.example/groups']", json!({"https://a.example/groups": ["a"]}), Some("a")),
        ("$.groups", json!({"hasgroups": true}), None),
        ("groups", json!({"roles": ["a"]}), Some("?*")),
        ("groups", json!({"groups": null}), Some("?*")),
        ("realm_access.roles", json!({"realm_access": {"roles": ["a"]}}), Some("a")),
        ("realm_access.roles", json!({"realm_access": {}}), Some("?*")),
        ("https://a.example/groups", json!({"https://a.example/groups": ["a"]}), Some("a")),
        ("access.my.app.roles", json!({"access": {"my.app": {"roles": ["a"]}}}), Some("a")),
        ("realm_access.roles", json!({"realm_access": ["a"]}), None),
        ("groups", json!({"groups": ["a", 7]}), None),
        ("groups", json!({"groups": {"a": true}}), None),
        ("groups", json!({"_claim_names": {"groups": "src1"}}), None),
        ("groups", json!({"hasgroups": true}), None),
        ("groups", json!({"groups": vec!["a"; crate::limits::GROUPS_MAX + 1]}), None),
    ] {
        assert_eq!(groups(Some(claim), more.clone()).as_deref(), expected, "{claim} in {more}");
    }
}
