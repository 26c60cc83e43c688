//! The changes of users, ACLs and quotas.

use super::Kind::{Check, Fixed, Menu, Optional, Password, Required};
use super::line::Line;
use super::{Aftermath, Change, Field, PLAIN, Preview};
use crate::params::Params;
use crate::reply::Trouble;

pub(crate) const OPERATIONS: &[(&str, &str)] = &[
    ("read", "Read"),
    ("write", "Write"),
    ("create", "Create"),
    ("delete", "Delete"),
    ("alter", "Alter"),
    ("describe", "Describe"),
    ("describe-configs", "DescribeConfigs"),
    ("alter-configs", "AlterConfigs"),
    ("cluster-action", "ClusterAction"),
    ("idempotent-write", "IdempotentWrite"),
    ("all", "All"),
];
pub(crate) const RESOURCES: &[(&str, &str)] =
    &[("topic", "Topic"), ("group", "Group"), ("transactional-id", "Transactional id"), ("cluster", "Cluster")];
/// Stands for all users, client ids or addresses without a quota of their own.
pub(crate) const DEFAULT: &str = "(default)";
const PERMISSIONS: &[(&str, &str)] = &[("allow", "Allow"), ("deny", "Deny")];
const MODES: &[(&str, &str)] = &[
    ("report", "report: serve everything, log what the ACLs would refuse"),
    ("on", "on: enforce the ACLs"),
    ("off", "off: everybody may do everything"),
];
const QUOTAS: &[(&str, &str)] = &[
    ("producer_byte_rate", "Produced bytes per second"),
    ("consumer_byte_rate", "Fetched bytes per second"),
    ("request_percentage", "Request time, in percent of a core"),
    ("controller_mutation_rate", "Partitions created or deleted per second"),
    ("connection_creation_rate", "New connections per second, for an address"),
];
const USER: Field = Field("user", "User", Fixed, "");
const ANY_USER: Field = Field("user", "User", Required, "`*` is everybody, and `Group:NAME` the members of a group.");
const PASSWORD: Field = Field("password", "Password", Password, "");
const AGAIN: Field = Field("again", "The same again", Password, "");
const OF_USERS: Change = Change { then: |_| "/access".to_owned(), ..PLAIN };
const OF_ACLS: Change = Change { then: |_| "/access/acls".to_owned(), ..PLAIN };
const OF_QUOTAS: Change = Change { then: |_| "/access/quotas".to_owned(), ..PLAIN };

