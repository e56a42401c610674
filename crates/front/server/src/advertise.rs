//! The addresses that a node publishes: where clients and other nodes reach it.
//!
//! They go into the catalog, the status, invitations and the node's certificates. Invariant: they are never `0.0.0.0`
//! or `::`, which name no machine. A host name stays a name, so each connection resolves it again.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use crate::address::{is_host_name, own_address, peer_port, with_port};
use crate::memory::read;

/// What the operator has chosen with `--advertise` or `--advertise-client`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertise {
    /// A host name or an IP address, without brackets.
    host: String,
    /// The port that is forwarded to the one for clients.
    port: Option<u16>,
}

impl FromStr for Advertise {
    type Err = String;

    /// Parses `host` or `host:port`. It does not resolve the name, which may not exist before the node runs.
    fn from_str(text: &str) -> Result<Advertise, String> {
        let wrong = |reason: &str| format!("cannot advertise '{text}': {reason}");
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                let port = port.parse().ok().filter(|port| peer_port(*port) != 0);
                (host, Some(port.ok_or_else(|| wrong("the port must be from 1 to 65435"))?))
            }
            _ => (text, None),
        };
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        match bare.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) if ip.is_unspecified() => {
                Err(wrong("give the name or the address by which others reach this node"))
            }
            Ok(ip) => Ok(Advertise { host: ip.to_string(), port }),
            Err(_) if is_host_name(host) => Ok(Advertise { host: host.to_ascii_lowercase(), port }),
            Err(_) => Err(wrong("it is neither a host name nor an IP address")),
        }
    }
}

impl Advertise {
    /// The host as a certificate has it.
    fn name(&self) -> String {
        self.host.trim_end_matches('.').to_owned()
    }

    /// The host with this port.
    pub(crate) fn at(&self, port: u16) -> String {
        with_port(&self.host, port)
    }

    /// The addresses for clients and for other nodes of a node that listens on these ports.
    pub(crate) fn addresses(&self, clients: u16, peers: u16) -> (String, String) {
        match self.port.filter(|port| ![clients, peers].contains(port)) {
            Some(forwarded) => (self.at(forwarded), self.at(peer_port(forwarded))),
            None => (self.at(clients), self.at(peers)),
        }
    }
}

/// Where others reach a node.
#[derive(Clone, Debug)]
pub(crate) struct Published {
    /// The host name or IP address of the machine.
    pub(crate) host: String,
    /// The one in `listen`. It differs if clients come through a proxy or a forwarded port.
    pub(crate) client_host: String,
    /// For clients, `host:port`.
    pub(crate) listen: String,
    /// For other nodes, `host:port`.
    pub(crate) peer: String,
}

impl Published {
    /// The addresses of a node that listens on `clients` and `peers`. `others` are addresses of other nodes.
    pub(crate) fn new(
        advertise: Option<&Advertise>,
        others: &[String],
        clients: SocketAddr,
        peers: SocketAddr,
    ) -> Published {
        if let Some(advertise) = advertise {
            let (listen, peer) = advertise.addresses(clients.port(), peers.port());
            return Published { host: advertise.name(), client_host: advertise.name(), listen, peer };
        }
        let reachable = |mut address: SocketAddr| {
            if address.ip().to_canonical().is_unspecified() {
                address.set_ip(machine_address(address.ip().to_canonical(), others));
                tracing::info!(
                    "others reach this node at {address}; --advertise chooses another name or address"
                );
            }
            address
        };
        let (clients, peers) = (reachable(clients), reachable(peers));
        let host = clients.ip().to_string();
        Published { client_host: host.clone(), host, listen: clients.to_string(), peer: peers.to_string() }
    }

    /// The same with another address for clients, which by default has the `port` on which the node listens.
    pub(crate) fn for_clients_at(self, chosen: Option<&Advertise>, port: u16) -> Published {
        let Some(chosen) = chosen else { return self };
        Published { client_host: chosen.name(), listen: chosen.at(chosen.port.unwrap_or(port)), ..self }
    }

    /// Where others reach another listener of the node.
    pub(crate) fn of(&self, listener: SocketAddr) -> String {
        match listener.ip().is_unspecified() {
            true => with_port(&self.host, listener.port()),
            false => listener.to_string(),
        }
    }
}

/// The address of this machine that others are most likely to reach, for a listener on all addresses (`any`).
fn machine_address(any: IpAddr, others: &[String]) -> IpAddr {
    // A listener on `::` accepts IPv4 too.
    let is_usable =
        |ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified() && (ip.is_ipv4() || any.is_ipv6());
    let by_name = || {
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        (name, 0).to_socket_addrs().ok()?.map(|address| address.ip()).find(is_usable)
    };
    let loopback = if any.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
    (own_address(others).ok().filter(is_usable))
        .or_else(|| main_ipv4(&read("/proc/net/fib_trie"), &read("/proc/net/route")).map(IpAddr::from))
        .or_else(|| global_ipv6(&read("/proc/net/if_inet6")).map(IpAddr::from).filter(is_usable))
        .or_else(by_name)
        .unwrap_or(loopback)
}

