//! `Offers`: the changes that a page offers. It leaves out those that the broker would refuse, which still decides on each. Pure.

use coreline_reports::cluster::allowed::Allowed;
use coreline_wire::acl::Operation::{Alter, AlterConfigs, Delete, Read, Write};

/// What a page has found out about its user. What it has not asked for is offered.
#[derive(Default)]
pub(crate) struct Offers {
    pub(crate) cluster: Allowed,
    pub(crate) topic: Allowed,
    pub(crate) group: Allowed,
}

impl Offers {
    pub(crate) fn has(&self, change: &str) -> bool {
        let Offers { cluster, topic, group } = self;
        match change {
            "produce" => topic.has(Write),
            "add-partitions" => topic.has(Alter),
            "set-setting" | "add-setting" | "unset-setting" => topic.has(AlterConfigs),
            "trim-topic" => topic.has(Delete),
            // All on the cluster deletes topics too, and brokers do not tell it from Alter.
            "delete-topic" => topic.has(Delete) || cluster.has(Alter),
            "reset-group" => group.has(Read),
            "delete-group" => group.has(Delete),
            "drain-node" | "resume-node" | "acl-mode" | "set-quota" | "unset-quota" => cluster.has(AlterConfigs),
            "create-user" | "set-password" | "delete-user" | "grant" | "add-acl" | "remove-acl" | "remove-acls" => cluster.has(Alter),
            // Such as a new topic, whose name is not known yet.
            _ => true,
        }
    }
}
