//! Whether access rules are enforced: `authorization.mode`, which the metadata log holds for the whole cluster.
//!
//! A node's own settings count only as long as the cluster has none stored. `controller/src/security_acls.rs` stores the first one.

use super::Config;
use super::exposure::PROTECT_NODES;
use crate::{ConfigResource, MetadataImage};

/// Name of the setting.
pub const MODE_KEY: &str = "authorization.mode";
/// The authorizer of Kafka whose decisions this broker makes.
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// What happens to a request that the rules do not allow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Nothing is checked.
    #[default]
    Off,
    /// It is served and logged.
    Report,
    /// It is refused and logged.
    On,
}

impl Mode {
    /// The value of the setting.
    pub fn word(self) -> &'static str {
        match self {
            Mode::Off => "off",
            Mode::Report => "report",
            Mode::On => "on",
        }
    }

    /// A word that this release does not know opens nothing.
    fn of_word(word: &str) -> Mode {
        [Mode::Off, Mode::Report].into_iter().find(|mode| mode.word() == word).unwrap_or(Mode::On)
    }

    /// The mode in the metadata log.
    pub fn stored(image: &MetadataImage) -> Option<Mode> {
        Some(Mode::of_word(image.config(&ConfigResource::broker_default())?.get(MODE_KEY)?))
    }

    /// The mode that this node's file or command line asks for.
    pub fn given(config: &Config) -> Option<Mode> {
        config.authorization_mode.as_deref().map(Mode::of_word).or((!config.authorizer_class_name.is_empty()).then_some(Mode::On))
    }
}

/// The warning for a node whose settings do not say what is in force.
pub fn note(config: &Config, image: &MetadataImage) -> Option<String> {
    let has_way_in = !config.super_users.is_empty() || config.allow_everyone_if_no_acl_found || config.bootstrap_user_file.is_some();
    match (Mode::stored(image), Mode::given(config)) {
        (Some(stored), Some(given)) if stored != given => Some(format!(
            "{MODE_KEY} is {} for the whole cluster, although this node's settings ask for {given}: change it with `coreline acl mode {given}`",
            stored.word(),
            given = given.word()
        )),
        (None, Some(given)) if given != Mode::Off => Some(format!(
            "{MODE_KEY} is {given} on this node only: set it for the whole cluster with `coreline acl mode {given}`",
            given = given.word()
        )),
        (None, None) if config.has_authenticating_listener() => Some(
            "authorization is off, so every user may do everything: `coreline acl mode report` shows which rules are needed".to_owned(),
        ),
        (Some(Mode::On), _) if image.security.acls.is_empty() && !has_way_in => {
            Some("authorization is on and there are no ACLs, so no client may do anything: create an administrator with `coreline user create NAME --admin --local DATA_DIR`".to_owned())
        }
        (Some(Mode::On), _) if config.is_open_between_nodes() => {
            Some(format!("authorization is on, but whoever reaches the port between nodes can turn it off: {PROTECT_NODES}"))
        }
        _ => None,
    }
}

pub(super) fn check_authorizer(class: &str) -> Result<(), String> {
    match class {
        "" | STANDARD_AUTHORIZER | "kafka.security.authorizer.AclAuthorizer" => Ok(()),
        _ => Err(format!("Java classes cannot be loaded; only {STANDARD_AUTHORIZER} is built in")),
    }
}

pub(super) fn check_super_users(text: &str) -> Result<(), String> {
    let is_wrong = |principal: &&str| !principal.is_empty() && (!principal.contains(':') || principal.contains(",User:"));
    match text.split(';').map(str::trim).find(is_wrong) {
        Some(_) => Err("expected principals separated by semicolons, such as User:alice;User:bob".to_owned()),
        None => Ok(()),
    }
}
