//! Connection strings: `mongodb://[USER[:PASSWORD]@]HOST[:PORT][,...][/DATABASE][?OPTION=VALUE&...]`.
//!
//! With `mongodb+srv://`, DNS has the hosts. As the MongoDB specification "Connection String" says, unknown options and invalid values
//! are ignored with a warning. Those that decide how a connection is secured, who signs in or where it goes are errors instead.
//! Errors never show a part of the password, not even if it is not encoded as it should be. Warnings show no value of an unknown option.

mod seed_list;
mod tls_options;

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bson::Bson;
use protocol::compression::Compressor;
use protocol::sasl::EXTERNAL_DATABASE;

use self::tls_options::TlsOptions;
use crate::error::ClientError;
use crate::sign_in_options::{Method, SignInOptions, TokenSource};
use crate::waiting::WaitObserver;

/// The default port.
const PORT: u16 = 27_017;
/// The default of `serverSelectionTimeoutMS`. Shorter than in drivers, because people wait for it at a prompt.
const SERVER_SELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The default of `heartbeatFrequencyMS`, and its limits. A check costs nothing while no reply is late, so it is never rarer.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// The options with which MongoDB's drivers leave a hung node within seconds (`docs/operate/HUNG_NODES.md`). Each connection string of
/// several nodes that PSDB prints has them. This client does not need them.
pub const DRIVER_OPTIONS: &str = "heartbeatFrequencyMS=500&connectTimeoutMS=1000";
const POOL_SIZE: usize = 100;
const READ_PREFERENCES: [&str; 5] =
    ["primary", "primaryPreferred", "secondary", "secondaryPreferred", "nearest"];
/// An option whose name contains one of these is never ignored. Drivers have their own names for many, such as `ssl_ca_certs`.
const ESSENTIAL: [&str; 15] = [
    "tls",
    "ssl",
    "cert",
    "encrypt",
    "auth",
    "sasl",
    "gssapi",
    "user",
    "password",
    "credential",
    "proxy",
    "loadbalanced",
    "directconnection",
    "srvservicename",
    "srvmaxhosts",
];

/// A host and its port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// A host name or an IP address. An IPv6 address has no brackets here.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// A parsed connection string.
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectionString {
    /// The servers, at least one.
    pub hosts: Vec<HostPort>,
    /// The default database.
    pub database: Option<String>,
    /// `directConnection`: whether to use the single host even if it is not a primary.
    pub direct: bool,
    /// `loadBalanced`: whether the single host is a load balancer, so that each connection may lead to another node.
    pub load_balanced: bool,
    /// `replicaSet`: the name of the replica set that the servers must belong to.
    pub replica_set: Option<String>,
    /// Whether commands carry the highest `$clusterTime` of all replies. Causally consistent reads need that.
    pub gossips_time: bool,
    /// `serverSelectionTimeoutMS`: how long to wait for an available server.
    pub server_selection_timeout: Duration,
    /// Whether the client also waits that long if it has never reached a server.
    pub waits_for_start: bool,
    /// `connectTimeoutMS`: how long a new connection may take.
    pub connect_timeout: Duration,
    /// `heartbeatFrequencyMS`: how long a reply may be outstanding before the server is checked, and the interval between two checks.
    pub check_interval: Duration,
    /// `socketTimeoutMS`: how long a command may take. `None` is no limit.
    pub socket_timeout: Option<Duration>,
    /// `maxPoolSize`: the most connections in use for each server, and so the most commands that run there at the same
    /// time.
    pub pool_size: usize,
    /// `appName`: the name of this client in the logs of servers.
    pub app_name: String,
    /// `retryWrites`: whether single-document writes are retried.
    pub retry_writes: bool,
    /// `retryReads`: whether reads are retried.
    pub retry_reads: bool,
    /// `readPreference`: the mode for reads.
    pub read_preference: Option<String>,
    /// `w`: the write concern for writes.
    pub write_concern: Option<Bson>,
    /// `compressors`: the compressors for messages, in order of preference.
    pub compressors: Vec<Compressor>,
    /// `tls` and the options that begin with it: how to perform the handshake. `None` for connections without TLS.
    pub tls: Option<tls::Connector>,
    /// Who is told about commands that take long.
    pub wait_observer: Option<WaitObserver>,
    /// Whether a document of a batch that is not valid BSON is replaced by a marker with the field `INVALID_DOCUMENT`, and is no error.
    pub marks_invalid_documents: bool,
    /// What was ignored, as sentences for the user.
    pub warnings: Vec<String>,
    /// The user, and how it signs in.
    pub(crate) sign_in: SignInOptions,
}

