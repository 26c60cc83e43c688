//! `UserRow`: the users who log in with a password, and their mechanisms.

use std::collections::BTreeMap;

use coreline_auth::scram::Hash;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::DescribeUserScramCredentialsRequest;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use serde::Serialize;

use crate::client::{ClientError, Cluster, To, text};

/// The mechanisms with Kafka's codes. A password is set for both, so that it works with every client.
pub const MECHANISMS: [(i8, Hash); 2] = [(1, Hash::Sha256), (2, Hash::Sha512)];

#[derive(Serialize)]
#[allow(missing_docs)]
pub struct UserRow {
    pub name: String,
    /// Iterations by mechanism.
    pub mechanisms: BTreeMap<&'static str, i32>,
}

/// All users by name, or this one if it exists.
pub fn describe(cluster: &mut Cluster, only: Option<&str>) -> Result<Vec<UserRow>, ClientError> {
    let users = only.map(|user| vec![UserName::default().with_name(text(user))]);
    let make = |_| DescribeUserScramCredentialsRequest::default().with_users(users.clone());
    cluster.ask(&To::Any, make, |answer| {
        ClientError::check(answer.error_code, answer.error_message.as_deref(), || "users".into())?;
        let mut rows = Vec::new();
        for found in answer.results.iter().filter(|found| found.error_code != ErrorCode::ResourceNotFound.code()) {
            ClientError::check(found.error_code, found.error_message.as_deref(), || format!("user '{}'", found.user))?;
            let iterations = |code| found.credential_infos.iter().find(|info| info.mechanism == code).map(|info| info.iterations);
            let mechanisms = MECHANISMS.into_iter().filter_map(|(code, hash)| Some((hash.mechanism(), iterations(code)?)));
            rows.push(UserRow { name: found.user.to_string(), mechanisms: mechanisms.collect() });
        }
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(rows)
    })
}
