//! Finds out, without any change, whether the ACL fence would shut out the command itself.
//!
//! Under `allow.everyone.if.no.acl.found`, the first ACL of a topic takes it from everybody but super users, and the fence is such an ACL.
//! Kafka tells neither the name behind a certificate or token, nor the values of that setting and of `super.users`. So where the names
//! do not decide, the command tries a right that only a super user can have.

use std::collections::BTreeSet;

use coreline_client::configs::{self as rows, Resource};
use coreline_client::metadata::Topics;
use coreline_client::{ClientError, Cluster, Settings, To};
use coreline_health::health::{ASK_CALLER, Caller, TAG};
use coreline_wire::acl::{Acl, AclIndex, Operation, PatternType, Permission, ResourceType, WILDCARD};
use kafka_protocol::messages::DescribeClusterRequest;

use crate::rules::protection::is_uncovered;
use crate::{UNUSED_NAME, checks, rules};

const EVERYONE: &str = "allow.everyone.if.no.acl.found";
const SUPER_USERS: &str = "super.users";

/// A setting of the source's brokers. One that is not set has an empty value, and `None` stands for a hidden one.
type Setting = Option<String>;

/// Why the fence must not be set. The user can read all these topics now.
pub(crate) fn obstacle(
    source: &mut Cluster,
    from: &Settings,
    acls: BTreeSet<Acl>,
    topics: &[String],
) -> Result<Option<String>, ClientError> {
    let index = AclIndex::from_iter(acls);
    let Some(topic) = topics.iter().find(|topic| is_uncovered(&index, topic)) else { return Ok(None) };
    let [everyone, super_users] = settings(source)?;
    // Then only a super user can read a topic without ACLs.
    if everyone.is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
        return Ok(None);
    }
    let user = user(source, from)?;
    let is_super = match (is_named_in(user.as_deref(), super_users.as_deref()), witness(&index)) {
        (Some(is_named), _) => Some(is_named),
        (None, Some(name)) => {
            let right = (ResourceType::Topic, Operation::DescribeConfigs);
            Some(source.retry(|source| checks::refused(source, right, std::slice::from_ref(&name)))?.is_empty())
        }
        (None, None) => None,
    };
    let who = user.map_or_else(|| "this user".to_owned(), |user| format!("User:{user}"));
    let next = format!("allow {who} Read and DescribeConfigs on it");
    Ok(match is_super {
        Some(true) => None,
        Some(false) => Some(format!("no ACL covers topic '{topic}', so --fence acl would shut out this command too; {next}")),
        None => Some(format!(
            "no ACL covers topic '{topic}', so --fence acl shuts out all but super users, and the source does not tell whether {who} is \
             one; {next}, or let a super user prove itself by adding an ACL that denies anybody Read on an unused topic name"
        )),
    })
}

/// Whether the user is a super user, if the names tell.
fn is_named_in(user: Option<&str>, super_users: Option<&str>) -> Option<bool> {
    match super_users?.trim() {
        "" => Some(false),
        all => user.map(|user| all.split(';').any(|principal| principal.trim().strip_prefix("User:") == Some(user))),
    }
}

/// A topic name that has an ACL, and none that lets anybody read its settings.
fn witness(acls: &AclIndex) -> Option<String> {
    let of_topics = || acls.iter().filter(|acl| acl.resource == ResourceType::Topic);
    let operations = [Operation::All, Operation::AlterConfigs, Operation::DescribeConfigs];
    let grants = of_topics().filter(|acl| acl.permission == Permission::Allow && operations.contains(&acl.operation));
    let grants = AclIndex::from_iter(grants.cloned());
    let name = |acl: &Acl| match acl.pattern {
        PatternType::Prefixed => acl.name.clone() + UNUSED_NAME,
        PatternType::Literal if acl.name == WILDCARD => UNUSED_NAME.to_owned(),
        PatternType::Literal => acl.name.clone(),
    };
    of_topics().map(name).find(|name| is_uncovered(&grants, name))
}

fn settings(source: &mut Cluster) -> Result<[Setting; 2], ClientError> {
    let names = [EVERYONE, SUPER_USERS].map(str::to_owned);
    let brokers = source.retry(|source| source.metadata(Topics::None))?.brokers;
    let broker = brokers.first().map_or(Resource::Brokers, |broker| Resource::Broker(broker.id));
    let rows = match rows::describe(source, &broker, Some(&names)) {
        Err(error) if rules::is_withheld(&error) => return Ok([None, None]),
        rows => rows?,
    };
    Ok(names.map(|name| match rows.iter().find(|row| row.name == name) {
        Some(row) if row.sensitive => None,
        row => Some(row.and_then(|row| row.value.clone()).unwrap_or_default()),
    }))
}

/// The name by which the source knows this command, if that can be told. Coreline says it.
fn user(source: &mut Cluster, from: &Settings) -> Result<Option<String>, ClientError> {
    let question = || DescribeClusterRequest::default().with_unknown_tagged_field(TAG, ASK_CALLER.into());
    let answer = source.retry(|source| source.call(&To::Any, |_| question()))?;
    let told = answer.unknown_tagged_fields.get(&TAG).and_then(|json| serde_json::from_slice::<Caller>(json).ok());
    Ok(told.map(|caller| caller.user).or_else(|| match &from.security.sasl {
        Some(sasl) => sasl.user().map(str::to_owned),
        None => from.security.tls.is_none().then(|| "ANONYMOUS".to_owned()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_decide_only_if_both_are_known_or_nobody_is_a_super_user() {
        assert_eq!(is_named_in(None, Some("")), Some(false));
        assert_eq!(is_named_in(None, Some("User:root")), None);
        assert_eq!(is_named_in(Some("root"), None), None);
        assert_eq!(is_named_in(Some("CN=a,O=b"), Some("User:root; User:CN=a,O=b")), Some(true));
        assert_eq!(is_named_in(Some("ro"), Some("User:root")), Some(false));
    }

    #[test]
    fn no_name_whose_settings_anybody_may_read_proves_a_super_user() {
        let allow = |operation, name: &str| Acl::allow("User:ann", operation, ResourceType::Topic, name);
        let prefix = |acl| Acl { pattern: PatternType::Prefixed, ..acl };
        let granted = [prefix(allow(Operation::All, "a")), allow(Operation::Read, "ab"), allow(Operation::AlterConfigs, "b")];
        let beside = |acl: Option<Acl>| witness(&granted.iter().cloned().chain(acl).collect());
        assert_eq!(beside(None), None);
        assert_eq!(beside(Some(allow(Operation::Read, "c"))), Some("c".to_owned()));
        assert_eq!(beside(Some(prefix(allow(Operation::Write, "b")))), Some(format!("b{UNUSED_NAME}")));
    }
}