pub(super) const ALL: &[Change] = &[
    Change {
        name: "create-user",
        title: "Create user",
        about: "The user logs in with SCRAM-SHA-256 or SCRAM-SHA-512.",
        fields: &[Field("user", "Name", Required, ""), PASSWORD, AGAIN, Field("admin", "Allow this user everything", Check, "")],
        line: |p| Ok(with_password("user create", p)?.flag("admin", p.has("admin"))),
        ..OF_USERS
    },
    Change {
        name: "set-password",
        title: "Set password",
        about: "Ends the user's connections, sessions and tokens. If it is your own password, log in again afterwards.",
        fields: &[USER, PASSWORD, AGAIN, Field("keep-sessions", "Keep them, because the change is planned", Check, "")],
        line: |p| Ok(with_password("user password", p)?.flag("keep-sessions", p.has("keep-sessions"))),
        aftermath: Aftermath::NewPassword,
        ..OF_USERS
    },
    Change {
        name: "delete-user",
        title: "Delete user",
        about: "Ends the user's connections, sessions and tokens, and removes the ACLs that allow it something.",
        fields: &[USER, Field("keep-acls", "Keep the ACLs for the next user of this name", Check, "")],
        confirm: Some("user"),
        line: |p| Ok(on_user("user delete", p)?.flag("keep-acls", p.has("keep-acls"))),
        ..OF_USERS
    },
    Change {
        name: "grant",
        title: "Grant a role",
        about: "Adds the ACLs that a producer, a consumer or an administrator needs. A name that ends with `*` is a prefix.",
        fields: &[
            ANY_USER,
            Field("produce", "Produce to topic", Optional, ""),
            Field("consume", "Consume from topic", Optional, ""),
            Field("group", "Consume in group", Optional, ""),
            Field("admin", "Allow everything", Check, ""),
        ],
        preview: Some(Preview::WithDryRun),
        line: |p| {
            let line = Line::new("acl add").name(p.need("user")?).flag("admin", p.has("admin"));
            Ok(["produce", "consume", "group"].into_iter().fold(line, |line, option| line.option(option, p.get(option).trim())))
        },
        ..OF_ACLS
    },
    Change {
        name: "add-acl",
        title: "Add ACL",
        about: "An ACL that denies overrides all that allow.",
        fields: &[
            ANY_USER,
            Field("permission", "Permission", Menu(PERMISSIONS), ""),
            Field("operation", "Operation", Menu(OPERATIONS), ""),
            Field("resource", "Resource", Menu(RESOURCES), ""),
            Field("name", "Name", Optional, "`orders`, a prefix such as `shop-*`, or `*`. None for the cluster."),
            Field("host", "Only from address", Optional, "A user to whom such an ACL applies cannot use the console."),
        ],
        preview: Some(Preview::WithDryRun),
        line: |p| rule("acl add", p),
        ..OF_ACLS
    },
    Change {
        name: "remove-acl",
        title: "Remove ACL",
        about: "The preview says what else follows from it.",
        fields: &[
            USER,
            Field("permission", "Permission", Fixed, ""),
            Field("operation", "Operation", Fixed, ""),
            Field("resource", "Resource", Fixed, ""),
            Field("name", "Name", Fixed, ""),
            Field("host", "Host", Fixed, ""),
        ],
        preview: Some(Preview::WithoutExecute),
        line: |p| rule("acl remove", p),
        aftermath: Aftermath::Undo("add-acl"),
        ..OF_ACLS
    },
    Change {
        name: "remove-acls",
        title: "Remove all ACLs",
        about: "Removes every ACL that names this user.",
        fields: &[USER],
        confirm: Some("user"),
        preview: Some(Preview::WithoutExecute),
        line: |p| Ok(Line::new("acl remove").name(p.need("user")?).flag("all", true)),
        ..OF_ACLS
    },
    Change {
        name: "acl-mode",
        title: "Change mode",
        about: "It applies to the whole cluster at once, and to you too.",
        fields: &[Field("mode", "Authorization", Menu(MODES), "")],
        preview: Some(Preview::WithDryRun),
        line: |p| Ok(Line::new("acl mode").name(p.need("mode")?)),
        ..OF_ACLS
    },
    Change {
        name: "set-quota",
        title: "Set quota",
        about: "Name a user, a client id, both, or an address. `(default)` stands for all that have no quota of their own.",
        fields: &[
            Field("user", "User", Optional, ""),
            Field("client-id", "Client id", Optional, ""),
            Field("ip", "Address", Optional, ""),
            Field("quota", "Quota", Menu(QUOTAS), ""),
            Field("value", "Value", Required, "On each node."),
        ],
        line: |p| Ok(entity("quota set", p).name(&format!("{}={}", p.choice("quota", QUOTAS)?, p.need("value")?.trim()))),
        ..OF_QUOTAS
    },
    Change {
        name: "unset-quota",
        title: "Remove quota",
        about: "A default quota applies afterwards, if there is one.",
        fields: &[USER, Field("client-id", "Client id", Fixed, ""), Field("ip", "Address", Fixed, ""), Field("quota", "Quota", Fixed, "")],
        line: |p| Ok(entity("quota unset", p).name(p.need("quota")?)),
        ..OF_QUOTAS
    },
];

/// The command drops one `User:`, and a listed user may have that in its name.
fn on_user(command: &'static str, params: &Params) -> Result<Line, Trouble> {
    let user = params.need("user")?;
    let prefix = if user.starts_with("User:") && command != "user create" { "User:" } else { "" };
    Ok(Line::new(command).name(&format!("{prefix}{user}")))
}

fn with_password(command: &'static str, params: &Params) -> Result<Line, Trouble> {
    if params.get("password") != params.get("again") {
        return Err(Trouble::input("The two passwords differ."));
    }
    let mut line = on_user(command, params)?;
    line.input = params.get("password").into();
    Ok(line)
}

fn rule(command: &'static str, params: &Params) -> Result<Line, Trouble> {
    let line = Line::new(command).name(params.need("user")?).value(params.choice("permission", PERMISSIONS)?, params.need("operation")?);
    let line = match params.choice("resource", RESOURCES)? {
        "cluster" => line.flag("cluster", true),
        resource => line.value(resource, params.need("name")?),
    };
    Ok(if params.get("host") == "*" { line } else { line.option("host", params.get("host").trim()) })
}

fn entity(command: &'static str, params: &Params) -> Line {
    let parts = [("user", "user-default"), ("client-id", "client-id-default"), ("ip", "ip-default")];
    parts.into_iter().fold(Line::new(command), |line, (option, default)| match params.get(option) {
        DEFAULT => line.flag(default, true),
        name => line.option(option, name),
    })
}
