//! `psdb start`: runs a node.

use std::env::VarError;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::{BoolishValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, FromArgMatches};
use server::Protection;

use super::environment;
use super::key_options::KeyOptions;
use crate::failure::Failure;

/// The variable with the password of `--first-user`. It has no option, because everyone on the machine can see the arguments.
const FIRST_PASSWORD_VARIABLE: &str = "PSDB_FIRST_PASSWORD";

/// Run a node. A single node is a complete database, and others join it with --join.
#[derive(clap::Args)]
// A script may repeat an option that the command of `psdb node invite` already has.
#[command(mut_args = environment::prepare, args_override_self = true)]
#[command(after_help = "Examples:\n  \
    psdb start --data /var/lib/psdb\n  \
    psdb start --data ./d2 --listen 127.0.0.1:27018 --join 127.0.0.1:27117\n  \
    psdb start --data ./w1 --listen 127.0.0.1:27019 --join 127.0.0.1:27117 --witness\n  \
    psdb start --data ./d1 --admin 127.0.0.1:27217\n  \
    psdb start --data ./data --listen 10.0.0.1 --auth --audit-log audit.log\n  \
    psdb start --data ./copy --listen 127.0.0.1:28000 --read-only\n  \
    psdb start --config psdb.toml --node node1\n\n\
    The node stops cleanly on SIGTERM and on Ctrl-C. 'psdb node invite' prints the command that adds a node on \
    another machine. On addresses that other machines can reach, clients must use TLS and sign in (--auth), unless \
    --insecure is given. PSDB_LOG sets the log level (PSDB_LOG=debug).\n\n\
    Each option has an environment variable, which the command line overrides. An empty variable counts as not set. \
    That of a switch is true or false.\n\n\
    Exit codes: 0 clean stop; 1 could not start; 2 wrong options; 3 storage fault.")]
