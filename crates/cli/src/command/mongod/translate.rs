//! Turns the options of `mongod` into those of a node. The variables of `psdb start` fill in what they leave open.
//!
//! Invariant: other machines are served only with TLS and signing in, unless `--insecure` waives these. No option of `mongod` does.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use protocol::sasl::OIDC;
use server::{Options, StartupParameters, TlsMode};

use super::given::{Given, GivenValue};
use super::initdb;
use super::log::LogFile;
use super::mistakes::Mistakes;
use super::table::PARAMETER_FLAGS;
use crate::command::start;
use crate::failure::Failure;
use crate::size::MIB;

const DATA_DEFAULT: &str = "/data/db";
const PORT_DEFAULT: u16 = 27_017;
/// Launchers reserve one port. And no cluster can know a port that the system chooses, so the node need not wait for calls before it
/// creates its own (`server::founding`).
const PEER_ADDRESS: &str = "127.0.0.1:0";
const GIB: u64 = 1_024 * MIB;
const CACHE_BYTES_MIN: u64 = GIB / 20;
const CACHE_BYTES_MAX: u64 = 10_000 * GIB;
const PROFILING_LEVELS: [(&str, i32); 6] =
    [("0", 0), ("1", 1), ("2", 2), ("off", 0), ("slowOp", 1), ("all", 2)];
const TLS_MODES: [(&str, Option<TlsMode>); 7] = [
    ("disabled", None),
    ("allowTLS", Some(TlsMode::Allow)),
    ("preferTLS", Some(TlsMode::Allow)),
    ("requireTLS", Some(TlsMode::Require)),
    ("allowSSL", Some(TlsMode::Allow)),
    ("preferSSL", Some(TlsMode::Allow)),
    ("requireSSL", Some(TlsMode::Require)),
];

pub(super) fn data_directory(given: &Given) -> PathBuf {
    let variable = || std::env::var_os("PSDB_DATA").filter(|path| !path.is_empty()).map(PathBuf::from);
    given.path("dbpath").or_else(variable).unwrap_or_else(|| DATA_DEFAULT.into())
}

/// Fails with all mistakes, also those of `given`.
pub(super) fn options(given: &Given) -> Result<Options, Failure> {
    let mut mistakes = given.mistakes.clone();
    let mut options = mistakes.or_default(start::options_of_single_node(&data_directory(given)));
    let (ips, default_port) = mistakes.or_default(addresses(given, options.listen.as_deref()));
    let port = mistakes.or_default(given.number("port", 0..=u16::MAX)).unwrap_or(default_port);
    options.listen = ips.first().map(|ip| SocketAddr::new(*ip, port).to_string());
    options.also_listen = ips.iter().skip(1).copied().collect();
    options.peer_listen.get_or_insert_with(|| PEER_ADDRESS.to_owned());
    options.replica_set = given.get("replSet").map(|name| name.text.clone()).or(options.replica_set);
    let connections = given.number("maxConns", 1..=i32::MAX as usize);
    options.max_connections = mistakes.or_default(connections).or(options.max_connections);
    options.cache_bytes = mistakes.or_default(cache_bytes(given)).or(options.cache_bytes);
    set_parameters(given, &mut options, &mut mistakes);
    mistakes.or_default(check_mechanisms(given, &options));
    mistakes.or_default(set_sign_in(given, &mut options));
    mistakes.or_default(set_tls(given, &mut options));
    mistakes.or_default(LogFile::of(given));
    options.javascript = allows_javascript(given, options.javascript);
    options.insecure |= given.is_on("insecure");
    if let Some(ip) = ips.iter().find(|ip| !ip.is_loopback() && !options.insecure) {
        mistakes.or_default(check_protected(&options, *ip));
    }
    mistakes.check().map(|()| options)
}

/// Unlike in `psdb start`, the default is yes, so `PSDB_JAVASCRIPT=false` differs from a missing variable.
fn allows_javascript(given: &Given, is_variable_on: bool) -> bool {
    match given.get("noscripting") {
        Some(_) => !given.is_on("noscripting"),
        None => is_variable_on || std::env::var_os("PSDB_JAVASCRIPT").is_none_or(|value| value.is_empty()),
    }
}

