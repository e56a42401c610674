//! The settings with which a node starts.
//!
//! [`Options`] come from the command line. A configuration file fills in missing ones. [`Options::resolve`] adds the
//! defaults, and refuses invalid values with a message that names the option.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::limits::{CONNECTIONS_MAX, DISK_RESERVE_BYTES_DEFAULT};
use base::versions::{ClusterVersion, LAST_RELEASE, SUPPORTED, Versions};
use catalog::locality::Domain;
use catalog::{Protection, ProtectionSet, Protections};
use storage::DataDirectory;

use crate::access_options::AccessOptions;
use crate::address::{ListenAddress, PORT_DEFAULT, address, default_admin, own_address, peer_port};
use crate::advertise::{Advertise, only_address};
use crate::config::{ConfigFile, Names, check_name, node_called};
use crate::first_user::{FirstUser, FirstUserOptions};
use crate::key_source::KeySource;
use crate::memory::{
    WITNESS_CACHE_BYTES, WITNESS_REQUEST_MEMORY, default_cache_bytes, default_request_memory,
    machine_memory_bytes,
};
use crate::security_options::{SecurityOptions, SecuritySettings};
use crate::{Failure, LogFormat};

/// By default, drivers measure a node's round trip every ten seconds.
const STOP_GRACE_SECONDS: u16 = 15;

/// The options of the command line. For `None`, the configuration file applies, and then the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The data directory, which is required here or in the file.
    pub data: Option<PathBuf>,
    /// Where its master keys are. Default: it is not encrypted.
    pub key_source: Option<KeySource>,
    /// `address:port`; port 0 for any free one. Default: port 27017 on 127.0.0.1, or, if the node joins a cluster on other
    /// machines, on the address from which this machine reaches them.
    pub listen: Option<String>,
    /// Further addresses for clients, with the same port.
    pub also_listen: Vec<IpAddr>,
    /// The parameters of a node that is started as `mongod`. Its process must handle SIGUSR1, which asks for a new log file.
    pub mongod: Option<wire::StartupParameters>,
    /// The address for other nodes: `address:port`. Default: the address of `listen`, with its port plus 100.
    pub peer_listen: Option<String>,
    /// The host name or address by which others reach the node, with a port if that is forwarded. Default: the addresses
    /// on which it listens.
    pub advertise: Option<String>,
    /// The same only for clients. Default: `advertise`.
    pub advertise_client: Option<String>,
    /// The name of the replica set that the cluster looks like. Default: every node looks like a router.
    pub replica_set: Option<String>,
    /// The address for the console, metrics and health checks: `address:port`, or `off`. Default: loopback, with the port of
    /// `listen` plus 200 if that is one of 27017 to 27116, and otherwise with any free port.
    pub admin: Option<String>,
    /// Peer addresses of nodes of the cluster to join.
    pub join: Vec<String>,
    /// Whether the node is only a witness. Default: as its roles in the configuration file say.
    pub witness: bool,
    /// The node's name. Default: the catalog chooses one.
    pub name: Option<String>,
    /// Its labels `zone` and `region`. Default: those of the configuration file.
    pub zone: Option<String>,
    /// See `zone`.
    pub region: Option<String>,
    /// Size of the store's cache, in bytes. Default: a quarter of the machine's memory.
    pub cache_bytes: Option<u64>,
    /// Memory for the requests, replies and operations of clients, in bytes. Default: between 128 MiB and 4 GiB,
    /// by the machine's memory.
    pub request_memory: Option<u64>,
    /// Most simultaneous connections of clients. Default: 65,536.
    pub max_connections: Option<usize>,
    /// How long a stopping node waits for its clients to use other nodes, in seconds. Default: 15.
    pub stop_grace_seconds: Option<u16>,
    /// Whether clients must sign in.
    pub auth: bool,
    /// Lets everybody who can reach the node's addresses read and change all data, and add nodes to the cluster.
    pub insecure: bool,
    /// The protections that the node runs without, even if its cluster requires them.
    pub without: Vec<Protection>,
    /// TLS, and what the node needs to join a cluster.
    pub security: SecurityOptions,
    /// The user to create if the cluster has never had one. With it, clients must sign in.
    pub first_user: FirstUserOptions,
    /// The file that gets a public copy of the certificates of the cluster's authority. Default: none.
    pub authorities_file: Option<PathBuf>,
    /// The file for the audit log. Default: none.
    pub audit_log: Option<PathBuf>,
    /// Single sign-on, what is audited, and the length of passwords.
    pub access: AccessOptions,
    /// Allows JavaScript in queries.
    pub javascript: bool,
    /// Enables `configureFailPoint`.
    pub test_commands: bool,
    /// The configuration file.
    pub config: Option<PathBuf>,
    /// The name of this node in the configuration file.
    pub node: Option<String>,
    /// Additional duration of every fsync of the Raft log, for benchmarks.
    pub fsync_delay_us: Option<u64>,
    /// Free disk space below which the node transfers its leadership and refuses writes.
    pub disk_reserve_bytes: Option<u64>,
    /// The cluster version above which this node does not let its cluster rise. Default: the newest one of the program.
    pub hold_cluster_version: Option<u32>,
    /// Turns the change log off for the whole cluster.
    pub no_change_log: bool,
    /// The file to which the port is written when the node accepts connections.
    pub port_file: Option<PathBuf>,
    /// The format of the log.
    pub log_format: Option<LogFormat>,
}

