//! The addresses on which a node listens: how they are written, and their defaults.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use crate::failure::Failure;

/// The default port for clients.
pub(crate) const PORT_DEFAULT: u16 = 27_017;
/// The default port of the admin address.
const ADMIN_PORT_DEFAULT: u16 = 27_217;
/// The difference between the default ports for other nodes and for clients.
const PEER_PORT_OFFSET: u16 = 100;
/// The difference between the default ports of the admin address and for clients.
const ADMIN_PORT_OFFSET: u16 = ADMIN_PORT_DEFAULT - PORT_DEFAULT;

/// The default port for other nodes: a free one if the port for clients is also chosen automatically.
pub(crate) fn peer_port(client_port: u16) -> u16 {
    if client_port == 0 { 0 } else { client_port.checked_add(PEER_PORT_OFFSET).unwrap_or(0) }
}

/// The default admin address. It is on loopback, because metrics are served without signing in. Its port follows that for
/// clients only in the usual range. Elsewhere, that port may be meant for another program, so the system chooses one.
pub(crate) fn default_admin(listen: SocketAddr) -> SocketAddr {
    let ip = if listen.ip().is_loopback() { listen.ip() } else { Ipv4Addr::LOCALHOST.into() };
    let is_usual = (PORT_DEFAULT..PORT_DEFAULT + PEER_PORT_OFFSET).contains(&listen.port());
    SocketAddr::new(ip, if is_usual { listen.port() + ADMIN_PORT_OFFSET } else { 0 })
}

/// Parses `address:port` or `address`, where the address may be a host name.
pub fn address(text: &str) -> Result<SocketAddr, Failure> {
    address_or_port(text, PORT_DEFAULT)
}

/// As [`address`], for an admin address.
pub(crate) fn admin_address(text: &str) -> Result<SocketAddr, Failure> {
    address_or_port(text, ADMIN_PORT_DEFAULT)
}

fn address_or_port(text: &str, port: u16) -> Result<SocketAddr, Failure> {
    let wrong = |reason: String| Failure::Options(format!("cannot listen on '{text}': {reason}"));
    if let Ok(ip) = text.parse() {
        return Ok(SocketAddr::new(ip, port));
    }
    let with_port = if text.contains(':') { text.to_owned() } else { format!("{text}:{port}") };
    let mut found = with_port.to_socket_addrs().map_err(|error| wrong(error.to_string()))?;
    found.next().ok_or_else(|| wrong("the name has no address".to_owned()))
}

/// The address from which this machine reaches the cluster that it joins, or loopback if it joins none.
pub(crate) fn own_address(join: &[String]) -> Result<IpAddr, Failure> {
    let towards = |seed: &String| {
        let seed = seed.to_socket_addrs().ok()?.next()?;
        let any =
            if seed.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        // This sends nothing. The system only chooses the address.
        socket.connect(seed).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    let missing = || {
        let message = format!("there is no route to {}: choose an address with --listen", join.join(", "));
        Failure::Options(message)
    };
    match join.is_empty() {
        true => Ok(Ipv4Addr::LOCALHOST.into()),
        false => join.iter().find_map(towards).ok_or_else(missing),
    }
}

/// Whether an address, `host:port`, is on this machine.
pub(crate) fn is_loopback(address: &str) -> bool {
    let found = address.to_socket_addrs();
    found.is_ok_and(|mut addresses| addresses.all(|address| address.ip().is_loopback()))
}