/// As in `mongod`, the configuration string overrides the flag. People use the string for sizes that are too small for the flag, so
/// such a size is raised.
fn cache_bytes(given: &Given) -> Result<Option<u64>, Failure> {
    let of_flag =
        given.get("wiredTigerCacheSizeGB").map(|size| size.size(GIB, CACHE_BYTES_MIN..=CACHE_BYTES_MAX));
    let of_string = given.engine_cache_size.as_ref().map(|size| size.size(1, MIB..=CACHE_BYTES_MAX));
    Ok(of_string.transpose()?.map(|bytes| bytes.max(CACHE_BYTES_MIN)).or(of_flag.transpose()?))
}

/// The addresses for clients, first the one that the node publishes, and their default port. `default` is that of `PSDB_LISTEN`.
fn addresses(given: &Given, default: Option<&str>) -> Result<(Vec<IpAddr>, u16), Failure> {
    let default = default.map(server::client_address).transpose()?;
    let default = default.unwrap_or((Ipv4Addr::LOCALHOST, PORT_DEFAULT).into());
    let with_ipv6 = given.is_on("ipv6");
    let mut ips = Vec::new();
    match given.get("bind_ip") {
        Some(hosts) if given.is_on("bind_ip_all") => {
            return Err(hosts.wrong("use either this or bind_ip_all"));
        }
        Some(hosts) => {
            for host in hosts.text.split(',').map(str::trim) {
                let found = resolve(host, with_ipv6);
                ips.extend(
                    found.map_err(|reason| hosts.wrong(format!("cannot listen on '{host}': {reason}")))?,
                );
            }
        }
        None if given.is_on("bind_ip_all") => ips.push(any_address(with_ipv6)),
        None => {
            ips.push(default.ip());
            if with_ipv6 && default.ip().is_loopback() {
                ips.push(Ipv6Addr::LOCALHOST.into());
            }
        }
    }
    ips.sort_by_key(|ip| (ip.is_loopback(), *ip));
    ips.dedup();
    // A second listener on an address that a wildcard covers would fail. That of IPv6 covers IPv4 too.
    let wildcards = Vec::from_iter(ips.iter().copied().filter(IpAddr::is_unspecified));
    ips.retain(|ip| !wildcards.iter().any(|any| any != ip && (any.is_ipv6() || ip.is_ipv4())));
    Ok((ips, default.port()))
}