/// The complete settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The data directory.
    pub data: PathBuf,
    /// Where its master keys are, if it is encrypted.
    pub key_source: Option<KeySource>,
    /// The address for clients.
    pub listen: SocketAddr,
    /// Further addresses for clients, with the same port.
    pub also_listen: Vec<IpAddr>,
    /// The parameters of a node that is started as `mongod`.
    pub mongod: Option<wire::StartupParameters>,
    /// Whether the node runs only for init scripts.
    pub is_initialising: bool,
    /// The address for other nodes.
    pub peer_listen: SocketAddr,
    /// Where others reach the node, if not at these addresses.
    pub advertise: Option<Advertise>,
    /// Where clients reach the node, if not where other nodes do.
    pub advertise_client: Option<Advertise>,
    /// The address for the console, metrics and health checks; `None` to serve none.
    pub admin: Option<SocketAddr>,
    /// Whether the operator chose this address. Otherwise, any free port replaces one that is in use.
    pub is_admin_given: bool,
    /// Whether clients must sign in.
    pub auth: bool,
    /// Whether the operator has given up security on addresses that other machines can reach.
    pub insecure: bool,
    /// The protections that the node runs without, even if its cluster requires them.
    pub waived: ProtectionSet,
    /// TLS, and what the node needs to join a cluster.
    pub security: SecuritySettings,
    /// The user to create if the cluster has never had one.
    pub first_user: Option<FirstUser>,
    /// The file that gets a public copy of the certificates of the cluster's authority, if there is one.
    pub authorities_file: Option<PathBuf>,
    /// Peer addresses of nodes of the cluster to join. If empty, the node creates a cluster or follows the
    /// configuration file.
    pub join: Vec<String>,
    /// Peer addresses of the other nodes in the configuration file, witnesses last.
    pub others: Vec<String>,
    /// The names of the nodes in the configuration file, by their peer addresses.
    pub names: BTreeMap<String, String>,
    /// Whether this node creates the cluster if none is running.
    pub founds: bool,
    /// The call of a member for which this node has abandoned the empty cluster that it had created.
    pub claimed_by: Option<rpc::Call>,
    /// The node's name.
    pub name: String,
    /// Whether the operator chose the name.
    pub is_named: bool,
    /// The cluster's name, if there is one.
    pub cluster_name: Option<String>,
    /// The number of replicas of each shard, if there are enough nodes.
    pub replication_factor: u32,
    /// Whether the node stores data.
    pub storage: bool,
    /// Whether the node is only a witness. It then stores no data.
    pub witness: bool,
    /// The location of the node, and the name of the replica set if the cluster looks like one.
    pub labels: BTreeMap<String, String>,
    /// Size of the store's cache, in bytes.
    pub cache_bytes: u64,
    /// Memory for the requests, replies and operations of clients, in bytes.
    pub request_memory: u64,
    /// Most simultaneous connections of clients.
    pub max_connections: usize,
    /// How long a stopping node waits for its clients to use other nodes.
    pub stop_grace: Duration,
    /// The file for the audit log, if there is one.
    pub audit_log: Option<PathBuf>,
    /// Single sign-on, what is audited, and the length of passwords.
    pub access: wire::AccessPolicy,
    /// Whether queries may have JavaScript.
    pub javascript: bool,
    /// Whether `configureFailPoint` is enabled.
    pub test_commands: bool,
    /// Additional duration of every fsync of the Raft log.
    pub fsync_delay_us: u64,
    /// Free disk space below which the node transfers its leadership and refuses writes.
    pub disk_reserve_bytes: u64,
    /// The cluster versions that the node announces to the catalog. They end before those of the program if the node holds the version.
    pub versions: Versions,
    /// Whether the node turns the cluster's change log off when it starts.
    pub no_change_log: bool,
    /// The file to which the port is written when the node accepts connections.
    pub port_file: Option<PathBuf>,
    /// The format of the log; `None` to choose it by the type of standard error.
    pub log_format: Option<LogFormat>,
}

