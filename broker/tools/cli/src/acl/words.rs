//! The arguments of `coreline acl add` and `remove`, and the rules that they stand for.

use std::net::IpAddr;

use clap::{ArgGroup, Args};
use coreline_wire::acl::{
    Acl, CLUSTER_NAME, EVERYBODY, GROUP_PREFIX, Operation, PatternType, Permission, ResourceType, WILDCARD, admin_acls,
};

use crate::failure::Failure;

/// The ways to name everybody, and the members of any group.
const WILDCARDS: [&str; 3] = [WILDCARD, EVERYBODY, "Group:*"];

/// A user and rights.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("rights").multiple(true)))]
pub(crate) struct Selection {
    /// The user, Group:NAME for the members of a group, or * for everybody.
    pub(crate) user: String,
    /// Write, describe and create this topic; repeatable.
    #[arg(long, value_name = "TOPIC", group = "rights")]
    produce: Vec<String>,
    /// Read and describe this topic, and read the groups of --group; repeatable.
    #[arg(long, value_name = "TOPIC", group = "rights")]
    consume: Vec<String>,
    /// Everything on every resource.
    #[arg(long, group = "rights")]
    pub(crate) admin: bool,
    /// Allow these operations: read, write, create, delete, alter, describe, describe-configs, alter-configs, all, ...
    #[arg(long, value_name = "OPERATION,...", value_delimiter = ',', value_parser = operation, group = "rights")]
    #[arg(conflicts_with_all = ["produce", "consume", "admin"])]
    allow: Vec<Operation>,
    /// Deny these operations, whatever other ACLs allow.
    #[arg(long, value_name = "OPERATION,...", value_delimiter = ',', value_parser = operation, group = "rights")]
    #[arg(conflicts_with_all = ["produce", "consume", "admin"])]
    deny: Vec<Operation>,
    /// A topic for --allow and --deny; repeatable.
    #[arg(long, value_name = "NAME", group = "rights")]
    topic: Vec<String>,
    /// A group for --consume, --allow and --deny; repeatable.
    #[arg(long, value_name = "NAME", group = "rights")]
    group: Vec<String>,
    /// A transactional id for --produce, --allow and --deny; repeatable.
    #[arg(long, value_name = "ID", group = "rights")]
    transactional_id: Vec<String>,
    /// The cluster, for --allow and --deny.
    #[arg(long, group = "rights")]
    cluster: bool,
    /// Only for connections from this address, or from a network such as 10.1.0.0/16.
    #[arg(long, value_name = "ADDRESS", value_parser = hosts)]
    host: Option<String>,
}

