//! SCRAM credentials, and what a listener without SASL says to logins and to requests about delegation tokens.

use kafka_protocol::messages::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::*;

use super::session::{Session, all, s};

/// User, mechanism and iterations; without iterations it is a deletion.
type Change = (&'static str, i8, Option<i32>);

fn alter(session: &mut Session, case: &str, changes: &[Change]) {
    let mut request = AlterUserScramCredentialsRequest::default();
    for (user, mechanism, iterations) in changes {
        let name = s(&session.group_name(user));
        match iterations {
            None => request.deletions.push(ScramCredentialDeletion::default().with_name(name).with_mechanism(*mechanism)),
            Some(iterations) => {
                let new = ScramCredentialUpsertion::default().with_name(name).with_mechanism(*mechanism).with_iterations(*iterations);
                request.upsertions.push(new.with_salt("salt".into()).with_salted_password("salted".into()));
            }
        }
    }
    // In order: Kafka's is that of a hash map.
    session.ask_as(case, 0, &request, |_, response| {
        let mut response = response.clone();
        response.results.sort_by(|a, b| a.user.cmp(&b.user));
        format!("{response:?}")
    });
}

fn describe(session: &mut Session, case: &str, users: Option<&[&str]>) {
    session.settle();
    let users = users.map(|users| users.iter().map(|user| UserName::default().with_name(s(&session.group_name(user)))).collect());
    session.ask_as(case, 0, &DescribeUserScramCredentialsRequest::default().with_users(users), |_, response| {
        let mut response = response.clone();
        response.results.sort_by(|a, b| a.user.cmp(&b.user));
        response.results.iter_mut().for_each(|user| user.credential_infos.sort_by_key(|info| info.mechanism));
        format!("{response:?}")
    });
}

/// All of this file.
pub fn cases(session: &mut Session) {
    describe(session, "all of none", None);
    for (case, changes) in [
        ("nothing", &[][..]),
        ("new users", &[("a", 1, Some(4096)), ("b", 2, Some(16_384))]),
        ("second mechanism", &[("a", 2, Some(8192))]),
        ("again", &[("a", 1, Some(5000))]),
        ("empty name", &[("", 1, Some(4096))]),
        ("deletion of an empty name", &[("", 1, None)]),
        ("iterations", &[("few", 1, Some(4095)), ("many", 2, Some(16_385)), ("negative", 1, Some(-1))]),
        ("mechanisms", &[("zero", 0, Some(4096)), ("three", 3, Some(4096)), ("a", 0, None)]),
        ("twice", &[("c", 1, Some(4096)), ("c", 1, Some(4096))]),
        ("both mechanisms", &[("c", 1, Some(4096)), ("c", 2, Some(4096))]),
        ("deleted and set", &[("a", 1, None), ("a", 2, Some(4096))]),
        ("both deleted", &[("a", 1, None), ("a", 2, None)]),
        ("wrong, then right", &[("c", 1, Some(1)), ("c", 1, Some(4096))]),
        ("right, then wrong", &[("c", 1, Some(4096)), ("c", 1, Some(1))]),
        ("deletion of what is not there", &[("nobody", 1, None), ("b", 1, None), ("d", 1, Some(4096))]),
    ] {
        alter(session, case, changes);
    }
    describe(session, "all", None);
    describe(session, "empty list", Some(&[]));
    describe(session, "some", Some(&["a", "nobody", "b", "b", ""]));
    alter(session, "deletions", &[("a", 1, None), ("b", 2, None), ("d", 1, None)]);
    describe(session, "after deletions", Some(&["a", "b"]));
    alter(session, "last deletion", &[("a", 2, None)]);
    describe(session, "all deleted", None);

    for version in all::<SaslHandshakeRequest>() {
        session.ask("without SASL", version, &SaslHandshakeRequest::default().with_mechanism(s("PLAIN")));
    }
    for version in all::<SaslAuthenticateRequest>() {
        session.ask("without SASL", version, &SaslAuthenticateRequest::default());
    }
    for version in all::<CreateDelegationTokenRequest>() {
        session.ask("anonymous", version, &CreateDelegationTokenRequest::default());
    }
    for version in all::<RenewDelegationTokenRequest>() {
        session.ask("anonymous", version, &RenewDelegationTokenRequest::default());
        session.ask("anonymous", version, &ExpireDelegationTokenRequest::default());
    }
    for version in all::<DescribeDelegationTokenRequest>() {
        session.ask("anonymous", version, &DescribeDelegationTokenRequest::default());
    }
}