impl Options {
    /// Reads the configuration file, if there is one, and adds the defaults.
    pub fn resolve(&self) -> Result<Settings, Failure> {
        if let (None, Some(name)) = (&self.config, &self.node) {
            return Err(Failure::Options(format!(
                "--node {name} needs --config: it names a node of the file"
            )));
        }
        let (file, nodes) = match &self.config {
            Some(path) => ConfigFile::read(path, Names::Unresolved)?,
            None => Default::default(),
        };
        let position = match nodes.is_empty() {
            true if self.node.is_none() => None,
            _ => Some(node_called(&nodes, self.node.as_deref())?),
        };
        let node = position.and_then(|position| nodes.get(position));
        let data = self.data.clone().or_else(|| node?.data.clone()).ok_or_else(|| {
            Failure::Options(
                "there is no data directory: use --data DIR, or set `data` in the configuration file"
                    .to_owned(),
            )
        })?;
        let listen = match (&self.listen, node) {
            (Some(given), _) => address(given)?,
            (None, Some(node)) => node.listen.resolve()?,
            (None, None) => SocketAddr::new(self.address_towards_cluster(&data)?, PORT_DEFAULT),
        };
        let peer_listen = match (&self.peer_listen, node) {
            (Some(given), _) => address(given)?,
            (None, Some(node)) if self.listen.is_none() => node.peer.resolve()?,
            _ => SocketAddr::new(listen.ip(), peer_port(listen.port())),
        };
        let parse =
            |given: &Option<String>| given.as_deref().map(str::parse).transpose().map_err(Failure::Options);
        let (advertise, advertise_client) = (parse(&self.advertise)?, parse(&self.advertise_client)?);
        let mut labels = node.map(|node| node.labels.clone()).unwrap_or_default();
        for (domain, name) in [(Domain::Zone, &self.zone), (Domain::Region, &self.region)] {
            if let Some(name) = name {
                check_name(name, domain.name()).map_err(Failure::Options)?;
                labels.insert(domain.name().to_owned(), name.clone());
            }
        }
        if let Some(name) = self.replica_set.as_deref().or(file.replica_set()) {
            check_name(name, "replica set").map_err(Failure::Options)?;
            labels.insert(wire::REPLICA_SET_LABEL.to_owned(), name.to_owned());
        }
        let insecure = self.insecure || file.insecure.unwrap_or(false);
        let audit_log = self.audit_log.clone().or_else(|| file.audit_log.clone());
        let access = self.access.resolve(&file.access(), audit_log.is_some())?;
        let first_user = self.first_user.resolve(access.password_length_min)?;
        let auth = self.auth || first_user.is_some() || file.auth.unwrap_or(false);
        let configured_admin = node.and_then(|node| node.admin.as_ref());
        let admin = match self.admin.as_deref() {
            Some("off") => None,
            Some(given) => Some(ListenAddress::parse_admin(given)?.resolve()?),
            None => Some(configured_admin.map_or_else(|| Ok(default_admin(listen)), ListenAddress::resolve)?),
        };
        let for_clients = || {
            [listen].into_iter().chain(self.also_listen.iter().map(|ip| SocketAddr::new(*ip, listen.port())))
        };
        for reachable in for_clients().chain([peer_listen]).chain(admin) {
            check_loopback(reachable, auth || insecure)?;
        }
        let needs_tls = for_clients().any(|address| !address.ip().is_loopback()) && !insecure;
        let security = self.security.clone().or(file.security()).resolve(needs_tls)?;
        let mut others = Vec::from_iter(nodes.iter().filter(|other| Some(*other) != node));
        others.sort_by_key(|other| other.witness);
        let founder = nodes.iter().position(|node| !node.witness).unwrap_or(0);
        let witness = self.witness || node.is_some_and(|node| node.witness);
        let (cache_bytes, request_memory) = self.memory(&file, witness);
        let name = self.name.clone().or_else(|| Some(node?.name.clone()));
        let settings = Settings {
            data,
            key_source: self.key_source.clone().or_else(|| file.key_source()),
            listen,
            also_listen: self.also_listen.clone(),
            mongod: self.mongod.clone(),
            is_initialising: false,
            peer_listen,
            advertise: advertise.or_else(|| node?.advertise.clone()),
            advertise_client: advertise_client.or_else(|| node?.advertise_client.clone()),
            admin,
            is_admin_given: self.admin.is_some() || configured_admin.is_some(),
            auth,
            insecure,
            waived: self.waived(),
            security,
            first_user,
            authorities_file: self.authorities_file.clone(),
            join: self.join.clone(),
            others: others.iter().map(|other| other.reached_at.clone()).collect(),
            names: nodes.iter().map(|node| (node.reached_at.clone(), node.name.clone())).collect(),
            founds: position.is_none_or(|position| position == founder),
            claimed_by: None,
            is_named: name.is_some(),
            name: name.unwrap_or_default(),
            cluster_name: file.cluster.name.clone(),
            replication_factor: file.replication_factor(),
            storage: !witness && node.is_none_or(|node| node.storage),
            witness,
            labels,
            cache_bytes,
            request_memory,
            max_connections: self.max_connections.or(file.max_connections).unwrap_or(CONNECTIONS_MAX),
            stop_grace: Duration::from_secs(
                self.stop_grace_seconds.or(file.stop_grace_seconds).unwrap_or(STOP_GRACE_SECONDS).into(),
            ),
            audit_log,
            access,
            javascript: self.javascript || file.javascript == Some(true),
            test_commands: self.test_commands,
            fsync_delay_us: self.fsync_delay_us.unwrap_or(0),
            disk_reserve_bytes: self
                .disk_reserve_bytes
                .or(file.disk_reserve_bytes.map(|size| size.0))
                .unwrap_or(DISK_RESERVE_BYTES_DEFAULT),
            versions: self.versions()?,
            no_change_log: self.no_change_log || file.no_change_log.unwrap_or(false),
            port_file: self.port_file.clone(),
            log_format: self.log_format.or(file.log_format),
        };
        settings.check_waivers().map(|()| settings)
    }