fn any_address(with_ipv6: bool) -> IpAddr {
    if with_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

fn resolve(host: &str, with_ipv6: bool) -> Result<Vec<IpAddr>, String> {
    match host.parse() {
        Ok(ip) => Ok(vec![ip]),
        Err(_) if host == "*" => Ok(vec![any_address(with_ipv6)]),
        Err(_) if host.contains('/') => Err("PSDB has no Unix socket".to_owned()),
        Err(_) => {
            let found = (host, 0).to_socket_addrs().map_err(|error| error.to_string())?;
            let ips =
                Vec::from_iter(found.map(|address| address.ip()).filter(|ip| with_ipv6 || ip.is_ipv4()));
            if ips.is_empty() { Err("it has no IPv4 address: add --ipv6".to_owned()) } else { Ok(ips) }
        }
    }
}

fn set_parameters(given: &Given, options: &mut Options, mistakes: &mut Mistakes) {
    let mut parameters = StartupParameters::default();
    parameters.slow_ms = mistakes.or_default(given.number("slowms", -1..=i32::MAX));
    parameters.profiling_level = mistakes.or_default(given.choice("profile", &PROFILING_LEVELS)).unwrap_or(0);
    let mut set = |name: &str, value: &GivenValue| -> Result<(), Failure> {
        let text = match name.ends_with("MiB") {
            true => value.size(MIB, 0..=u64::MAX)?.div_ceil(MIB).to_string(),
            false => value.text.clone(),
        };
        match name {
            "enableTestCommands" => options.test_commands = value.flag()?,
            "enableLocalhostAuthBypass" => parameters.sign_in.has_localhost_exception = value.flag()?,
            "oidcIdentityProviders" => options.access.oidc_identity_providers = Some(text),
            _ => parameters.set(name, &text).map_err(|error| value.wrong(error.message))?,
        }
        Ok(())
    };
    let of_flags = PARAMETER_FLAGS.into_iter().filter_map(|(flag, name)| Some((name, given.get(flag)?)));
    for (name, value) in of_flags.chain(given.parameters.iter().map(|(name, value)| (name.as_str(), value))) {
        mistakes.or_default(set(name, value));
    }
    options.mongod = Some(parameters);
}

/// The mechanism for tokens and its providers are of no use without each other.
fn check_mechanisms(given: &Given, options: &Options) -> Result<(), Failure> {
    let Some(value) = given.parameters.get("authenticationMechanisms") else { return Ok(()) };
    let is_listed = value.text.split(',').any(|name| name.trim() == OIDC);
    match (is_listed, options.access.oidc_identity_providers.is_some()) {
        (true, false) => Err(value.wrong(format!("{OIDC} needs the parameter oidcIdentityProviders"))),
        (false, true) => Err(value.wrong(format!("there are oidcIdentityProviders, so add {OIDC}"))),
        _ => Ok(()),
    }
}

fn set_sign_in(given: &Given, options: &mut Options) -> Result<(), Failure> {
    if given.get("initdb").is_some()
        && let Some(root) = initdb::root_user()?
    {
        if options.first_user.name.is_some() {
            return Err(Failure::usage("set either MONGO_INITDB_ROOT_USERNAME or PSDB_FIRST_USER, not both"));
        }
        options.first_user = root;
    }
    // In the older format of the file, `noauth = false` means `auth = true`.
    options.auth |= given.get("noauth").is_some() && !given.is_on("noauth");
    options.auth |=
        given.is_on("auth") || given.get("keyFile").is_some() || options.first_user.name.is_some();
    options.without.extend(given.is_on("noauth").then_some(server::Protection::Auth));
    match options.auth && given.is_on("noauth") {
        true => Err(Failure::usage("--noauth contradicts --auth, --keyFile, PSDB_AUTH and a first user")),
        false => Ok(()),
    }
}

fn set_tls(given: &Given, options: &mut Options) -> Result<(), Failure> {
    let security = &mut options.security;
    security.tls = given.choice("tlsMode", &TLS_MODES)?.unwrap_or(security.tls);
    if let Some(path) = given.path("tlsCertificateKeyFile") {
        (security.tls_cert, security.tls_key) = (Some(path), None);
    }
    if let Some(authorities) = given.get("tlsCAFile") {
        if !given.is_on("tlsAllowConnectionsWithoutCertificates") {
            return Err(authorities.wrong(
                "PSDB cannot demand a certificate from every client: add --tlsAllowConnectionsWithoutCertificates, and use --auth",
            ));
        }
        security.tls_ca = given.path("tlsCAFile");
    }
    match security.tls.is_none() && (security.tls_cert.is_some() || security.tls_ca.is_some()) {
        true => Err(Failure::usage("there are files for TLS, but TLS is disabled: add --tlsMode requireTLS")),
        false => Ok(()),
    }
}

/// `psdb start` would turn TLS on by itself. Clients that were written for this `mongod` would then fail without a reason.
fn check_protected(options: &Options, ip: IpAddr) -> Result<(), Failure> {
    let (lacking, flags) = match (options.auth, options.security.tls == Some(TlsMode::Require)) {
        (true, true) => return Ok(()),
        (true, false) => ("TLS", "--tlsMode requireTLS"),
        (false, true) => ("signing in", "--auth"),
        (false, false) => ("TLS and signing in", "--tlsMode requireTLS and --auth"),
    };
    Err(Failure::usage(format!(
        "refusing to listen on {ip}, which other machines can reach, without {lacking}. Add {flags}. Only --insecure or \
         PSDB_INSECURE=true waives this, for tests and development; --bind_ip_all, --bind_ip and --noauth do not"
    )))
}