pub(super) struct Arguments {
    /// The data directory. It is created if it does not exist.
    #[arg(long, env = "PSDB_DATA", value_name = "DIR", required_unless_present = "config")]
    data: Option<PathBuf>,
    /// The address for clients; port 0 picks a free one [default: 127.0.0.1:27017, or the address of this machine from
    /// which it reaches the cluster of --join].
    #[arg(long, env = "PSDB_LISTEN", value_name = "ADDRESS")]
    listen: Option<String>,
    /// The address for other nodes [default: that of --listen, with the port plus 100].
    #[arg(long, env = "PSDB_PEER_LISTEN", value_name = "ADDRESS")]
    peer_listen: Option<String>,
    /// The host name or address by which clients and other nodes reach this node. With a port, if ports are forwarded:
    /// clients use that one, and nodes that plus 100 [default: the addresses on which it listens; for 0.0.0.0, an
    /// address of this machine].
    #[arg(long, env = "PSDB_ADVERTISE", value_name = "HOST[:PORT]")]
    advertise: Option<String>,
    /// The host name or address by which clients reach this node, if other nodes use another [default: that of --advertise].
    #[arg(long, env = "PSDB_ADVERTISE_CLIENT", value_name = "HOST[:PORT]")]
    advertise_client: Option<String>,
    /// Make the cluster look like a replica set of this name, for connection strings with ?replicaSet=NAME. Drivers then
    /// send all commands to one node, at the address that it advertises [default: each node looks like a router].
    #[arg(long, env = "PSDB_REPLICA_SET", value_name = "NAME", alias = "replSet")]
    replica_set: Option<String>,
    /// The address for the console, metrics (/metrics) and health checks (/healthz, /readyz), or 'off' [default: 127.0.0.1:27217 for
    /// clients on port 27017, 27218 for 27018, and so on; any free port for unusual ones].
    #[arg(long, env = "PSDB_ADMIN", value_name = "ADDRESS")]
    admin: Option<String>,
    /// Join the cluster of the node with this peer address. Give several addresses, separated by commas, in case a node
    /// is down. A node that has joined looks there for members whose addresses have changed.
    #[arg(long, env = "PSDB_JOIN", value_name = "ADDRESS", value_delimiter = ',')]
    join: Vec<String>,
    /// The token from 'psdb node invite'.
    #[arg(long, env = "PSDB_TOKEN", value_name = "TOKEN", requires = "join")]
    token: Option<String>,
    /// Be only a witness: the third voter of shards with two copies. The node keeps their recent log, and no documents. It needs
    /// this option at every start.
    #[arg(long, env = "PSDB_WITNESS", conflicts_with = "read_only")]
    witness: bool,
    /// The node's name, which must be unique in the cluster [default: n1, n2, ... in the order of joining].
    #[arg(long, env = "PSDB_NAME", value_name = "NAME", conflicts_with = "config")]
    name: Option<String>,
    /// The zone of the node: nodes that can fail together. The replicas of a shard are in different zones.
    #[arg(long, env = "PSDB_ZONE", value_name = "NAME")]
    zone: Option<String>,
    /// The region of its zone. See 'psdb placement'.
    #[arg(long, env = "PSDB_REGION", value_name = "NAME")]
    region: Option<String>,
    /// Only read the directory, for example a copy or a backup. The node refuses writes, never contacts its cluster, and has no
    /// console.
    #[arg(long, env = "PSDB_READ_ONLY", conflicts_with_all = ["join", "peer_listen", "advertise", "name", "config", "cluster_secret_file"])]
    #[arg(conflicts_with_all = ["enable_test_commands", "fsync_delay_us", "no_change_log"])]
    #[arg(conflicts_with_all = ["first_user", "first_password_file", "authorities_file", "advertise_client", "replica_set", "zone", "region"])]
    read_only: bool,
    /// A configuration file. Options and their variables override it.
    #[arg(long, env = "PSDB_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// The name of this node in the configuration file.
    #[arg(long, env = "PSDB_NODE", value_name = "NAME", requires = "config")]
    node: Option<String>,
    /// Give up security: everybody who can reach the node's addresses can read and change all data and add nodes.
    #[arg(long, env = "PSDB_INSECURE")]
    insecure: bool,
    /// Run without these protections, separated by commas. Once all nodes have had one of them, the cluster otherwise refuses a node that
    /// lacks it.
    #[arg(long, env = "PSDB_WITHOUT", value_name = "PROTECTION", value_delimiter = ',', value_parser = protection())]
    without: Vec<Protection>,
    /// The certificate for clients, as a PEM file [default: one from the cluster's own authority, if other machines can
    /// reach the node].
    #[arg(long, env = "PSDB_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// The private key of this certificate [default: it is in the same file].
    #[arg(long, env = "PSDB_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Further host names or IP addresses for the certificate from the cluster's own authority, separated by commas. Give that of a
    /// load balancer.
    #[arg(long, env = "PSDB_TLS_NAMES", value_name = "HOST", value_delimiter = ',')]
    tls_names: Vec<String>,
    /// The authorities that sign the certificates of clients. Clients may then sign in with a certificate.
    #[arg(long, env = "PSDB_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Whether clients must use TLS or may use it [default: they must, if there is a certificate].
    #[arg(long, env = "PSDB_TLS", value_enum, value_name = "MODE")]
    tls: Option<TlsMode>,
    /// A file with a secret that all nodes of the configuration file share. With it, they join without a token.
    #[arg(long, env = "PSDB_CLUSTER_SECRET_FILE", value_name = "FILE")]
    cluster_secret_file: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyOptions,
    /// Clients must sign in. Create the first user from this machine, or with --first-user.
    #[arg(long, env = "PSDB_AUTH")]
    auth: bool,
    /// Create this user, with the role root, if the cluster has never had a user. Implies --auth. The password is in
    /// --first-password-file or in PSDB_FIRST_PASSWORD.
    #[arg(long, env = "PSDB_FIRST_USER", value_name = "NAME")]
    first_user: Option<String>,
    /// A file with the password of --first-user.
    #[arg(long, env = "PSDB_FIRST_PASSWORD_FILE", value_name = "FILE")]
    first_password_file: Option<PathBuf>,
    /// Keep a copy of the certificates of the cluster's authority in this file, for clients that cannot read the data
    /// directory. Several nodes may share the file.
    #[arg(long, env = "PSDB_AUTHORITIES_FILE", value_name = "FILE")]
    authorities_file: Option<PathBuf>,
    /// Record who signs in, is refused, administers the cluster or changes a definition, as JSON lines. SIGHUP reopens the file.
    #[arg(long, env = "PSDB_AUDIT_LOG", value_name = "FILE")]
    audit_log: Option<PathBuf>,
    /// Also record the reads and writes that match one of these rules, without values:
    /// [{"users": ["ada@admin"], "collections": ["hr.*"], "operations": ["read", "write"]}].
    #[arg(long, env = "PSDB_AUDIT_FILTER", value_name = "JSON")]
    audit_filter: Option<String>,
    /// Refuse an audited command that cannot be recorded first. With false, the command runs, and its line may be lost [default: true].
    #[arg(long, env = "PSDB_AUDIT_REQUIRED", value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    audit_required: Option<bool>,
    /// Single sign-on: accept the tokens of these OpenID Connect providers. The same as MongoDB's oidcIdentityProviders.
    #[arg(long, env = "PSDB_OIDC_IDENTITY_PROVIDERS", value_name = "JSON")]
    oidc_identity_providers: Option<String>,
    /// Refuse new passwords with fewer characters.
    #[arg(long, env = "PSDB_PASSWORD_MIN_LENGTH", value_name = "NUMBER")]
    password_min_length: Option<u16>,
    /// Size of the cache, in bytes or with a unit, as in 256MiB [default: a quarter of the machine's memory, but no more than
    /// it has above 512 MiB; at least 64 MiB].
    #[arg(long, env = "PSDB_CACHE_BYTES", value_name = "SIZE", value_parser = crate::size::bytes)]
    cache_bytes: Option<u64>,
    /// Memory for the requests, replies and operations of clients [default: a sixteenth of the machine's memory,
    /// between 128 MiB and 4 GiB].
    #[arg(long, env = "PSDB_REQUEST_MEMORY", value_name = "SIZE", value_parser = crate::size::bytes)]
    request_memory: Option<u64>,
    /// Most simultaneous connections of clients [default: 65536].
    #[arg(long, env = "PSDB_MAX_CONNECTIONS", value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    max_connections: Option<u32>,
    /// How long a stopping node waits for its clients to use other nodes. A second signal ends the wait [default: 15].
    #[arg(long, env = "PSDB_STOP_GRACE_SECONDS", value_name = "SECONDS")]
    stop_grace_seconds: Option<u16>,
    /// Free disk space below which the node transfers its primaries and only deletes and drops [default: 1 GiB].
    #[arg(long, env = "PSDB_DISK_RESERVE_BYTES", value_name = "SIZE", value_parser = crate::size::bytes)]
    disk_reserve_bytes: Option<u64>,
    /// Turn the change log off for the whole cluster, and with it change streams, backups and the history. This sets the server parameter
    /// changeLogEnabled to false.
    #[arg(long, env = "PSDB_NO_CHANGE_LOG")]
    no_change_log: bool,
    /// Keep the cluster at this cluster version, which must be that of the last release, so that its nodes can return to that release.
    #[arg(long, env = "PSDB_HOLD_CLUSTER_VERSION", value_name = "VERSION", conflicts_with = "read_only")]
    hold_cluster_version: Option<u32>,
    /// Write the port to this file once the node accepts connections.
    #[arg(long, env = "PSDB_PORT_FILE", value_name = "FILE")]
    port_file: Option<PathBuf>,
    /// The format of the log [default: text].
    #[arg(long, env = "PSDB_LOG_FORMAT", value_enum)]
    log_format: Option<LogFormat>,
    /// Allow JavaScript in queries: $where, $function, $accumulator and mapReduce. Give it to every node.
    #[arg(long, env = "PSDB_JAVASCRIPT")]
    javascript: bool,
    /// Allow configureFailPoint, for driver tests.
    #[arg(long, env = "PSDB_ENABLE_TEST_COMMANDS")]
    enable_test_commands: bool,
    /// Make every fsync take this many microseconds longer, for experiments with group commit.
    #[arg(long, env = "PSDB_FSYNC_DELAY_US", value_name = "US")]
    fsync_delay_us: Option<u64>,
}