    /// The names in `--join` may be gone by now. A member does not need them if its machine leaves no choice.
    fn address_towards_cluster(&self, data: &Path) -> Result<IpAddr, Failure> {
        own_address(&self.join).or_else(|failure| match failure {
            Failure::Name(_) if DataDirectory::has_identity(data) => only_address().ok_or(failure),
            failure => Err(failure),
        })
    }

    fn versions(&self) -> Result<Versions, Failure> {
        match self.hold_cluster_version.map(ClusterVersion::new) {
            None => Ok(SUPPORTED),
            Some(LAST_RELEASE) => Ok(Versions::up_to(LAST_RELEASE)),
            Some(other) => Err(Failure::Options(format!(
                "--hold-cluster-version {other} would keep no way back: the last release has version {LAST_RELEASE}"
            ))),
        }
    }

    /// A node without an audit log can have no filter.
    fn waived(&self) -> ProtectionSet {
        let implied = self.without.contains(&Protection::AuditLog).then_some(Protection::AuditFilter);
        self.without.iter().copied().chain(implied).collect()
    }

    /// The sizes of the cache and of the memory for clients. Those in the file are meant for the nodes that serve, and not for a witness.
    fn memory(&self, file: &ConfigFile, is_witness: bool) -> (u64, u64) {
        let (cache_bytes, request_memory) = match is_witness {
            true => (WITNESS_CACHE_BYTES, WITNESS_REQUEST_MEMORY),
            false => (
                file.cache_bytes.map_or_else(|| default_cache_bytes(machine_memory_bytes()), |size| size.0),
                file.request_memory
                    .map_or_else(|| default_request_memory(machine_memory_bytes()), |size| size.0),
            ),
        };
        (self.cache_bytes.unwrap_or(cache_bytes), self.request_memory.unwrap_or(request_memory))
    }
}

