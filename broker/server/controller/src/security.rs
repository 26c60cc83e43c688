//! Requests to the controller that concern security, their answers, and the file that decides each. Variants are only added at the end.

use coreline_metadata::MetadataImage;
use coreline_metadata::security_users::{Credential, DelegationToken, ScramMechanism};
use coreline_wire::acl::{Acl, AclFilter};
use serde::{Deserialize, Serialize};

use super::api::ApiError;
use super::decision::{Decision, Env};
use super::security_acls;
use super::security_tokens::{self, TokenChange};
use super::security_users::{self, CredentialChange};

/// A change of users, tokens or rights.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SecurityRequest {
    /// Set and remove SCRAM credentials.
    AlterCredentials(Vec<CredentialChange>),
    /// Create, renew or expire a delegation token.
    Token {
        /// What to do.
        change: TokenChange,
        /// Name of the user who asks; `None` for the operator.
        user: Option<String>,
        /// The time of day on the node that received the request, milliseconds since 1970.
        now_ms: i64,
    },
    /// Add access rules.
    CreateAcls(Vec<Acl>),
    /// Remove the access rules that any of the filters selects.
    DeleteAcls(Vec<AclFilter>),
    /// Make the user of `bootstrap.user.file` an administrator, unless the cluster has used such a file before.
    Bootstrap {
        /// Its name.
        user: String,
        /// Its credentials.
        credentials: Vec<(ScramMechanism, Credential)>,
    },
    /// End the sessions and tokens of one user, and leave it only the credentials that these changes set. Without any, remove its rights
    /// too. Needs `safety.version` 1.
    ReplaceUser(Vec<CredentialChange>),
}

/// The answer to a [`SecurityRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SecurityResponse {
    /// To `AlterCredentials` and `ReplaceUser`: one result per distinct user.
    AlterCredentials(Vec<(String, Result<(), ApiError>)>),
    /// To `Token`: the token after the change.
    Token(Result<DelegationToken, ApiError>),
    /// To `CreateAcls`: one result per rule.
    CreateAcls(Vec<Result<(), ApiError>>),
    /// To `DeleteAcls`: the removed rules of each filter.
    DeleteAcls(Vec<Result<Vec<Acl>, ApiError>>),
    /// To `Bootstrap`.
    Bootstrapped,
}

/// Decides one request.
pub fn decide(image: &MetadataImage, request: &SecurityRequest, env: &mut Env<'_>) -> Decision<SecurityResponse> {
    match request {
        SecurityRequest::CreateAcls(acls) => {
            security_acls::create(&image.security.acls, acls, env.limits.acls_max).map(SecurityResponse::CreateAcls)
        }
        SecurityRequest::DeleteAcls(filters) => security_acls::delete(&image.security.acls, filters).map(SecurityResponse::DeleteAcls),
        SecurityRequest::AlterCredentials(changes) => {
            security_users::alter_within(&image.security, changes, env.limits.users_max, env.random).map(SecurityResponse::AlterCredentials)
        }
        SecurityRequest::ReplaceUser(changes) => security_users::replace(image, changes, env).map(SecurityResponse::AlterCredentials),
        SecurityRequest::Bootstrap { user, credentials } => {
            Decision { records: security_users::bootstrap(image, user, credentials, env), answer: SecurityResponse::Bootstrapped }
        }
        SecurityRequest::Token { change, user, now_ms } => {
            security_tokens::change_within(&image.security, change, user.as_deref(), *now_ms, env.limits.tokens_max, env.random)
                .map(SecurityResponse::Token)
        }
    }
}
