//! Opens TCP connections to hosts, for nodes and for the command line (`docs/decisions/153-names.md`).
//!
//! [`resolve`] finds the addresses of a host, and [`connect`] races them. Each step has a timeout of its own, so a slow name server
//! never takes the time of a connection.
//!
//! Invariant: an address may be outdated, so the caller checks who answers there.

mod names;
mod race;

use std::io;

pub use names::resolve;
pub use race::connect;

/// Splits `host:port`. An IPv6 address loses its brackets.
pub fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("'{address}' is not HOST:PORT"))
    })?;
    Ok((host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_host_and_a_port() {
        assert_eq!(split("db1:5").ok(), Some(("db1", 5)));
        assert_eq!(split("[::1]:5").ok(), Some(("::1", 5)));
        assert!(split("db1").is_err() && split("db1:65536").is_err());
    }
}
