//! From where a user may sign in.
//!
//! The restrictions of a user and those of each of its roles, also of inherited ones, must all allow the connection. A
//! list of restrictions allows it if one of them does.

use std::collections::BTreeSet;
use std::net::IpAddr;

use catalog::Access;
use catalog::access::{AccessName, Restriction, UserRecord};

/// Whether `user` may sign in from the address `client` on the address `server`.
pub fn allow(access: &Access, user: &UserRecord, client: IpAddr, server: IpAddr) -> bool {
    let allows = |restrictions: &[Restriction]| {
        let allows = |restriction: &Restriction| {
            contains(&restriction.client_source, client) && contains(&restriction.server_address, server)
        };
        restrictions.is_empty() || restrictions.iter().any(allows)
    };
    let mut seen: BTreeSet<&AccessName> = BTreeSet::new();
    let mut pending: Vec<&AccessName> = user.roles.iter().collect();
    while let Some(name) = pending.pop() {
        let Some(role) = access.roles.get(name).filter(|_| seen.insert(name)) else { continue };
        if !allows(&role.restrictions) {
            return false;
        }
        pending.extend(&role.roles);
    }
    allows(&user.restrictions)
}

/// Whether one of these addresses and ranges contains an address. An empty list contains all.
fn contains(ranges: &[String], address: IpAddr) -> bool {
    ranges.is_empty() || ranges.iter().any(|range| range_contains(range, address).unwrap_or(false))
}

/// Returns `None` if the range is not in CIDR notation.
fn range_contains(range: &str, address: IpAddr) -> Option<bool> {
    let (network, length) =
        range.split_once('/').map_or((range, None), |(start, length)| (start, Some(length)));
    let length: Option<u32> = length.map(str::parse).transpose().ok()?;
    Some(match (network.parse().ok()?, address.to_canonical()) {
        (IpAddr::V4(network), IpAddr::V4(address)) => {
            let ignored = 32_u32.checked_sub(length.unwrap_or(32))?;
            (network.to_bits() ^ address.to_bits()).checked_shr(ignored).unwrap_or(0) == 0
        }
        (IpAddr::V6(network), IpAddr::V6(address)) => {
            let ignored = 128_u32.checked_sub(length.unwrap_or(128))?;
            (network.to_bits() ^ address.to_bits()).checked_shr(ignored).unwrap_or(0) == 0
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bson::Binary;
    use bson::spec::BinarySubtype;
    use catalog::access::{Credentials, RoleRecord};

    use super::*;

    fn restriction(client_source: &[&str], server_address: &[&str]) -> Restriction {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Restriction { client_source: texts(client_source), server_address: texts(server_address) }
    }

    fn user(restrictions: Vec<Restriction>, roles: Vec<AccessName>) -> UserRecord {
        UserRecord {
            name: AccessName::new("admin", "ada"),
            id: Binary { subtype: BinarySubtype::Uuid, bytes: vec![1; 16] },
            credentials: Credentials::default(),
            roles,
            custom_data: None,
            restrictions,
        }
    }

    fn role(
        name: &str,
        restrictions: Vec<Restriction>,
        roles: Vec<AccessName>,
    ) -> (AccessName, Arc<RoleRecord>) {
        let name = AccessName::new("admin", name);
        (name.clone(), Arc::new(RoleRecord { name, privileges: Vec::new(), roles, restrictions }))
    }

    #[test]
    fn ranges_contain_the_addresses_with_their_prefix() {
        let cases = [
            ("127.0.0.1", "127.0.0.1", true),
            ("127.0.0.1", "127.0.0.2", false),
            ("10.0.0.0/8", "10.200.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.1.2.3/8", "10.0.0.1", true),
            ("0.0.0.0/0", "8.8.8.8", true),
            ("0.0.0.0/0", "::1", false),
            ("10.0.0.0/8", "::ffff:10.0.0.1", true),
            ("2001:db8::/32", "2001:db8:1::1", true),
            ("2001:db8::/32", "2001:db9::1", false),
            ("::/0", "::1", true),
            ("10.0.0.0/33", "10.0.0.0", false),
            ("nonsense", "10.0.0.0", false),
        ];
        for (range, address, expected) in cases {
            let found = contains(&[range.to_owned()], address.parse().expect("an address"));
            assert_eq!(found, expected, "{range} {address}");
        }
    }

    #[test]
    fn one_restriction_of_a_list_is_enough_but_it_must_match_both_addresses() {
        let (client, server) = ("10.0.0.1", "10.0.0.9");
        let allowed = |restrictions| {
            let addresses = (client.parse().expect("valid"), server.parse().expect("valid"));
            allow(&Access::default(), &user(restrictions, Vec::new()), addresses.0, addresses.1)
        };
        assert!(allowed(vec![]));
        assert!(allowed(vec![restriction(&[client], &[server])]));
        assert!(allowed(vec![restriction(&["10.0.0.2"], &[]), restriction(&[], &[server])]));
        assert!(!allowed(vec![restriction(&[client], &[client]), restriction(&[server], &[server])]));
    }

    #[test]
    fn every_role_must_allow_the_connection() {
        let name = |name: &str| AccessName::new("admin", name);
        let address: IpAddr = "10.0.0.1".parse().expect("valid");
        let here = || vec![restriction(&["10.0.0.1"], &[])];
        let elsewhere = || vec![restriction(&["10.0.0.2"], &[])];
        let access = Access {
            version: 1,
            users: Default::default(),
            roles: [
                role("here", here(), vec![name("loop")]),
                role("loop", here(), vec![name("here")]),
                role("elsewhere", elsewhere(), vec![]),
                role("heir", here(), vec![name("elsewhere")]),
            ]
            .into(),
        };
        let allowed = |role: &str| allow(&access, &user(Vec::new(), vec![name(role)]), address, address);
        assert!(allowed("here") && allowed("readWrite"));
        assert!(!allowed("elsewhere") && !allowed("heir"));
    }
}