/// The machine's IPv4 address if it has only one besides loopback, as a container does.
pub(crate) fn only_address() -> Option<IpAddr> {
    let own = own_ipv4(&read("/proc/net/fib_trie"));
    own.first().filter(|first| own.iter().all(|other| other == *first)).map(|only| IpAddr::from(*only))
}

/// The addresses other than loopback in Linux's table. It may list one several times.
fn own_ipv4(fib_trie: &str) -> Vec<Ipv4Addr> {
    let (mut own, mut leaf) = (Vec::new(), None);
    for line in fib_trie.lines().map(str::trim) {
        match line.strip_prefix("|-- ") {
            Some(address) => leaf = address.parse::<Ipv4Addr>().ok(),
            None if line == "/32 host LOCAL" => own.extend(leaf.filter(|ip| !ip.is_loopback())),
            None => {}
        }
    }
    own
}

/// The IPv4 address of the interface with the default route, or else of any interface but loopback, from Linux's
/// tables of addresses and routes.
fn main_ipv4(fib_trie: &str, routes: &str) -> Option<Ipv4Addr> {
    let own = own_ipv4(fib_trie);
    let number = |hex: &str| u32::from_str_radix(hex, 16).ok().map(u32::from_be);
    let routes = routes.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        Some((*fields.first()?, number(fields.get(1)?)?, number(fields.get(7)?)?))
    });
    let routes: Vec<(&str, u32, u32)> = routes.collect();
    let main = routes.iter().find(|(_, _, mask)| *mask == 0).map(|(interface, ..)| *interface);
    let is_main = |ip: &&Ipv4Addr| {
        let mut networks =
            routes.iter().filter(|(interface, _, mask)| Some(*interface) == main && *mask != 0);
        networks.any(|(_, network, mask)| ip.to_bits() & mask == *network)
    };
    own.iter().find(is_main).or(own.first()).copied()
}

/// The first address with global scope in Linux's table of IPv6 addresses.
fn global_ipv6(table: &str) -> Option<Ipv6Addr> {
    let global = table.lines().find(|line| line.split_whitespace().nth(3) == Some("00"))?;
    u128::from_str_radix(global.split_whitespace().next()?, 16).ok().map(Ipv6Addr::from_bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(text: &str) -> Result<String, String> {
        let (listen, peer) = text.parse::<Advertise>()?.addresses(27_017, 30_000);
        Ok(format!("{listen} {peer}"))
    }

    #[test]
    fn a_name_or_an_address_is_advertised_with_the_ports_of_the_node() {
        for (text, expected) in [
            ("DB1.example.com", "db1.example.com:27017 db1.example.com:30000"),
            ("db1:27017", "db1:27017 db1:30000"),
            ("db1:30000", "db1:27017 db1:30000"),
            ("db1:5000", "db1:5000 db1:5100"),
            ("10.0.0.1", "10.0.0.1:27017 10.0.0.1:30000"),
            ("2001:db8::1", "[2001:db8::1]:27017 [2001:db8::1]:30000"),
            ("[2001:db8::1]", "[2001:db8::1]:27017 [2001:db8::1]:30000"),
            ("[2001:db8::1]:5000", "[2001:db8::1]:5000 [2001:db8::1]:5100"),
        ] {
            assert_eq!(advertised(text).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn what_names_no_machine_is_refused() {
        let wrong =
            ["", "0.0.0.0", "0.0.0.0:1", "::", "[::]", "[::]:1", "::ffff:0.0.0.0", "0", "a b", "a..b", "-a"];
        for text in wrong.into_iter().chain(["db1:", "db1:0", "db1:65500", "db1:port", "http://db1", "é"]) {
            assert!(advertised(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_address_of_the_machine_is_that_of_the_interface_with_the_default_route() {
        let local = |ip| format!("  |-- {ip}\n     /32 host LOCAL\n");
        let addresses = ["127.0.0.1", "172.17.0.1", "192.168.1.7"].map(local).concat()
            + "  |-- 192.168.1.255\n     /32 link BROADCAST\n";
        let hex = |ip: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(ip));
        let route = |interface, network, mask| {
            format!("{interface}\t{}\t0\t1\t0\t0\t0\t{}\t0\n", hex(network), hex(mask))
        };
        let routes = [
            route("eth0", [0; 4], [0; 4]),
            route("docker0", [172, 17, 0, 0], [255, 255, 0, 0]),
            route("eth0", [192, 168, 1, 0], [255, 255, 255, 0]),
        ];
        assert_eq!(main_ipv4(&addresses, &routes.concat()), Some(Ipv4Addr::new(192, 168, 1, 7)));
        assert_eq!(main_ipv4(&addresses, ""), Some(Ipv4Addr::new(172, 17, 0, 1)));
        assert_eq!(main_ipv4(&local("127.0.0.1"), ""), None);
        let table = "fe800000000000000000000000000001 02 40 20 80 eth0\n20010db8000000000000000000000001 02 40 00 80 eth0";
        assert_eq!(global_ipv6(table), "2001:db8::1".parse().ok());
    }
}