/// Whether clients use TLS.
#[derive(Clone, Copy, clap::ValueEnum)]
enum TlsMode {
    /// They must.
    Require,
    /// They may.
    Allow,
}

/// The format of the log.
#[derive(Clone, Copy, clap::ValueEnum)]
enum LogFormat {
    /// Readable lines.
    Text,
    /// One JSON object per line.
    Json,
}

fn protection() -> impl TypedValueParser<Value = Protection> {
    PossibleValuesParser::new(Protection::ALL.map(Protection::name)).map(|name| {
        Protection::ALL.into_iter().find(|each| each.name() == name).expect("the parser knows only these")
    })
}

/// The variables that give this process options of `psdb start`.
pub(super) fn variables_in_use() -> Vec<String> {
    let mut variables = environment::in_use(&Arguments::augment_args(clap::Command::new("start")));
    if std::env::var_os(FIRST_PASSWORD_VARIABLE).is_some_and(|password| !password.is_empty()) {
        variables.push(FIRST_PASSWORD_VARIABLE.to_owned());
    }
    variables
}

/// What follows a message about wrong options, which names them as the command line does. Empty if no variable is in use.
fn environment_note() -> String {
    match variables_in_use().join(", ") {
        variables if variables.is_empty() => variables,
        variables => format!("\nThese variables give options to 'psdb start': {variables}"),
    }
}

