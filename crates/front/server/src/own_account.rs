//! Tells whether a connection over loopback comes from the node's own account, for the port of the init scripts, which needs no password.
//!
//! Linux lists the owner of each TCP socket. Invariant: where that list exists, a socket that is not found in it is refused. Where it does
//! not, `initialisation` runs no scripts for a node with passwords.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

/// A client may reach an IPv4 address through an IPv6 socket, as Java does.
const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// A table that changes while it is read may lack a row.
const READS_MAX: usize = 3;

/// Whether the system lists the owners of sockets.
pub(crate) fn is_known() -> bool {
    // A table without rows proves nothing unless there is a socket.
    let _listed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    !is_unlisted(&std::fs::read_to_string(TABLES[0]))
}

fn is_unlisted(table: &std::io::Result<String>) -> bool {
    match table {
        Ok(table) => table.lines().nth(1).is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

/// Whether the socket at `client` belongs to this process's account or to root. True on a system that lists no sockets.
pub(crate) fn has_connected(client: SocketAddr, server: SocketAddr) -> bool {
    let own = rustix::process::geteuid().as_raw();
    for _ in 0..READS_MAX {
        let tables = TABLES.map(std::fs::read_to_string);
        if is_unlisted(&tables[0]) {
            return true;
        }
        let mut rows = tables.iter().flatten().flat_map(|table| table.lines());
        if let Some(account) = rows.find_map(|row| owner(row, client, server)) {
            return account == own || account == 0;
        }
    }
    false
}

/// The account of a row, if that is the open socket from `client` to `server`.
fn owner(row: &str, client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let fields = Vec::from_iter(row.split_whitespace());
    let [_, local, remote, _, _, _, _, account, _, inode, ..] = fields[..] else { return None };
    // A socket that its process has closed has no inode, and is listed as root's.
    let is_it = inode != "0" && address(local)? == client && address(remote)? == server;
    is_it.then(|| account.parse().ok())?
}

/// An address is printed as words of 32 bits in the machine's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(short) => IpAddr::from(short),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}
