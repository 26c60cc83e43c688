//! The first administrator: from `bootstrap.user.file`, once per cluster, or a hint how to create one.

use std::path::Path;
use std::time::Duration;

use coreline_auth::scram::{SALT_CHARS, letters};
use coreline_dataplane::error::Fatal;
use coreline_dataplane::limits::{SCRAM_ITERATIONS, USER_NAME_BYTES_MAX};
use coreline_dataplane::random;
use coreline_dataplane::runtime::{blocking, clock};
use coreline_dataplane::security::credentials;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::lifecycle::Phase;
use coreline_metadata::security_users::ScramMechanism;
use coreline_text::text_file;

use crate::controller::security::SecurityRequest;
use crate::controller::{ControllerError, ControllerRequest};

const FILE_BYTES_MAX: usize = 16 * 1024;
/// Pause before the controller is asked again.
const RETRY: Duration = Duration::from_millis(500);

/// Runs on the metadata shard before the listeners accept. Once the cluster has used the file, it is not read and need not exist.
pub(super) async fn create(shard: &Shard) -> Result<(), Fatal> {
    if let Some(path) = shard.config.bootstrap_user_file.clone().filter(|_| !shard.image().security.bootstrapped) {
        let read = move || request(Path::new(&path)).map_err(|why| Fatal::new(format!("bootstrap.user.file {path}: {why}")));
        let (user, request) = blocking::compute(read).await?;
        // The request changes nothing the second time.
        while let Err(error) = shard.controller.submit(ControllerRequest::Security(request.clone())).await {
            if matches!(error, ControllerError::Failed(_)) || shard.lifecycle.phase() >= Phase::Leaving {
                return Err(Fatal::new(format!("bootstrap.user.file: cannot create the user: {error}")));
            }
            clock::sleep(RETRY).await;
        }
        tracing::info!(user, "bootstrap.user.file was used and will not be read again");
    }
    let has_passwords = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"].iter().any(|name| shard.config.listeners_with(name).next().is_some());
    if has_passwords && shard.image().security.users.is_empty() {
        let how = if shard.config.listeners_with("GSSAPI").next().is_some() { "with a password " } else { "" };
        let place = shard.config.operator_socket.clone().unwrap_or_else(|| shard.disks.original().dir.root().display().to_string());
        tracing::warn!("no user can log in {how}yet: create the first one with `coreline user create NAME --admin --local {place}`");
    }
    Ok(())
}

/// Why [`create`] would refuse this file.
pub(super) fn check(path: &str) -> Result<(), String> {
    request(Path::new(path)).map(drop).map_err(|why| format!("bootstrap.user.file {path}: {why}"))
}

fn request(path: &Path) -> Result<(String, SecurityRequest), String> {
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let (user, password) = name_and_password(&text)?;
    let mut made = Vec::new();
    for mechanism in ScramMechanism::ALL {
        let mut salt = [0; SALT_CHARS];
        random::fill(&mut salt).map_err(|error| format!("cannot get random numbers: {error}"))?;
        made.push((
            mechanism,
            credentials::of_password(mechanism, password.as_bytes(), letters(&salt).as_bytes(), *SCRAM_ITERATIONS.start()),
        ));
    }
    Ok((user.to_owned(), SecurityRequest::Bootstrap { user: user.to_owned(), credentials: made }))
}

/// The error never repeats the text.
fn name_and_password(text: &str) -> Result<(&str, &str), String> {
    let text = text.trim_end_matches('\n');
    let parts = text.split_once('\n').or_else(|| text.split_once(':')).map(|(user, password)| (user.trim(), password));
    let is_valid = |(user, password): &(&str, &str)| {
        (1..=USER_NAME_BYTES_MAX).contains(&user.len())
            && *user != "*"
            && !user.contains(':')
            && !password.is_empty()
            && !password.contains('\n')
    };
    parts.filter(is_valid).ok_or_else(|| "must have one line NAME:PASSWORD, or the name and the password on a line each".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_read_and_nothing_else() {
        for text in ["alice:a:b c \n", "alice\na:b c ", "alice \na:b c \n\n"] {
            assert_eq!(name_and_password(text), Ok(("alice", "a:b c ")), "{text:?}");
        }
        for text in ["", "alice", "alice:", ":x", "alice\n\nx", "alice:x\nbob:y\n", "a\nb\nc", "*:x"] {
            assert!(name_and_password(text).is_err(), "{text:?}");
        }
    }
}
