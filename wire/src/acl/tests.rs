//! The index against a plain list that is searched from end to end.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

const NAMES: &[&str] = &["*", "a", "ab", "abc", "abd", "b", "é", "éa"];
const OPERATIONS: &[Operation] =
    &[Operation::Read, Operation::Write, Operation::Describe, Operation::AlterConfigs, Operation::DescribeConfigs];

fn asker<'a>(name: &'a str, address: &str) -> Asker<'a> {
    Asker { kind: "User", name, address: address.parse().unwrap() }
}

fn rule() -> impl Strategy<Value = Acl> {
    let what = (select(&[ResourceType::Topic, ResourceType::Group][..]), select(PatternType::ALL), select(NAMES));
    let who = (
        select(&["User:al", "User:alice", "User:*", "Group:al", "Group:b", "Group:*", "Groups:al"][..]),
        select(&["*", "*", "10.0.0.1", "host"][..]),
    );
    let operation = select([OPERATIONS, &[Operation::All]].concat());
    (what, who, operation, select(Permission::ALL)).prop_map(|((resource, pattern, name), (principal, host), operation, permission)| Acl {
        pattern,
        host: host.to_owned(),
        permission,
        ..Acl::allow(principal, operation, resource, name)
    })
}

/// Kafka's rules as its documentation states them.
fn plainly(list: &[Acl], allow_everyone: bool, (user, host): (&str, &str), groups: &[String], operation: Operation, name: &str) -> bool {
    let names_it = |acl: &&Acl| match acl.pattern {
        _ if acl.resource != ResourceType::Topic => false,
        PatternType::Literal => acl.name == "*" || acl.name == name,
        PatternType::Prefixed => name.starts_with(&acl.name),
    };
    let is_of_groups = |acl: &Acl| groups.iter().any(|group| acl.principal == "Group:*" || acl.principal == format!("Group:{group}"));
    let any = |permission: Permission, operations: &[Operation]| {
        list.iter().filter(names_it).any(|acl| {
            acl.permission == permission
                && (acl.principal == "User:*" || acl.principal == format!("User:{user}") || is_of_groups(acl))
                && (acl.host == "*" || acl.host == host)
                && (acl.operation == Operation::All || operations.contains(&acl.operation))
        })
    };
    let granting: &[Operation] = match operation {
        Operation::Describe => &[Operation::Describe, Operation::Read, Operation::Write, Operation::Delete, Operation::Alter],
        Operation::DescribeConfigs => &[Operation::DescribeConfigs, Operation::AlterConfigs],
        _ => &[operation],
    };
    if !list.iter().any(|acl| names_it(&acl)) {
        return allow_everyone;
    }
    !any(Permission::Deny, &[operation]) && any(Permission::Allow, granting)
}

proptest! {
    #[test]
    fn cve_2024_27309_the_index_decides_like_a_list_after_every_change(
        steps in prop::collection::vec((rule(), prop::option::weighted(0.35, any::<prop::sample::Index>())), 1..24),
        allow_everyone: bool,
        groups in prop::sample::subsequence(["a", "al", "alice", "b"].map(String::from).to_vec(), 0..4),
    ) {
        let (mut index, mut list, defaults) = (AclIndex::default(), Vec::<Acl>::new(), Defaults::new("", allow_everyone));
        for (acl, removal) in steps {
            match removal.filter(|_| !list.is_empty()) {
                Some(which) => prop_assert!(index.remove(&list.remove(which.index(list.len())))),
                None if list.contains(&acl) => prop_assert!(!index.insert(&acl)),
                None => {
                    prop_assert!(!index.remove(&acl) && index.insert(&acl));
                    list.push(acl);
                }
            }
            prop_assert_eq!(&index, &list.iter().cloned().collect::<AclIndex>());
            for who in [("al", "10.0.0.1"), ("alice", "10.0.0.2")] {
                for (name, &operation) in NAMES.iter().flat_map(|name| OPERATIONS.iter().map(move |operation| (name, operation))) {
                    let verdict = index.decide_for(&defaults, Member { asker: asker(who.0, who.1), groups: &groups }, operation, ResourceType::Topic, name);
                    let expected = plainly(&list, allow_everyone, who, &groups, operation, name);
                    prop_assert_eq!(verdict.allows(), expected, "{:?} {} {}: {:?}", who, operation, name, verdict);
                }
            }
        }
    }
}

#[test]
fn a_denied_prefix_wins_over_an_allowed_name_but_not_over_a_super_user() {
    let allow = Acl::allow("User:a", Operation::Write, ResourceType::Topic, "pay-eu");
    let deny = Acl { pattern: PatternType::Prefixed, name: "pay".into(), permission: Permission::Deny, ..allow.clone() };
    let index: AclIndex = [allow, deny.clone()].into_iter().collect();
    let decide = |defaults: &Defaults| index.decide(defaults, asker("a", "::1"), Operation::Write, ResourceType::Topic, "pay-eu");
    assert_eq!(decide(&Defaults::default()), Verdict::Rule(&deny));
    assert_eq!(decide(&Defaults::new("User:b; User:a", false)), Verdict::SuperUser);
    assert!(!index.allows_any(&Defaults::default(), asker("a", "::1"), Operation::Write, ResourceType::Topic));
}

#[test]
fn an_address_is_the_same_in_every_spelling() {
    for (host, address) in [("0:0:0:0:0:0:0:1", "::1"), ("10.0.0.1", "::ffff:10.0.0.1")] {
        let acl = Acl { host: host.into(), ..Acl::allow("User:a", Operation::Read, ResourceType::Group, "g") };
        let index: AclIndex = [acl].into_iter().collect();
        let allows = |address| index.decide(&Defaults::default(), asker("a", address), Operation::Read, ResourceType::Group, "g").allows();
        assert!(allows(address) && !allows("10.0.0.2"), "{host}");
    }
}
