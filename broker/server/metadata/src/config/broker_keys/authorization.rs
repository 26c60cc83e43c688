//! Broker settings for ACLs and the audit log.

use super::subject::subject;
use crate::config::authorization::{check_authorizer, check_super_users};
use crate::config::key::Spec;

subject! {
    /// Whether ACLs are enforced (`on`), only logged where they would refuse (`report`), or not used (`off`). One value for the whole
    /// cluster, changed by `coreline acl mode`; a node's own counts until the cluster has one. By default `off` without logins, and
    /// `on` in a cluster that is unused when it gets them. In one that is in use, a node with logins needs a value. Coreline's own.
    authorization_mode: Option<String> = "authorization.mode" =>
        Spec::unset().one_of(&["off", "report", "on"]).dynamic().only_when_set();
    /// Kafka's `org.apache.kafka.metadata.authorizer.StandardAuthorizer` means `authorization.mode=on`. Other classes are refused.
    authorizer_class_name: String = "authorizer.class.name" => Spec::new("").check(check_authorizer).only_when_set();
    /// Principals that may do everything, whatever the ACLs say: `User:alice;User:bob`. Give all nodes the same value.
    super_users: String = "super.users" => Spec::new("").check(check_super_users).only_when_set();
    /// Allow everything on a resource that no ACL covers, by any pattern and for any principal. Give all nodes the same value.
    allow_everyone_if_no_acl_found: bool = "allow.everyone.if.no.acl.found" => Spec::new("false").only_when_set();
    /// File for the audit log: logins, refusals and changes as JSON lines. Without it, failed logins and refusals go to the ordinary
    /// log. Coreline's own.
    audit_log_path: Option<String> = "audit.log.path" => Spec::unset().only_when_set();
}
