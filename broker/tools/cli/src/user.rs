//! `coreline user list|create|password|delete`: users who log in with a password. Passwords are salted here and never sent.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use coreline_auth::scram::{self, WHOLE_USER_TAG};
use coreline_reports::user::{MECHANISMS, UserRow, describe};
use coreline_text::figures::count;
use coreline_wire::ErrorCode;
use coreline_wire::acl::{AclIndex, Permission};
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};

use crate::acl::rights;
use crate::client::{ClientError, Cluster, To, text};
use crate::failure::Failure;
use crate::local::LocalRemote;
use crate::out::{Row, harmless, quoted};
use crate::outcome::{self, Outcome, report};
use crate::remote::{Invocation, Session};
use crate::{acl, password};

#[derive(Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// List the users and their mechanisms.
    List,
    /// Create a user. The password is asked for, or read from standard input.
    Create {
        #[command(flatten)]
        new: NewPassword,
        /// Leave the password of a user who exists already.
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Give a user a new password, and end its connections and tokens.
    Password {
        #[command(flatten)]
        new: NewPassword,
        /// Leave its connections and tokens, for a planned change of a password that has not leaked.
        #[arg(long)]
        keep_sessions: bool,
    },
    /// Delete users with their tokens and the ACLs that allow them something, and close their connections.
    Delete {
        /// Names of the users.
        #[arg(required = true, value_name = "USER", value_parser = name)]
        users: Vec<String>,
        /// Leave their ACLs, for a later user or another kind of login with the same name.
        #[arg(long)]
        keep_acls: bool,
    },
}

#[derive(Args, Debug)]
pub(crate) struct NewPassword {
    /// Name of the user.
    #[arg(value_parser = name)]
    user: String,
    /// Also allow the user everything, by ACLs.
    #[arg(long)]
    admin: bool,
    /// Read the password from this file.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Rounds of hashing; more make guessing and logging in slower.
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = clap::value_parser!(u32).range(4096..=16384))]
    iterations: u32,
}

/// A user's name, also written as a principal.
pub(crate) fn name(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("the name is empty".into()),
        name => Ok(name.to_owned()),
    }
}

impl Row for UserRow {
    const HEAD: &'static [&'static str] = &["NAME", "MECHANISMS"];
    fn cells(&self) -> Vec<String> {
        cells![self.name, self.mechanisms.keys().copied().collect::<Vec<_>>().join(",")]
    }
}

/// Runs a command.
pub(crate) fn run(args: &Invocation<UserCommand, LocalRemote>) -> Result<(), Failure> {
    let mut session = args.remote.remote().open()?;
    let outcome = match &args.command {
        UserCommand::List => return session.out.rows(&describe(&mut session.cluster, None)?),
        UserCommand::Delete { users, keep_acls } => return delete_all(&mut session, users, *keep_acls),
        UserCommand::Create { new, if_not_exists } => create(&mut session.cluster, new, *if_not_exists)?,
        UserCommand::Password { new, .. } if describe(&mut session.cluster, Some(&new.user))?.is_empty() => {
            return Err(Failure::Failed(format!("user '{}' does not exist; create it with `coreline user create`", new.user)));
        }
        UserCommand::Password { new, keep_sessions } => {
            set_password(&mut session.cluster, new, !keep_sessions).map(|()| Outcome::done(&new.user, "changed"))?
        }
    };
    report(&mut session.out, "user", &[outcome])
}

fn create(cluster: &mut Cluster, new: &NewPassword, if_not_exists: bool) -> Result<Outcome, Failure> {
    let user = &new.user;
    // In an ACL these mean everybody, and everybody who has not logged in.
    if user == "*" || user == "ANONYMOUS" {
        return Err(Failure::Usage(format!("the name {user} is reserved; choose another one")));
    }
    let status = match describe(cluster, Some(user))?.is_empty() {
        true => {
            set_password(cluster, new, false)?;
            if let rules @ 1.. = if new.admin { 0 } else { allowances(&rights::describe(cluster).unwrap_or_default(), user) } {
                let user = harmless(&quoted(user));
                note!("{user} has the permissions of {} that existed before; `coreline acl list {user}` shows them", count(rules, "ACL"));
            }
            "created"
        }
        false if if_not_exists && new.admin => acl::grant_admin(cluster, user).map(|()| "unchanged")?,
        false if if_not_exists => "unchanged",
        // The way back after a lock-out, whether the password or the rights were lost.
        false if new.admin && cluster.is_local() => reset(cluster, new).map(|()| "reset")?,
        false => {
            let how = format!("add --if-not-exists to keep it, or use `coreline user password {}`", quoted(user));
            return Err(Failure::Failed(format!("user '{user}' already exists; {how}")));
        }
    };
    Ok(Outcome::done(user, status))
}

/// No rule is touched if the password cannot be set.
fn reset(cluster: &mut Cluster, new: &NewPassword) -> Result<(), Failure> {
    set_credentials(cluster, new, true)?;
    acl::remove_denials(cluster, &new.user)?;
    acl::grant_admin(cluster, &new.user)
}

fn set_password(cluster: &mut Cluster, new: &NewPassword, ends_sessions: bool) -> Result<(), Failure> {
    // The session of this command ends too.
    if new.admin && ends_sessions && cluster.own_user() == Some(&new.user) {
        return acl::grant_admin(cluster, &new.user).and_then(|()| set_credentials(cluster, new, true));
    }
    set_credentials(cluster, new, ends_sessions)?;
    if new.admin { acl::grant_admin(cluster, &new.user) } else { Ok(()) }
}