impl Selection {
    /// Checks that the arguments stand for some rule, and that none of them would be ignored.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let is_plain = !self.allow.is_empty() || !self.deny.is_empty();
        let mistake = match () {
            () if self.acls(false).is_empty() => "no ACL is given; use --produce, --consume, --admin, or --allow or --deny with a resource",
            () if !is_plain && (self.cluster || !self.topic.is_empty()) => "--topic and --cluster need --allow or --deny",
            () if !is_plain && !self.group.is_empty() && self.consume.is_empty() => "--group needs --consume, --allow or --deny",
            () if !is_plain && !self.transactional_id.is_empty() && self.produce.is_empty() => {
                "--transactional-id needs --produce, --allow or --deny"
            }
            () if self.acls(false).iter().any(|acl| acl.name.is_empty() || acl.name != WILDCARD && acl.name.contains('*')) => {
                "a name must not be empty, and can have * only at its end"
            }
            () if self.user.is_empty() || self.user == GROUP_PREFIX || self.user.ends_with('*') && !WILDCARDS.contains(&&*self.user) => {
                "a user is one name, Group:NAME, or * for everybody"
            }
            () => return Ok(()),
        };
        Err(Failure::Usage(mistake.to_owned()))
    }

    /// The rules, each once. Those of the shortcuts are the same as with Kafka's `kafka-acls --producer` and `--consumer`.
    pub(crate) fn acls(&self, allow_everyone: bool) -> Vec<Acl> {
        use Operation::{Create, Describe, Read, Write};
        let user = principal(&self.user);
        let admin = admin_acls("", allow_everyone).into_iter().filter(|_| self.admin);
        let mut acls: Vec<Acl> = admin.map(|acl| Acl { principal: user.clone(), ..acl }).collect();
        let mut add = |permission, operations: &[Operation], resource, names: &[String]| {
            for (name, &operation) in names.iter().flat_map(|name| operations.iter().map(move |operation| (name, operation))) {
                let (pattern, name) = match name.strip_suffix('*') {
                    Some(prefix) if !prefix.is_empty() => (PatternType::Prefixed, prefix),
                    _ => (PatternType::Literal, name.as_str()),
                };
                acls.push(Acl { pattern, permission, ..Acl::allow(&user, operation, resource, name) });
            }
        };
        if !self.produce.is_empty() {
            add(Permission::Allow, &[Write, Describe, Create], ResourceType::Topic, &self.produce);
            add(Permission::Allow, &[Write, Describe], ResourceType::TransactionalId, &self.transactional_id);
        }
        if !self.consume.is_empty() {
            add(Permission::Allow, &[Read, Describe], ResourceType::Topic, &self.consume);
            add(Permission::Allow, &[Read], ResourceType::Group, &self.group);
        }
        for (permission, operations) in [(Permission::Allow, &self.allow), (Permission::Deny, &self.deny)] {
            add(permission, operations, ResourceType::Topic, &self.topic);
            add(permission, operations, ResourceType::Group, &self.group);
            add(permission, operations, ResourceType::TransactionalId, &self.transactional_id);
            add(permission, operations, ResourceType::Cluster, self.cluster.then(|| CLUSTER_NAME.to_owned()).as_slice());
        }
        if let Some(host) = &self.host {
            acls.iter_mut().for_each(|acl| acl.host.clone_from(host));
        }
        acls.sort_unstable();
        acls.dedup();
        acls
    }
}

fn hosts(text: &str) -> Result<String, &'static str> {
    let hosts = coreline_wire::acl::hosts_of(text).ok_or("invalid IP address or network")?;
    Ok(if text.contains('/') { text.to_owned() } else { host_text(hosts.addr()) })
}

/// An address as Java writes it, because Kafka compares the text.
fn host_text(host: IpAddr) -> String {
    match host.to_canonical() {
        IpAddr::V4(host) => host.to_string(),
        IpAddr::V6(host) => host.segments().map(|segment| format!("{segment:x}")).join(":"),
    }
}

/// The principal of a user, who may be given with or without `User:`, or of a group. The prefixes may be in lower case.
pub(crate) fn principal(user: &str) -> String {
    match user.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("Group") => format!("{GROUP_PREFIX}{name}"),
        Some((kind, name)) if kind.eq_ignore_ascii_case("User") => format!("User:{name}"),
        _ => format!("User:{user}"),
    }
}

/// Parses an operation, also in Kafka's spelling (`DescribeConfigs`).
pub(crate) fn operation(text: &str) -> Result<Operation, String> {
    one_of(text, Operation::ALL, Operation::word)
}

/// Parses a type of resource.
pub(crate) fn resource_type(text: &str) -> Result<ResourceType, String> {
    one_of(text, ResourceType::ALL, ResourceType::word)
}

fn one_of<T: Copy>(text: &str, all: &[T], word: fn(T) -> &'static str) -> Result<T, String> {
    let plain = |text: &str| text.replace(['-', '_'], "").to_lowercase();
    let found = all.iter().copied().find(|value| plain(word(*value)) == plain(text));
    found.ok_or_else(|| format!("expected one of {}", all.iter().copied().map(word).collect::<Vec<_>>().join(", ")))
}