/// Adds that note to an error of the parser, if it is about `psdb start`.
pub(super) fn with_environment_note(error: clap::Error) -> clap::Error {
    let is_start = std::env::args_os().nth(1).is_some_and(|name| name == "start");
    let note = environment_note();
    if !is_start || !error.use_stderr() || note.is_empty() {
        return error;
    }
    clap::Error::raw(error.kind(), format!("{}{note}\n", error.to_string().trim_start_matches("error: ")))
}

fn first_password() -> Result<Option<String>, Failure> {
    match std::env::var(FIRST_PASSWORD_VARIABLE) {
        Ok(password) => Ok(Some(password).filter(|password| !password.is_empty())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => {
            Err(Failure::usage(format!("{FIRST_PASSWORD_VARIABLE} is not text in UTF-8")))
        }
    }
}

/// The options that the variables give to a node in this directory, which has no other nodes.
pub(super) fn options_of_single_node(data: &Path) -> Result<server::Options, Failure> {
    let words = ["start".into(), OsString::from_iter(["--data=".as_ref(), data.as_os_str()])];
    let matches = Arguments::augment_args(clap::Command::new("start")).try_get_matches_from(words);
    let arguments = matches.and_then(|matches| Arguments::from_arg_matches(&matches));
    let arguments = arguments.map_err(|error| Failure::usage(format!("{error}{}", environment_note())))?;
    if arguments.read_only || arguments.config.is_some() || !arguments.join.is_empty() {
        return Err(Failure::usage("PSDB_CONFIG, PSDB_JOIN and PSDB_READ_ONLY need 'psdb start'"));
    }
    if arguments.witness {
        return Err(Failure::usage("PSDB_WITNESS needs 'psdb start'"));
    }
    options(arguments)
}

fn options(arguments: Arguments) -> Result<server::Options, Failure> {
    Ok(server::Options {
        data: arguments.data,
        key_source: arguments.keys.source(),
        listen: arguments.listen,
        also_listen: Vec::new(),
        mongod: None,
        peer_listen: arguments.peer_listen,
        advertise: arguments.advertise,
        advertise_client: arguments.advertise_client,
        replica_set: arguments.replica_set,
        admin: arguments.admin,
        join: arguments.join.iter().map(|seed| seed.trim().to_owned()).collect(),
        witness: arguments.witness,
        name: arguments.name,
        zone: arguments.zone,
        region: arguments.region,
        cache_bytes: arguments.cache_bytes,
        request_memory: arguments.request_memory,
        max_connections: arguments.max_connections.map(|number| number as usize),
        stop_grace_seconds: arguments.stop_grace_seconds,
        insecure: arguments.insecure,
        without: arguments.without,
        security: server::SecurityOptions {
            tls_cert: arguments.tls_cert,
            tls_key: arguments.tls_key,
            tls_names: arguments.tls_names,
            tls_ca: arguments.tls_ca,
            tls: arguments.tls.map(|mode| match mode {
                TlsMode::Require => server::TlsMode::Require,
                TlsMode::Allow => server::TlsMode::Allow,
            }),
            token: arguments.token,
            cluster_secret_file: arguments.cluster_secret_file,
            ..server::SecurityOptions::default()
        },
        auth: arguments.auth,
        first_user: server::FirstUserOptions {
            name: arguments.first_user,
            password: first_password()?,
            password_file: arguments.first_password_file,
        },
        authorities_file: arguments.authorities_file,
        audit_log: arguments.audit_log,
        access: server::AccessOptions {
            oidc_identity_providers: arguments.oidc_identity_providers,
            audit_filter: arguments.audit_filter,
            audit_required: arguments.audit_required,
            password_min_length: arguments.password_min_length,
        },
        javascript: arguments.javascript,
        test_commands: arguments.enable_test_commands,
        config: arguments.config,
        node: arguments.node,
        fsync_delay_us: arguments.fsync_delay_us,
        disk_reserve_bytes: arguments.disk_reserve_bytes,
        no_change_log: arguments.no_change_log,
        hold_cluster_version: arguments.hold_cluster_version,
        port_file: arguments.port_file,
        log_format: arguments.log_format.map(|format| match format {
            LogFormat::Text => server::LogFormat::Text,
            LogFormat::Json => server::LogFormat::Json,
        }),
    })
}

pub(super) fn run(arguments: Arguments) -> Result<(), Failure> {
    let main = if arguments.read_only { server::read_only_main } else { server::main };
    main(&options(arguments)?).map_err(|failure| {
        let message = match &failure {
            server::Failure::Options(_) => format!("{failure}{}", environment_note()),
            _ if server::has_logged_end() => String::new(),
            _ => failure.to_string(),
        };
        Failure { message, exit_code: failure.exit_code() }
    })
}