impl ConnectionString {
    /// Parses a connection string. The error says what is wrong or not supported.
    pub fn parse(text: &str) -> Result<ConnectionString, ClientError> {
        ConnectionString::parse_with(text, None)
    }

    /// The same with another name server than the system's. For `mongodb+srv://`, both block until DNS has answered.
    pub fn parse_with(text: &str, name_server: Option<SocketAddr>) -> Result<ConnectionString, ClientError> {
        let mut parts = Parts::split(text).map_err(ClientError::Invalid)?;
        if parts.is_seed_list {
            seed_list::resolve(&mut parts, name_server)?;
        }
        parts.interpret().map_err(ClientError::Invalid)
    }

    /// The user that signs in.
    pub fn user(&self) -> Option<&str> {
        self.sign_in.user.as_deref()
    }

    /// Replaces the user, and removes the password.
    pub fn set_user(&mut self, user: String) {
        self.sign_in.user = Some(user);
        self.sign_in.password = None;
    }

    /// Whether the user needs a password and has none.
    pub fn lacks_password(&self) -> bool {
        self.sign_in.lacks_password()
    }

    /// Sets the password of the user.
    pub fn set_password(&mut self, password: String) {
        self.sign_in.password = Some(password);
    }

    /// Whether it has `authMechanism=MONGODB-OIDC`.
    pub fn uses_token(&self) -> bool {
        self.sign_in.method == Some(Method::Token)
    }

    /// Sets the token for that mechanism.
    pub fn set_token(&mut self, token: TokenSource) {
        self.sign_in.token = Some(token);
    }

    /// Replaces the user by one of `database` who signs in with a password.
    pub fn set_credentials(&mut self, database: String, user: String, password: String) {
        self.sign_in = SignInOptions {
            user: Some(user),
            password: Some(password),
            source: Some(database),
            ..SignInOptions::default()
        };
    }

    fn new(hosts: Vec<HostPort>) -> ConnectionString {
        ConnectionString {
            hosts,
            database: None,
            direct: false,
            load_balanced: false,
            replica_set: None,
            gossips_time: false,
            server_selection_timeout: SERVER_SELECTION_TIMEOUT,
            waits_for_start: true,
            connect_timeout: CONNECT_TIMEOUT,
            check_interval: CHECK_INTERVAL_MAX,
            socket_timeout: None,
            pool_size: POOL_SIZE,
            app_name: "psdb".to_owned(),
            retry_writes: true,
            retry_reads: true,
            read_preference: None,
            write_concern: None,
            compressors: Vec::new(),
            tls: None,
            wait_observer: None,
            marks_invalid_documents: false,
            warnings: Vec::new(),
            sign_in: SignInOptions::default(),
        }
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        match name.to_ascii_lowercase().as_str() {
            "appname" => self.app_name = value,
            "authmechanism" if value == "DEFAULT" => self.sign_in.method = None,
            "authmechanism" => {
                let method = Method::named(&value);
                self.sign_in.method =
                    Some(method.ok_or_else(|| format!("authMechanism={value} is not supported"))?);
            }
            "authmechanismproperties" => self.sign_in.set_properties(&value)?,
            "authsource" => self.sign_in.source = Some(value),
            "compressors" => self.set_compressors(&value),
            "connecttimeoutms" => self.connect_timeout = timeout(name, &value)?.unwrap_or(Duration::MAX),
            "directconnection" => self.direct = flag(name, &value)?,
            "heartbeatfrequencyms" => {
                self.check_interval =
                    timeout(name, &value)?.unwrap_or_default().clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
            }
            "loadbalanced" => self.load_balanced = flag(name, &value)?,
            "maxpoolsize" => self.pool_size = pool_size(name, &value)?,
            "readpreference" => self.read_preference = Some(read_preference(&value)?),
            "replicaset" => self.replica_set = Some(value).filter(|name| !name.is_empty()),
            "retryreads" => self.retry_reads = flag(name, &value)?,
            "retrywrites" => self.retry_writes = flag(name, &value)?,
            "serverselectiontimeoutms" => {
                self.server_selection_timeout = timeout(name, &value)?.unwrap_or_default();
            }
            "sockettimeoutms" => self.socket_timeout = timeout(name, &value)?,
            "srvmaxhosts" | "srvservicename" => {
                return Err(format!("the option {name} needs mongodb+srv://"));
            }
            "w" => self.write_concern = Some(write_concern(value)?),
            _ => return Err(format!("the option {name} is not supported")),
        }
        Ok(())
    }

