//! `coreline token create|list|renew|expire`: delegation tokens (KIP-48). They are named by their id, so that no HMAC is ever an argument.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Subcommand;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
};
use serde::Serialize;

use crate::client::{ClientError, Cluster, To, text};
use crate::failure::Failure;
use crate::local::LocalRemote;
use crate::moment::{parse_duration, show_time};
use crate::out::Row;
use crate::outcome::{Outcome, report};
use crate::remote::{Invocation, Session};
use crate::user;

#[derive(Subcommand, Debug)]
pub(crate) enum TokenCommand {
    /// Create a token, and print its id and HMAC: the name and the password of its login.
    Create {
        /// The user whose permissions it gives [default: you].
        #[arg(long, value_name = "USER", value_parser = user::name)]
        owner: Option<String>,
        /// A further user who may renew and expire it; repeatable.
        #[arg(long = "renewer", value_name = "USER", value_parser = user::name)]
        renewers: Vec<String>,
        /// Time after which it ends at the latest [default: the broker's setting].
        #[arg(long, value_name = "DURATION", value_parser = period_ms)]
        max_lifetime: Option<i64>,
    },
    /// List the tokens that you may see.
    List {
        /// Also print their HMACs.
        #[arg(long)]
        show_hmac: bool,
    },
    /// Move the end of a token.
    Renew {
        /// Its id.
        #[arg(value_name = "TOKEN")]
        id: String,
        /// Time from now until its new end [default: the broker's setting].
        #[arg(long = "for", value_name = "DURATION", value_parser = period_ms)]
        period: Option<i64>,
    },
    /// End a token, and close the connections that use it.
    Expire {
        /// Its id.
        #[arg(value_name = "TOKEN")]
        id: String,
        /// Time from now until its end [default: at once].
        #[arg(long = "in", value_name = "DURATION", value_parser = period_ms)]
        period: Option<i64>,
    },
}

/// To the broker 0 means its own, longest period.
fn period_ms(text: &str) -> Result<i64, String> {
    let ms = i64::try_from(parse_duration(text)?.as_millis()).unwrap_or(i64::MAX);
    if ms > 0 { Ok(ms) } else { Err("the time must be greater than zero".into()) }
}

#[derive(Serialize)]
struct TokenRow {
    id: String,
    owner: String,
    renewers: Vec<String>,
    expires_ms: i64,
    max_ms: i64,
    /// In base64; null unless it was asked for.
    hmac: Option<String>,
}

impl Row for TokenRow {
    const HEAD: &'static [&'static str] = &["ID", "OWNER", "RENEWERS", "EXPIRES", "AT-THE-LATEST", "HMAC"];
    fn cells(&self) -> Vec<String> {
        let hmac = self.hmac.clone().unwrap_or_else(|| "(hidden)".into());
        cells![self.id, self.owner, self.renewers, show_time(self.expires_ms), show_time(self.max_ms), hmac]
    }
}

impl TokenRow {
    fn of(token: &DescribedDelegationToken, show_hmac: bool) -> TokenRow {
        TokenRow {
            id: token.token_id.to_string(),
            owner: token.principal_name.to_string(),
            renewers: token.renewers.iter().map(|renewer| renewer.principal_name.to_string()).collect(),
            expires_ms: token.expiry_timestamp,
            max_ms: token.max_timestamp,
            hmac: show_hmac.then(|| STANDARD.encode(&token.hmac)),
        }
    }
}

/// Runs a command.
pub(crate) fn run(args: &Invocation<TokenCommand, LocalRemote>) -> Result<(), Failure> {
    let Session { mut cluster, mut out, .. } = args.remote.remote().open()?;
    let rows = match &args.command {
        TokenCommand::Create { owner, renewers, max_lifetime } => vec![create(&mut cluster, owner.as_deref(), renewers, *max_lifetime)?],
        TokenCommand::List { show_hmac } => describe(&mut cluster)?.iter().map(|token| TokenRow::of(token, *show_hmac)).collect(),
        TokenCommand::Renew { id, period } => {
            let token = find(&mut cluster, id)?;
            let request = RenewDelegationTokenRequest::default().with_hmac(token.hmac.clone()).with_renew_period_ms(period.unwrap_or(-1));
            let expires_ms =
                cluster.ask(&To::Any, |_| request.clone(), |answer| checked(id, answer.error_code, answer.expiry_timestamp_ms))?;
            vec![TokenRow { expires_ms, ..TokenRow::of(&token, false) }]
        }
        TokenCommand::Expire { id, period } => {
            let token = find(&mut cluster, id)?;
            // The request would also prolong a token.
            let left_ms = token.expiry_timestamp.saturating_sub(crate::now_ms());
            let expires_ms = expire(&mut cluster, id, token.hmac, period.map_or(-1, |ms| ms.min(left_ms)))?;
            let status = if period.is_some() { format!("expires {}", show_time(expires_ms)) } else { "expired".into() };
            return report(&mut out, "token", &[Outcome::done(id, &status)]);
        }
    };
    out.rows(&rows)
}

/// Not retried: each try would make another token.
fn create(cluster: &mut Cluster, owner: Option<&str>, renewers: &[String], lifetime_ms: Option<i64>) -> Result<TokenRow, ClientError> {
    let renewer = |name: &String| CreatableRenewers::default().with_principal_type(text("User")).with_principal_name(text(name));
    let mut request = CreateDelegationTokenRequest::default().with_renewers(renewers.iter().map(renewer).collect());
    if let Some(owner) = owner {
        request = request.with_owner_principal_type(Some(text("User"))).with_owner_principal_name(Some(text(owner)));
    }
    let answer = cluster.call(&To::Any, |_| request.with_max_lifetime_ms(lifetime_ms.unwrap_or(-1)))?;
    ClientError::check(answer.error_code, None, || "new token".into())?;
    Ok(TokenRow {
        id: answer.token_id.to_string(),
        owner: answer.principal_name.to_string(),
        renewers: renewers.to_vec(),
        expires_ms: answer.expiry_timestamp_ms,
        max_ms: answer.max_timestamp_ms,
        hmac: Some(STANDARD.encode(&answer.hmac)),
    })
}

fn expire(cluster: &mut Cluster, id: &str, hmac: Bytes, period_ms: i64) -> Result<i64, ClientError> {
    let request = ExpireDelegationTokenRequest::default().with_hmac(hmac).with_expiry_time_period_ms(period_ms);
    cluster.ask(&To::Any, |_| request.clone(), |answer| checked(id, answer.error_code, answer.expiry_timestamp_ms))
}

fn checked(id: &str, code: i16, expires_ms: i64) -> Result<i64, ClientError> {
    ClientError::check(code, None, || format!("token '{id}'")).map(|()| expires_ms)
}

/// The oldest first.
fn describe(cluster: &mut Cluster) -> Result<Vec<DescribedDelegationToken>, ClientError> {
    let make = |_| DescribeDelegationTokenRequest::default().with_owners(None);
    let mut tokens =
        cluster.ask(&To::Any, make, |answer| ClientError::check(answer.error_code, None, || "tokens".into()).map(|()| answer.tokens))?;
    tokens.sort_by_key(|token| token.issue_timestamp);
    Ok(tokens)
}

/// The error does not repeat the argument, which may be an HMAC given by mistake.
fn find(cluster: &mut Cluster, id: &str) -> Result<DescribedDelegationToken, Failure> {
    let found = describe(cluster)?.into_iter().find(|token| token.token_id.as_str() == id);
    found.ok_or_else(|| Failure::Failed("no token that you may see has this id; `coreline token list` shows the ids".into()))
}