fn set_credentials(cluster: &mut Cluster, new: &NewPassword, ends_sessions: bool) -> Result<(), Failure> {
    if new.admin && new.user == "*" {
        return Err(Failure::Usage("--admin for the user * would allow everybody everything".into()));
    }
    let password = password::new_one(&new.user, new.password_file.as_deref()).map_err(Failure::Usage)?;
    let mut credentials = Vec::new();
    for (code, hash) in MECHANISMS {
        let salt = scram::random_letters().map_err(Failure::Failed)?;
        let credential = ScramCredentialUpsertion::default()
            .with_name(text(&new.user))
            .with_mechanism(code)
            .with_iterations(new.iterations.cast_signed())
            .with_salted_password(hash.salted(password.as_bytes(), salt.as_bytes(), new.iterations).into())
            .with_salt(salt.into());
        credentials.push(credential);
    }
    if ends_sessions && replace(cluster, AlterUserScramCredentialsRequest::default().with_upsertions(credentials.clone()))? {
        return Ok(());
    }
    for (done, credential) in credentials.into_iter().enumerate() {
        alter(cluster, &AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential])).inspect_err(|_| {
            if done > 0 {
                note!("the password is set for one mechanism only; set it again with `coreline user password`");
            }
        })?;
    }
    if ends_sessions {
        note!("the user's connections and tokens go on: only a cluster whose nodes all run Coreline 0.3.0 or later can end them");
    }
    Ok(())
}

/// Replaces a user as a whole. False if the cluster cannot: Kafka and earlier releases refuse two changes of a user in one request.
fn replace(cluster: &mut Cluster, request: AlterUserScramCredentialsRequest) -> Result<bool, ClientError> {
    match alter(cluster, &request.with_unknown_tagged_field(WHOLE_USER_TAG, Default::default())) {
        Err(ClientError::Kafka { code: ErrorCode::DuplicateResource | ErrorCode::ResourceNotFound, .. }) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// The number of rules that allow this user something.
fn allowances(acls: &AclIndex, user: &str) -> usize {
    let principal = format!("User:{user}");
    acls.iter().filter(|acl| acl.principal == principal && acl.permission == Permission::Allow).count()
}

/// A request removes only one user as a whole, but users and ACLs are listed once.
fn delete_all(session: &mut Session, users: &[String], keep_acls: bool) -> Result<(), Failure> {
    let mut known = describe(&mut session.cluster, users.first().filter(|_| users.len() == 1).map(String::as_str))?;
    let mut gone = Vec::new();
    let reported = outcome::each(session, "user", users, |session, user| {
        let row = known.iter().position(|row| row.name == user).map(|at| known.swap_remove(at));
        let outcome = delete(&mut session.cluster, user, row, keep_acls)?;
        gone.extend(outcome.message.is_none().then(|| user.to_owned()));
        Ok(outcome)
    });
    if !keep_acls && !gone.is_empty() && !session.stop.is_raised() {
        let acls = rights::describe(&mut session.cluster).unwrap_or_default();
        for user in gone.iter().filter(|user| allowances(&acls, user) > 0).map(|user| harmless(&quoted(user))) {
            note!("a new user {user} would get the ACLs of the old one; `coreline acl remove {user} --all` removes them");
        }
    }
    reported
}

fn delete(cluster: &mut Cluster, user: &str, known: Option<UserRow>, keep_acls: bool) -> Result<Outcome, ClientError> {
    if cluster.own_user() == Some(user) {
        let why = "you are logged in as this user; delete it as another one, or with --local";
        return Ok(Outcome { message: Some(why.into()), ..Outcome::done(user, "failed") });
    }
    let Some(known) = known else {
        return Ok(Outcome::failed(user, ErrorCode::ResourceNotFound.code(), Some("there is no such user")));
    };
    let deletion = |code| ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(code);
    let whole = AlterUserScramCredentialsRequest::default().with_deletions(MECHANISMS.map(|(code, _)| deletion(code)).into());
    let is_gone = !keep_acls && replace(cluster, whole)?;
    for (code, _) in MECHANISMS.into_iter().filter(|(_, hash)| !is_gone && known.mechanisms.contains_key(hash.mechanism())) {
        match alter(cluster, &AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion(code)])) {
            // An earlier try has done it.
            Ok(()) | Err(ClientError::Kafka { code: ErrorCode::ResourceNotFound, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Outcome::done(user, "deleted"))
}

fn alter(cluster: &mut Cluster, request: &AlterUserScramCredentialsRequest) -> Result<(), ClientError> {
    cluster.ask(
        &To::Any,
        |_| request.clone(),
        |answer| {
            let mut results = answer.results.iter();
            results.try_for_each(|of| ClientError::check(of.error_code, of.error_message.as_deref(), || format!("user '{}'", of.user)))
        },
    )
}

/// A warning if this principal looks like a user with a password, the cluster has such users, and it is none of them.
pub(crate) fn unknown(cluster: &mut Cluster, principal: &str, rules: &str) -> Option<String> {
    let name = principal.strip_prefix("User:").filter(|name| !["*", "ANONYMOUS"].contains(name) && !name.contains(['=', ':']))?;
    let users = describe(cluster, None).ok().filter(|users| !users.is_empty() && users.iter().all(|user| user.name != name))?;
    let near = coreline_text::nearest::nearest(name, users.iter().map(|user| user.name.as_str()));
    let hint = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
    Some(format!(
        "there is no user {name}: the {rules} apply once it is created, or to a certificate, OAuth token or Kerberos login of that name{hint}"
    ))
}
