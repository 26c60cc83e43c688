//! Tests of the decisions on credentials and delegation tokens, and of their way through a snapshot.

use coreline_dataplane::security::credentials::of_salted;
use coreline_metadata::security_users::ScramMechanism::{self, Sha256, Sha512};
use coreline_metadata::security_users::{Credential, DelegationToken};
use coreline_wire::error_code::ErrorCode;

use super::security::{SecurityRequest, SecurityResponse};
use super::security_tokens::TokenChange;
use super::security_users::CredentialChange;
use super::testing::World;
use super::{ControllerRequest, ControllerResponse};
use crate::quorum::snapshot::{SnapshotContent, version_of};
use crate::quorum::stored::StoredMembershipConfig;

fn credential(iterations: u32) -> Credential {
    of_salted(Sha256, b"salted", b"salt", iterations)
}

fn set(user: &str, mechanism: ScramMechanism, iterations: u32) -> CredentialChange {
    CredentialChange { user: user.into(), mechanism: Some(mechanism), credential: Some(credential(iterations)) }
}

fn remove(user: &str, mechanism: ScramMechanism) -> CredentialChange {
    CredentialChange { credential: None, ..set(user, mechanism, 0) }
}

fn alter(world: &mut World, changes: Vec<CredentialChange>) -> Vec<(String, i16)> {
    match world.submit(&ControllerRequest::Security(SecurityRequest::AlterCredentials(changes))) {
        ControllerResponse::Security(SecurityResponse::AlterCredentials(results)) => {
            results.into_iter().map(|(user, result)| (user, result.map_or_else(|error| error.code.code(), |()| 0))).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn token(world: &mut World, user: Option<&str>, now_ms: i64, change: TokenChange) -> Result<DelegationToken, ErrorCode> {
    match world.submit(&ControllerRequest::Security(SecurityRequest::Token { change, user: user.map(str::to_owned), now_ms })) {
        ControllerResponse::Security(SecurityResponse::Token(outcome)) => outcome.map_err(|error| error.code),
        other => panic!("{other:?}"),
    }
}

fn creation(world: &World, owner: &str, requester: &str) -> TokenChange {
    let requester_id = world.image.security.users.get(requester).map(|user| user.id);
    TokenChange::Create { owner: owner.into(), requester_id, renewers: vec!["renewer".into()], period_ms: 100, lifetime_ms: 250 }
}

fn create(world: &mut World, owner: &str, requester: &str, now_ms: i64) -> DelegationToken {
    let change = creation(world, owner, requester);
    token(world, Some(requester), now_ms, change).expect("created")
}

#[test]
fn each_user_of_a_request_is_decided_by_itself() {
    let mut world = World::new();
    assert_eq!(alter(&mut world, vec![remove("nobody", Sha256)]), [("nobody".into(), 91)]);
    assert!(world.image.security.records().is_empty(), "a refused request writes nothing");
    let changes = vec![
        set("", Sha256, 4096),
        set("few", Sha256, 4095),
        set("good", Sha512, 16_384),
        set("many", Sha256, 16_385),
        CredentialChange { mechanism: None, ..set("odd", Sha256, 4096) },
        set("twice", Sha256, 4096),
        set("twice", Sha512, 4096),
        set(&"x".repeat(1025), Sha256, 4096),
    ];
    assert_eq!(alter(&mut world, changes).into_iter().map(|(_, code)| code).collect::<Vec<_>>(), [93, 93, 0, 93, 33, 92, 93]);
    assert_eq!(world.image.security.users.iter().map(|(name, _)| &**name).collect::<Vec<_>>(), ["good"]);
}

#[test]
fn tokens_go_with_the_last_credential_of_their_owner_or_requester() {
    let mut world = World::new();
    for mechanism in ScramMechanism::ALL {
        alter(&mut world, vec![set("alice", mechanism, 4096)]);
    }
    let [_, _, kept] = [("alice", "root"), ("bob", "alice"), ("bob", "root")].map(|(owner, by)| create(&mut world, owner, by, 0));
    let (late, id) = (creation(&world, "alice", "alice"), world.image.security.users.get("alice").map(|user| user.id));
    alter(&mut world, vec![remove("alice", Sha256)]);
    assert_eq!((world.image.security.tokens.len(), world.image.security.users.get("alice").map(|user| user.id)), (3, id));
    alter(&mut world, vec![remove("alice", Sha512)]);
    assert_eq!(world.image.security.tokens.iter().map(|(id, _)| &**id).collect::<Vec<_>>(), [kept.id]);
    alter(&mut world, vec![set("alice", Sha256, 4096)]);
    assert_eq!(token(&mut world, Some("alice"), 0, late), Err(ErrorCode::DelegationTokenRequestNotAllowed), "asked before the deletion");
}

#[test]
fn a_token_is_moved_by_its_users_and_never_beyond_its_lifetime() {
    let mut world = World::new();
    let id = create(&mut world, "alice", "alice", 1000).id;
    let mut end_in = |user, now_ms, period_ms| {
        token(&mut world, user, now_ms, TokenChange::EndIn { id: id.clone(), period_ms }).map(|token| token.expires_ms)
    };
    assert_eq!(end_in(Some("bob"), 1050, 100), Err(ErrorCode::DelegationTokenOwnerMismatch));
    assert_eq!(end_in(Some("bob"), 1050, -1), Err(ErrorCode::DelegationTokenOwnerMismatch));
    assert_eq!(end_in(Some("renewer"), 1100, 100), Ok(1200));
    assert_eq!(end_in(Some("alice"), 1200, i64::MAX), Ok(1250));
    assert_eq!(end_in(Some("alice"), 1251, 100), Err(ErrorCode::DelegationTokenExpired));
    assert_eq!(end_in(None, 1251, -1), Ok(1250));
    assert_eq!(end_in(None, 1251, -1), Err(ErrorCode::DelegationTokenNotFound));
    create(&mut world, "alice", "alice", 2000);
    create(&mut world, "alice", "alice", 3000);
    assert_eq!(world.image.security.tokens.len(), 1, "the expired one is removed");
    let change = creation(&world, "alice", "alice");
    assert_eq!(token(&mut world, None, 3000, change), Err(ErrorCode::DelegationTokenRequestNotAllowed));
}

#[test]
fn a_snapshot_has_version_3_only_with_users_and_remembers_the_bootstrap() {
    let bootstrap =
        ControllerRequest::Security(SecurityRequest::Bootstrap { user: "root".into(), credentials: vec![(Sha256, credential(4096))] });
    let bytes =
        |world: &World| SnapshotContent::of(&world.image, None, None, StoredMembershipConfig { configs: vec![], nodes: vec![] }).to_bytes();
    for (mut world, version) in [(World::new(), 1), (World::cluster(2), 2)] {
        assert_eq!(version_of(&bytes(&world)), version);
        let _ = world.submit(&bootstrap);
        create(&mut world, "root", "root", 0);
        let stored = bytes(&world);
        let mut image = SnapshotContent::from_bytes(&stored).and_then(|content| content.to_image()).expect("valid");
        image.controller_id = world.image.controller_id;
        assert_eq!((version_of(&stored), &image), (3, &world.image));
        world.image = image;
        alter(&mut world, vec![remove("root", Sha256)]);
        let _ = world.submit(&bootstrap);
        assert!(world.image.security.users.is_empty());
    }
}
