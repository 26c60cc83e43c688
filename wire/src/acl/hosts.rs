//! The hosts that a rule names: one address, or a network such as `10.1.0.0/16` (KIP-1276).

use core::net::IpAddr;

use ipnet::IpNet;

/// `None` for `*`, and for a text that no address matches.
pub fn hosts_of(text: &str) -> Option<IpNet> {
    match text.parse::<IpAddr>() {
        Ok(address) => Some(address.to_canonical().into()),
        Err(_) => text.parse().ok().filter(|network: &IpNet| network.addr().to_canonical() == network.addr()),
    }
}

#[cfg(test)]
mod tests {
    use crate::acl::{Acl, AclIndex, Asker, Defaults, Operation, Permission, ResourceType};

    #[test]
    fn a_denied_network_wins_inside_an_allowed_one() {
        let rule = |(host, permission): (&str, _)| Acl {
            host: host.into(),
            permission,
            ..Acl::allow("User:a", Operation::Read, ResourceType::Topic, "t")
        };
        let rules = [("10.0.0.0/8", Permission::Allow), ("10.1.2.3/16", Permission::Deny), ("2001:db8::/32", Permission::Allow)];
        let index: AclIndex = rules.into_iter().map(rule).collect();
        for (address, allowed) in [
            ("10.2.0.0", true),
            ("::ffff:10.0.0.1", true),
            ("10.1.255.255", false),
            ("11.0.0.0", false),
            ("2001:db8:f::1", true),
            ("2001:db9::", false),
        ] {
            let asker = Asker { kind: "User", name: "a", address: address.parse().unwrap() };
            assert_eq!(index.decide(&Defaults::default(), asker, Operation::Read, ResourceType::Topic, "t").allows(), allowed, "{address}");
        }
        assert_eq!(["10.0.0.0/33", "10.0.0.0/", "host/8", "::ffff:10.0.0.0/104"].map(super::hosts_of), [None; 4]);
    }
}
