//! Tests of SCRAM, PLAIN and the state of a connection: published holes, planted bugs, and seeded malformed messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coreline_auth::scram::Hash;
use coreline_auth::secret::Secret;
use coreline_wire::api::ApiKey;

use super::planted::{Bug, PLANTED};
use super::sasl::{Basis, Identity, Mechanism, Next, SaslState};
use super::scram::{Challenge, ClientFirst};
use super::{credentials, sasl_messages};
use crate::metadata::MetadataImage;
use crate::metadata::security::{SecurityImage, SecurityRecord};
use crate::metadata::security_users::ScramMechanism::{Sha256, Sha512};
use crate::metadata::security_users::{Credential, UserId};
use crate::request::Principal;

/// The exchange of RFC 7677, section 3.
const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const OWN_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const LAST: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

fn salted() -> (Vec<u8>, Credential) {
    let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let salted = Hash::Sha256.salted(b"pencil", &salt, 4096);
    let credential = credentials::of_salted(Sha256, &salted, &salt, 4096);
    (salted, credential)
}

fn challenge(credential: &Credential) -> Challenge {
    ClientFirst::parse(FIRST.as_bytes()).unwrap().challenge(credential, OWN_NONCE)
}

/// Changes, cuts or repeats a part of a message, and never returns it as it was.
pub(super) fn mutated(message: &[u8], seed: &mut u64) -> Vec<u8> {
    let mut below = |bound: usize| {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (*seed >> 33) as usize % bound
    };
    let mut bytes = message.to_vec();
    while bytes == message {
        for _ in 0..=below(3) {
            let (from, marks) = (below(bytes.len() + 1), b",=.\0\x01\r\n\"{\xc3\xff-9");
            let to = (from + below(12)).min(bytes.len());
            let new = match below(5) {
                0 => vec![],
                1 => vec![below(256) as u8],
                2 => vec![marks[below(marks.len())]],
                3 => bytes[from..to].repeat(below(40)),
                _ => {
                    bytes.truncate(from);
                    continue;
                }
            };
            bytes.splice(from..to, new);
        }
    }
    bytes
}

