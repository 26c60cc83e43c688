//! Whether access rules are enforced: `authorization.mode`, which the metadata log holds for the whole cluster.
//!
//! A node's own settings count only as long as the cluster has none stored. `controller/src/security_acls.rs` stores the first one.
//! A node with logins never serves without a mode that somebody has chosen, unless an earlier release did: see [`at_start`].

use super::Config;
use super::exposure::PROTECT_NODES;
use crate::security::{self, Note};
use crate::{BrokerImage, ConfigResource, MetadataImage, feature};

/// Name of the setting.
pub const MODE_KEY: &str = "authorization.mode";
/// Stored for all brokers of a cluster that an earlier release has run with logins and without a mode. It stands for `off`, but unlike a
/// stored mode it gives way to a node's file.
pub const INHERITED_KEY: &str = "authorization.inherited.off";
/// How the refusal of [`at_start`] begins.
pub const NOT_CHOSEN: &str = "authorization.mode must be chosen";
/// The authorizer of Kafka whose decisions this broker makes.
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// What happens to a request that the rules do not allow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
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
        self.into()
    }

    /// A word that this release does not know opens nothing.
    fn of_word(word: &str) -> Mode {
        word.parse().unwrap_or(Mode::On)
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

/// The setting of all brokers that a node must store before it serves, if any, or why it must not serve. `image` is the cluster's newest,
/// and `before` the one from before this run has registered.
pub fn at_start(
    config: &Config,
    before: Option<&MetadataImage>,
    image: &MetadataImage,
) -> Result<Option<(&'static str, &'static str)>, String> {
    let is_inherited = image.config(&ConfigResource::broker_default()).is_some_and(|all| all.contains_key(INHERITED_KEY));
    let is_settled = is_inherited || Mode::stored(image).or(Mode::given(config)).is_some();
    // The registration that founds a cluster stores its mode.
    if is_settled || !config.has_logins() || image.cluster_id.is_empty() {
        return Ok(None);
    }
    if image.is_unused() {
        return Ok(Some((MODE_KEY, Mode::On.word())));
    }
    // Earlier releases have stored the names of their listeners, but not their protocols. A run that was refused here has never served.
    let had_logins = |broker: &BrokerImage| {
        let has_served = broker.node.is_none() || broker.directory_epochs.served == broker.epoch;
        has_served && config.listeners_with_logins().any(|listener| broker.endpoint(&listener.name).is_some())
    };
    let has_earlier_release =
        if image.is_cluster() { !image.has_level(feature::SAFETY, 1) } else { security::notes(image, Note::Start).is_none() };
    if has_earlier_release && before.into_iter().chain([image]).any(|image| image.brokers().any(|broker| had_logins(broker))) {
        return Ok(Some((INHERITED_KEY, "true")));
    }
    Err(format!(
        "{NOT_CHOSEN}, because clients can now log in and the cluster is in use. Add {MODE_KEY}=on to this node's settings to refuse \
         whatever no ACL allows, report to only log that, or off to let every user read and delete everything \
         (docs/operate/security.md#turning-authorization-on)"
    ))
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
        (None, None) if config.has_logins() => Some(
            "authorization is off, so every user may do everything: `coreline acl mode report` shows which ACLs are needed".to_owned(),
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