impl Settings {
    /// The protections that the node uses and waives.
    pub(crate) fn protections(&self) -> Protections {
        let is_used = |protection: &Protection| match protection {
            Protection::Auth => self.auth,
            Protection::Encryption => self.key_source.is_some(),
            Protection::AuditLog => self.audit_log.is_some(),
            Protection::AuditFilter => !self.access.audit_filter.is_empty(),
        };
        Protections { used: Protection::ALL.into_iter().filter(is_used).collect(), waived: self.waived }
    }

    /// The cluster version that the node holds, unless that is the newest one.
    pub(crate) fn held_version(&self) -> Option<ClusterVersion> {
        (self.versions != SUPPORTED).then_some(self.versions.max)
    }

    /// A waiver that stays beside its option would let the option be lost unnoticed.
    fn check_waivers(&self) -> Result<(), Failure> {
        let Protections { used, waived } = self.protections();
        match Protection::ALL.into_iter().find(|each| used.contains(*each) && waived.contains(*each)) {
            None => Ok(()),
            Some(both) => Err(Failure::Options(format!(
                "--without {} contradicts {}: leave one of them out",
                both.name(),
                both.option()
            ))),
        }
    }

    /// The addresses on which the node listens for clients.
    pub(crate) fn client_ips(&self) -> impl Iterator<Item = IpAddr> {
        [self.listen.ip()].into_iter().chain(self.also_listen.iter().copied())
    }

    /// The node's name, or its address if it has no name. The catalog then gives it a short one.
    pub(crate) fn name_at(&self, address: &str) -> String {
        if self.is_named { self.name.clone() } else { address.to_owned() }
    }
}