#[test]
fn the_exchange_of_the_rfc_succeeds() {
    let credential = salted().1;
    let challenge = challenge(&credential);
    assert_eq!(challenge.message, format!("r=rOprNGfwEbeRWgbNEkqO{OWN_NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"));
    assert_eq!(challenge.verify(Sha256, &credential, LAST.as_bytes()).as_deref(), Ok("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
}

#[test]
fn cve_2024_56128_only_the_exact_nonce_is_accepted() {
    let (salted, credential) = salted();
    // Each proof is right for the message that carries it.
    let accepts = |nonce: &str| {
        let (challenge, signed, key) = (challenge(&credential), format!("c=biws,r={nonce}"), Hash::Sha256.client_key(&salted));
        let messages = format!("{},{},{signed}", &FIRST[3..], challenge.message);
        let proof = STANDARD.encode(Hash::Sha256.mask(&key, credential.stored_key.expose(), messages.as_bytes()));
        challenge.verify(Sha256, &credential, format!("{signed},p={proof}").as_bytes()).is_ok()
    };
    let (client, right) = ("rOprNGfwEbeRWgbNEkqO", format!("rOprNGfwEbeRWgbNEkqO{OWN_NONCE}"));
    assert!(accepts(&right));
    for wrong in ["", client, OWN_NONCE, &right[..right.len() - 1], &format!("{right}x"), &format!("x{right}"), &format!("{client}{right}")]
    {
        assert!(!accepts(wrong), "{wrong}");
    }
    let later = ClientFirst::parse(FIRST.as_bytes()).unwrap().challenge(&credential, "another");
    assert!(later.verify(Sha256, &credential, LAST.as_bytes()).is_err(), "a recorded login is played again");
}

#[test]
fn cve_2017_12610_nobody_acts_as_another_user() {
    assert!(ClientFirst::parse(b"n,a=root,n=alice,r=x").is_err());
    assert_eq!(ClientFirst::parse(b"n,a=a=2Cb=3D,n=a=2Cb=3D,r=x").unwrap().name, "a,b=");
    assert!(sasl_messages::plain(b"root\0alice\0password").is_err());
    assert_eq!(sasl_messages::plain(b"alice\0alice\0password").unwrap().0, "alice");
    // The header is signed, so nobody can add or drop a name on the way.
    let credential = salted().1;
    let named = ClientFirst::parse(FIRST.replace("n,,", "n,a=user,").as_bytes()).unwrap().challenge(&credential, OWN_NONCE);
    assert!(named.verify(Sha256, &credential, LAST.as_bytes()).is_err());
}

#[test]
fn a_made_up_credential_looks_real_and_fits_nothing() {
    let image = |secret: &str| {
        let mut image = MetadataImage::empty();
        image.security = Arc::new(SecurityImage { secret: Some(Secret::new(secret)), ..SecurityImage::default() });
        image
    };
    let made_up = credentials::made_up(&image("a"), Sha256, "user");
    assert_eq!(made_up, credentials::made_up(&image("a"), Sha256, "user"));
    for (secret, mechanism, name) in [("b", Sha256, "user"), ("a", Sha512, "user"), ("a", Sha256, "other")] {
        assert_ne!(made_up.salt, credentials::made_up(&image(secret), mechanism, name).salt);
    }
    assert!(made_up.salt.expose().len() == 25 && made_up.salt.expose().iter().all(u8::is_ascii_alphanumeric));
    for last in [LAST, LAST.split_inclusive("p=").next().unwrap()] {
        assert!(challenge(&made_up).verify(Sha256, &made_up, last.as_bytes()).is_err());
    }
}

#[test]
fn malformed_messages_never_panic_and_never_log_in() {
    let credential = salted().1;
    for seed in 0..20_000 {
        let random = &mut seed.clone();
        assert!(challenge(&credential).verify(Sha256, &credential, &mutated(LAST.as_bytes(), random)).is_err(), "seed {seed}");
        if let Ok(first) = ClientFirst::parse(&mutated(FIRST.as_bytes(), random)) {
            assert!(first.challenge(&credential, OWN_NONCE).verify(Sha256, &credential, LAST.as_bytes()).is_err(), "seed {seed}");
        }
        let names = [
            ClientFirst::parse(&mutated("n,a=ä=2C,n=ä=2C,r=x,tokenauth=true".as_bytes(), random)).ok().map(|first| first.name),
            sasl_messages::plain(&mutated(b"\0alice\0password", random)).ok().map(|(name, _)| name.to_owned()),
            sasl_messages::bearer(&mutated(b"n,a=alice,\x01auth=Bearer a.b.c\x01k=v\x01\x01", random)).ok().and_then(|(name, _)| name),
        ];
        assert!(names.iter().flatten().all(|name| !name.is_empty() && !name.contains('\0')), "seed {seed}");
    }
}

/// A connection of alice, whose session lasts a second.
struct Session {
    state: SaslState,
    image: SecurityImage,
    began: Instant,
}

impl Session {
    fn new() -> Session {
        let mut session = Session { state: SaslState::default(), image: SecurityImage::default(), began: Instant::now() };
        session.create_alice(1);
        assert_eq!(session.establish(Principal::user("alice"), 0), Ok(Some(Duration::from_secs(1))));
        session
    }

    fn create_alice(&mut self, id: u128) {
        let credential = credentials::of_salted(Sha256, b"salted", b"salt", 4096);
        self.image.replay(&SecurityRecord::Credential { user: "alice".into(), id: UserId(id), mechanism: Sha256, credential });
    }

    fn establish(&mut self, principal: Principal, at_ms: u64) -> Result<Option<Duration>, &'static str> {
        let identity = Identity { principal, basis: Basis::User(UserId(1)), valid_for: Some(Duration::from_secs(9)) };
        self.state.establish(identity, Mechanism::Plain, Some(Duration::from_secs(1)), self.began + Duration::from_millis(at_ms))
    }

    fn next(&mut self, api: ApiKey, at_ms: u64) -> Next {
        self.state.next(Some(api), &self.image, self.began + Duration::from_millis(at_ms), 0)
    }
}

#[test]
fn a_stranger_gets_versions_and_a_handshake_and_nothing_else() {
    for api in coreline_wire::api::ALL.iter().map(|spec| Some(spec.key)).chain([None]) {
        let next = SaslState::default().next(api, &SecurityImage::default(), Instant::now(), 0);
        let fits = match api {
            Some(ApiKey::ApiVersions) => matches!(next, Next::Serve),
            Some(ApiKey::SaslHandshake) => matches!(next, Next::Handshake),
            Some(ApiKey::SaslAuthenticate) => matches!(next, Next::IllegalState),
            _ => matches!(next, Next::Close(_)),
        };
        assert!(fits, "{api:?}: {next:?}");
    }
}

#[test]
fn no_request_is_served_in_the_middle_of_a_re_authentication() {
    for (api, at_ms) in [(ApiKey::Produce, 500), (ApiKey::Fetch, 5000), (ApiKey::ApiVersions, 500)] {
        let mut session = Session::new();
        assert!(matches!(session.next(ApiKey::SaslHandshake, at_ms), Next::Handshake) && session.state.begin(Mechanism::Plain, false));
        assert!(matches!(session.next(api, at_ms), Next::Close(_)), "{api}");
    }
}

#[test]
fn a_session_ends_unless_the_same_user_logs_in_again_in_the_same_way() {
    let mut session = Session::new();
    assert!(matches!(session.next(ApiKey::Produce, 1000), Next::Serve));
    assert!(matches!(session.next(ApiKey::Produce, 1001), Next::Close(_)));
    assert!(!session.state.begin(Mechanism::Scram(Sha256), false) && !session.state.begin(Mechanism::Plain, true));
    for other in [Principal::user("root"), Principal::token_owner("alice")] {
        assert!(session.establish(other, 2000).is_err());
    }
    assert!(session.establish(Principal::user("alice"), 2000).is_ok() && matches!(session.next(ApiKey::Produce, 3000), Next::Serve));
    session.image.replay(&SecurityRecord::RemoveCredential { user: "alice".into(), mechanism: Sha256 });
    assert!(matches!(session.next(ApiKey::Produce, 3000), Next::Close(_)));
    session.create_alice(2);
    assert!(matches!(session.next(ApiKey::Produce, 3000), Next::Close(_)), "another user of the same name");
}

#[test]
fn the_planted_bugs_are_found() {
    let tests: [(Bug, fn()); 2] = [
        (Bug::NonceByPrefix, cve_2024_56128_only_the_exact_nonce_is_accepted),
        (Bug::BarrierLeftOut, no_request_is_served_in_the_middle_of_a_re_authentication),
    ];
    for (bug, test) in tests {
        PLANTED.set(Some(bug));
        let outcome = std::panic::catch_unwind(test);
        PLANTED.set(None);
        assert!(outcome.is_err(), "{bug:?} was not found");
    }
}
