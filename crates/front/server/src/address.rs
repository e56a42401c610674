//! The addresses on which a node listens: how they are written, and their defaults.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use crate::failure::Failure;

/// The default port for clients.
pub(crate) const PORT_DEFAULT: u16 = 27_017;
/// The default port of the admin address.
const ADMIN_PORT_DEFAULT: u16 = 27_217;
/// The difference between the default ports for other nodes and for clients.
const PEER_PORT_OFFSET: u16 = 100;
/// The difference between the default ports of the admin address and for clients.
const ADMIN_PORT_OFFSET: u16 = ADMIN_PORT_DEFAULT - PORT_DEFAULT;
/// Longest host name, and longest part of one.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;
/// A resolver asks its second name server after five seconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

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

/// An address to listen on, as it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListenAddress {
    /// A host name, or an IP address without brackets.
    host: String,
    pub(crate) port: u16,
}

impl ListenAddress {
    /// Parses `host:port` or `host`.
    pub(crate) fn parse(text: &str) -> Result<ListenAddress, Failure> {
        ListenAddress::parse_or(text, PORT_DEFAULT)
    }

    /// The same for an admin address.
    pub(crate) fn parse_admin(text: &str) -> Result<ListenAddress, Failure> {
        ListenAddress::parse_or(text, ADMIN_PORT_DEFAULT)
    }

    fn parse_or(text: &str, default_port: u16) -> Result<ListenAddress, Failure> {
        let wrong = |reason: &str| Failure::Options(format!("cannot listen on '{text}': {reason}"));
        let (host, port) = match text.parse::<IpAddr>().is_ok() || !text.contains(':') {
            true => (text, default_port),
            false => dial::split(text).map_err(|_| wrong("the port must be a number up to 65535"))?,
        };
        // An IPv6 address may end with an interface.
        let ip = host.split_once('%').map_or(host, |(ip, _)| ip);
        match ip.parse::<IpAddr>().is_ok() || host == "0" || is_host_name(host) {
            true => Ok(ListenAddress { host: host.to_owned(), port }),
            false => Err(wrong("it is neither a host name nor an IP address")),
        }
    }

    /// The same host with another port.
    pub(crate) fn at(&self, port: u16) -> ListenAddress {
        ListenAddress { host: self.host.clone(), port }
    }

    /// The address, if no name server is needed for it.
    pub(crate) fn literal(&self) -> Option<SocketAddr> {
        self.host.parse().ok().map(|ip| SocketAddr::new(ip, self.port))
    }

    /// Blocks on the name server.
    pub(crate) fn resolve(&self) -> Result<SocketAddr, Failure> {
        let unknown = |reason: String| Failure::Name(format!("cannot listen on '{self}': {reason}"));
        let found = (self.host.as_str(), self.port).to_socket_addrs();
        let first = found.map_err(|error| unknown(error.to_string()))?.next();
        first.ok_or_else(|| unknown("the name has no address".to_owned()))
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&with_port(&self.host, self.port))
    }
}

/// Resolves `host:port` or `host` as an address for clients.
pub fn address(text: &str) -> Result<SocketAddr, Failure> {
    ListenAddress::parse(text)?.resolve()
}

pub(crate) fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(crate) fn is_host_name(text: &str) -> bool {
    let text = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(is_allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // Resolvers read a name like "0" as an address.
    let is_number =
        text.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.len() <= NAME_BYTES_MAX && text.split('.').all(is_label) && !is_number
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
        match join.iter().all(|seed| dial::split(seed).is_ok()) {
            true => Failure::Name(message),
            false => Failure::Options(message),
        }
    };
    match join.is_empty() {
        true => Ok(Ipv4Addr::LOCALHOST.into()),
        false => join.iter().find_map(towards).ok_or_else(missing),
    }
}

/// Whether an address, `host:port`, is on this machine.
pub(crate) async fn is_loopback(address: &str) -> bool {
    let Ok((host, port)) = dial::split(address) else { return false };
    let found = dial::resolve(host, port, LOOKUP_TIMEOUT).await;
    found.is_ok_and(|addresses| addresses.iter().all(|address| address.ip().is_loopback()))
}