fn check_loopback(listen: SocketAddr, is_protected: bool) -> Result<(), Failure> {
    if listen.ip().is_loopback() || is_protected {
        return Ok(());
    }
    Err(Failure::Options(format!(
        "refusing to listen on {listen}, which other machines can reach. Use --auth, so that clients must sign in and their \
         connections are encrypted. Or use --insecure, which lets everybody who reaches the address read and change all \
         data"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TlsMode;

    fn on(listen: &str, insecure: bool) -> Result<Settings, Failure> {
        let options = Options {
            data: Some("/tmp/x".into()),
            listen: Some(listen.to_owned()),
            insecure,
            ..Options::default()
        };
        options.resolve()
    }

    #[test]
    fn an_address_other_than_loopback_needs_insecure() {
        let refusal = on("0.0.0.0:27017", false).expect_err("refused").to_string();
        assert!(refusal.contains("--insecure"), "{refusal}");
        assert!(on("0.0.0.0:27017", true).is_ok());
        for loopback in ["127.0.0.1", "127.0.0.1:0", "[::1]:27018", "localhost:27019"] {
            assert!(on(loopback, false).is_ok(), "{loopback}");
        }
    }

    #[test]
    fn clients_on_other_machines_must_sign_in_and_use_tls() {
        let with = |listen: &str, security| {
            let (data, listen) = (Some("/tmp/x".into()), Some(listen.to_owned()));
            Options { data, listen, auth: true, security, ..Options::default() }.resolve()
        };
        let clients = |listen| with(listen, SecurityOptions::default()).expect("valid").security.clients;
        assert!(clients("0.0.0.0").expect("TLS").is_required);
        assert_eq!(clients("127.0.0.1"), None);
        let allow = SecurityOptions { tls: Some(TlsMode::Allow), ..SecurityOptions::default() };
        assert!(with("127.0.0.1", allow.clone()).is_ok());
        assert!(with("0.0.0.0", allow).expect_err("refused").to_string().contains("without TLS"));
    }

    #[test]
    fn further_names_are_hosts_for_a_certificate_of_the_cluster() {
        let with = |name: &str, tls_cert| {
            let security =
                SecurityOptions { tls_names: vec![name.to_owned()], tls_cert, ..SecurityOptions::default() };
            security.resolve(false).map_err(|refusal| refusal.to_string())
        };
        for name in ["db.example.com", "10.0.0.9", "fd00::9"] {
            assert_eq!(with(name, None).expect("valid").clients.expect("TLS").names, [name]);
        }
        for name in ["", "db:27017", "db..com", "b\u{fc}ro"] {
            assert!(with(name, None).expect_err("refused").contains("not a host name"), "{name}");
        }
        assert!(with("db", Some("own.pem".into())).expect_err("refused").contains("only one of them"));
    }

    #[test]
    fn a_missing_port_gets_the_default() {
        assert_eq!(on("127.0.0.1", false).expect("valid").listen.port(), PORT_DEFAULT);
    }

    #[test]
    fn an_admin_address_is_optional_and_also_needs_insecure() {
        let with = |admin: &str, insecure| {
            let options = Options {
                data: Some("/tmp/x".into()),
                admin: Some(admin.to_owned()),
                insecure,
                ..Options::default()
            };
            options.resolve()
        };
        assert_eq!(with("off", false).expect("valid").admin, None);
        assert_eq!(on("0.0.0.0:27018", true).expect("valid").admin, "127.0.0.1:27218".parse().ok());
        let admin = with("127.0.0.1", false).expect("valid").admin.expect("given");
        assert_eq!(admin.to_string(), "127.0.0.1:27217");
        let refusal = with("0.0.0.0:9000", false).expect_err("refused").to_string();
        assert!(refusal.contains("0.0.0.0:9000") && refusal.contains("--insecure"), "{refusal}");
        assert!(with("0.0.0.0:9000", true).is_ok());
    }

    #[test]
    fn a_witness_of_a_file_neither_founds_the_cluster_nor_takes_the_memory_of_the_others() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("psdb.toml");
        let text = "cache_bytes = '8GiB'\nnodes = [{name = 'w', listen = '127.0.0.1:1', roles = ['witness']}, \
                    {name = 'a', listen = '127.0.0.1:2'}, {name = 'b', listen = '127.0.0.1:3'}]";
        std::fs::write(&path, text).expect("written");
        let resolved = ["w", "a", "b"].map(|name| {
            let (data, config, node) = (Some("x".into()), Some(path.clone()), Some(name.to_owned()));
            let node = Options { data, config, node, ..Options::default() }.resolve().expect("valid");
            (node.founds, node.storage, node.cache_bytes)
        });
        assert_eq!(
            resolved,
            [(false, false, WITNESS_CACHE_BYTES), (true, true, 8 << 30), (false, true, 8 << 30)]
        );
    }

    #[test]
    fn a_protection_is_not_both_used_and_waived_and_insecure_waives_none() {
        let with = |auth, without| {
            Options { data: Some("x".into()), auth, without, insecure: true, ..Options::default() }.resolve()
        };
        let refusal = with(true, vec![Protection::Auth]).expect_err("refused").to_string();
        assert!(refusal.contains("--without auth contradicts --auth"), "{refusal}");
        let protections = with(false, vec![Protection::AuditLog]).expect("valid").protections();
        assert_eq!(Protection::ALL.map(|each| protections.lacks(each)), [true, true, false, false]);
    }

    #[test]
    fn a_node_needs_a_data_directory() {
        let refusal = Options::default().resolve().expect_err("refused").to_string();
        assert!(refusal.contains("--data"), "{refusal}");
    }
}