    fn set_compressors(&mut self, names: &str) {
        self.compressors.clear();
        for name in names.split(',') {
            match Compressor::NEGOTIABLE.into_iter().find(|compressor| compressor.name() == name) {
                Some(compressor) => self.compressors.push(compressor),
                None => self.warnings.push(format!("the compressor {name} is not supported; it is ignored")),
            }
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HostPort { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// The decoded parts of a connection string.
struct Parts {
    is_seed_list: bool,
    user: Option<User>,
    hosts: Vec<HostPort>,
    database: String,
    options: Vec<(String, String)>,
}

impl Parts {
    fn split(text: &str) -> Result<Parts, String> {
        let (is_seed_list, rest) = match text.split_once("://") {
            Some(("mongodb", rest)) => (false, rest),
            Some(("mongodb+srv", rest)) => (true, rest),
            _ => return Err("it does not start with mongodb://".to_owned()),
        };
        let (user, rest) = split_user(rest)?;
        let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
        if is_seed_list && decode(hosts)?.contains([',', ':']) {
            return Err("mongodb+srv:// takes one host name, without a port".to_owned());
        }
        let hosts = hosts.split(',').map(host).collect::<Result<_, _>>()?;
        Ok(Parts { is_seed_list, user, hosts, database: decode(database)?, options: split_options(options)? })
    }

    fn interpret(self) -> Result<ConnectionString, String> {
        let mut parsed = ConnectionString::new(self.hosts);
        parsed.database = Some(self.database).filter(|database| !database.is_empty());
        let mut tls = TlsOptions::default();
        for (name, value) in self.options {
            if value
                .split_once('?')
                .and_then(|(_, rest)| rest.split_once('='))
                .is_some_and(|(inner, _)| is_essential(inner))
            {
                return Err(format!("the value of {name} contains another option; separate options with &"));
            }
            if !tls.set(&name, &value)?
                && let Err(problem) = parsed.set(&name, value)
            {
                if is_essential(&name) {
                    return Err(problem);
                }
                parsed.warnings.push(format!("{problem}; it is ignored"));
            }
        }
        parsed.tls = tls.connector(self.is_seed_list)?;
        if let Some((user, password)) = self.user {
            (parsed.sign_in.user, parsed.sign_in.password) = (Some(user), password);
        }
        if parsed.sign_in.has_properties && !parsed.uses_token() {
            return Err("authMechanismProperties needs authMechanism=MONGODB-OIDC".to_owned());
        }
        if parsed.sign_in.is_external() {
            parsed.sign_in.source = Some(EXTERNAL_DATABASE.to_owned());
        } else if parsed.sign_in.source.is_none() {
            parsed.sign_in.source.clone_from(&parsed.database);
        }
        if parsed.direct && parsed.hosts.len() > 1 {
            return Err("directConnection=true requires exactly one host".to_owned());
        }
        if parsed.load_balanced && parsed.hosts.len() > 1 {
            return Err("loadBalanced=true requires exactly one host".to_owned());
        }
        if parsed.load_balanced && (parsed.direct || parsed.replica_set.is_some()) {
            return Err("loadBalanced=true contradicts directConnection=true and replicaSet".to_owned());
        }
        Ok(parsed)
    }
}

fn is_essential(option: &str) -> bool {
    ESSENTIAL.iter().any(|part| option.to_ascii_lowercase().contains(part))
}

/// Old drivers separate options with semicolons.
fn split_options(text: &str) -> Result<Vec<(String, String)>, String> {
    let options = text.split('&').flat_map(|part| {
        let has_several = part.split_once(';').is_some_and(|(_, rest)| rest.contains('='));
        part.split(move |letter| has_several && letter == ';')
    });
    let split = |option: &str| {
        let (name, value) =
            option.split_once('=').ok_or_else(|| format!("the option {option} has no value"))?;
        let value =
            decode(value).map_err(|_| format!("the value of {name} is not valid percent-encoded UTF-8"))?;
        Ok((decode(name)?, value))
    };
    options.filter(|option| !option.is_empty()).map(split).collect()
}

/// Whether the text is valid hosts, a path and options, and has an `@` only in the value of an option, as in `appName=@shop@`.
fn has_no_user(text: &str) -> bool {
    let Some((before, _)) = text.split_once('@') else { return true };
    before.split_once('/').is_some_and(|(hosts, rest)| {
        hosts.split(',').all(|text| host(text).is_ok())
            && rest.split_once('?').is_some_and(|(_, options)| options.contains('='))
    })
}

/// A user and its password.
type User = (String, Option<String>);

/// Splits `USER:PASSWORD@` from the rest. Special characters must be encoded: otherwise a part of the password could be
/// taken for a host, and be shown in errors.
fn split_user(text: &str) -> Result<(Option<User>, &str), String> {
    let Some((user, rest)) = text.split_once('@').filter(|_| !has_no_user(text)) else {
        return Ok((None, text));
    };
    let (name, password) =
        user.split_once(':').map_or((user, None), |(name, password)| (name, Some(password)));
    let is_ambiguous =
        user.contains(['/', '?']) || !has_no_user(rest) || password.unwrap_or("").contains(':');
    let decoded = || Some((decode(name).ok()?, password.map(decode).transpose().ok()?));
    match decoded().filter(|(name, _)| !is_ambiguous && !name.is_empty()) {
        Some(user) => Ok((Some(user), rest)),
        None => Err("special characters must be percent-encoded: : as %3A, / as %2F, @ as %40".to_owned()),
    }
}

pub(crate) fn host(text: &str) -> Result<HostPort, String> {
    let text = decode(text)?;
    if text.contains('/') {
        return Err(format!("{text} is a path: Unix domain sockets are not supported"));
    }
    let bracketed = text.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let (host, port) = match bracketed {
        Some((host, "")) => (host, None),
        Some((host, port)) => (host, Some(port.strip_prefix(':').unwrap_or(port))),
        None => text.split_once(':').map_or((text.as_str(), None), |(host, port)| (host, Some(port))),
    };
    if host.is_empty() {
        return Err("a host is missing".to_owned());
    }
    let port = match port {
        None => PORT,
        Some(port) => match port.parse() {
            Ok(port) if port > 0 => port,
            _ => return Err(format!("{port:?} is not a port")),
        },
    };
    Ok(HostPort { host: host.to_owned(), port })
}

/// Decodes percent-encoding.
fn decode(text: &str) -> Result<String, String> {
    let wrong = || format!("{text:?} is not valid percent-encoded UTF-8");
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2).ok_or_else(wrong)?;
        // `from_str_radix` accepts a sign.
        let byte = u8::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'));
        bytes.push(byte.ok_or_else(wrong)?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).map_err(|_| wrong())
}

fn flag(name: &str, value: &str) -> Result<bool, String> {
    value.parse().map_err(|_| format!("{name}={value}: must be true or false"))
}

/// Zero means no limit.
fn timeout(name: &str, value: &str) -> Result<Option<Duration>, String> {
    let ms: u32 = value.parse().map_err(|_| format!("{name}={value}: must be a number of milliseconds"))?;
    Ok(Some(Duration::from_millis(ms.into())).filter(|limit| !limit.is_zero()))
}

/// Zero means no limit.
fn pool_size(name: &str, value: &str) -> Result<usize, String> {
    let size: u32 = value.parse().map_err(|_| format!("{name}={value}: must be a number of connections"))?;
    Ok(if size == 0 { u32::MAX as usize } else { size as usize })
}

fn read_preference(value: &str) -> Result<String, String> {
    let known = READ_PREFERENCES.iter().find(|mode| mode.eq_ignore_ascii_case(value));
    known
        .map(|mode| (*mode).to_owned())
        .ok_or_else(|| format!("readPreference={value}: must be one of {}", READ_PREFERENCES.join(", ")))
}

fn write_concern(value: String) -> Result<Bson, String> {
    match value.parse::<i32>() {
        Ok(nodes) if nodes > 0 => Ok(Bson::Int32(nodes)),
        Ok(nodes) => Err(format!("w={nodes}: unacknowledged writes are not supported")),
        Err(_) if value.is_empty() => Err("the option w has no value".to_owned()),
        Err(_) => Ok(Bson::String(value)),
    }
}
