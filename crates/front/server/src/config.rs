//! The configuration file: TOML, the same on every node of a cluster.
//!
//! ```toml
//! [cluster]
//! name = "shop"
//!
//! [[nodes]]
//! name = "n1"
//! listen = "127.0.0.1:27017"
//! peer = "127.0.0.1:27117"
//! admin = "127.0.0.1:27217"
//! data = "data/n1"
//! ```
//!
//! Called by [`crate::Options::resolve`] and by `psdb config check`. Always holds: a file that is read without a
//! mistake names every node and every address once; a mistake is a sentence with the line that it is on.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use access::audit_filter::AuditFilter;
use catalog::placement::REPLICATION_FACTOR_MAX;
use serde::Deserialize;
use toml::Spanned;

use crate::access_options::{AccessOptions, providers};
use crate::address::{ListenAddress, peer_port};
use crate::advertise::Advertise;
use crate::key_source::KeySource;
use crate::roles::{ROUTER_ROLE, STORAGE_ROLE, WITNESS_ROLE};
use crate::size::Size;
use crate::{Failure, LogFormat, SecurityOptions, TlsMode};

/// The default replication factor.
const REPLICATION_FACTOR_DEFAULT: u32 = 3;

/// The whole file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfigFile {
    pub(crate) cache_bytes: Option<Size>,
    pub(crate) disk_reserve_bytes: Option<Size>,
    pub(crate) request_memory: Option<Size>,
    pub(crate) max_connections: Option<usize>,
    pub(crate) stop_grace_seconds: Option<u16>,
    pub(crate) log_format: Option<LogFormat>,
    /// Turns the change log off for the whole cluster.
    pub(crate) no_change_log: Option<bool>,
    /// Whether queries may have JavaScript.
    pub(crate) javascript: Option<bool>,
    /// Whether clients must sign in.
    pub(crate) auth: Option<bool>,
    /// Lets everybody who can reach the addresses read and change all data.
    pub(crate) insecure: Option<bool>,
    encryption_key_file: Option<PathBuf>,
    encryption_key_command: Option<Spanned<String>>,
    tls: Option<TlsMode>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    #[serde(default)]
    tls_names: Vec<String>,
    tls_ca: Option<PathBuf>,
    cluster_secret_file: Option<PathBuf>,
    peer_cert: Option<PathBuf>,
    peer_key: Option<PathBuf>,
    peer_ca: Option<PathBuf>,
    pub(crate) audit_log: Option<PathBuf>,
    audit_filter: Option<Spanned<String>>,
    audit_required: Option<bool>,
    oidc_identity_providers: Option<Spanned<String>>,
    password_min_length: Option<u16>,
    #[serde(default)]
    pub(crate) cluster: ClusterSection,
    #[serde(default)]
    nodes: Vec<NodeSection>,
}

/// `[cluster]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterSection {
    pub(crate) name: Option<String>,
    replication_factor: Option<Spanned<u32>>,
    replica_set: Option<Spanned<String>>,
}

/// A section `[[nodes]]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeSection {
    name: Spanned<String>,
    listen: Option<Spanned<String>>,
    peer: Option<Spanned<String>>,
    advertise: Option<Spanned<String>>,
    advertise_client: Option<Spanned<String>>,
    admin: Option<Spanned<String>>,
    data: Option<Spanned<PathBuf>>,
    roles: Option<Vec<Spanned<String>>>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

impl NodeSection {
    fn has_role(&self, role: &str) -> bool {
        self.roles.iter().flatten().any(|given| given.get_ref() == role)
    }

    fn stores(&self) -> bool {
        self.roles.is_none() || self.has_role(STORAGE_ROLE)
    }
}

/// A node of the file, with defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfiguredNode {
    pub(crate) name: String,
    pub(crate) listen: ListenAddress,
    pub(crate) peer: ListenAddress,
    pub(crate) advertise: Option<Advertise>,
    pub(crate) advertise_client: Option<Advertise>,
    /// Where the other nodes look for it, `host:port`. A host name is resolved for each connection.
    pub(crate) reached_at: String,
    pub(crate) admin: Option<ListenAddress>,
    pub(crate) data: Option<PathBuf>,
    pub(crate) storage: bool,
    pub(crate) witness: bool,
    pub(crate) labels: BTreeMap<String, String>,
}

/// Whether a check resolves the host names in the file. A node resolves only its own, because that of a stopped node may be gone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Names {
    Resolved,
    Unresolved,
}

/// A mistake in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Mistake {
    line: usize,
    sentence: String,
}

/// Fails unless a connection string can have this name of a replica set as it is.
pub(crate) fn check_name(name: &str, what: &str) -> Result<(), String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    match is_plain && (1..=64).contains(&name.len()) {
        true => Ok(()),
        false => Err(format!("{name:?} cannot name a {what}: use 1 to 64 letters, digits, '-', '_' and '.'")),
    }
}

/// Checks a configuration file without starting a node. The error has a line for every mistake.
pub fn check_config(path: &Path) -> Result<String, Failure> {
    let (file, nodes) = ConfigFile::read(path, Names::Resolved)?;
    let shown =
        |node: &ConfiguredNode| format!("{}{}", node.name, if node.witness { " as a witness" } else { "" });
    let names = Vec::from_iter(nodes.iter().map(shown));
    let factor = file.replication_factor();
    Ok(format!(
        "{}: {} nodes ({}), replication factor {factor}",
        path.display(),
        nodes.len(),
        names.join(", ")
    ))
}

impl ConfigFile {
    /// Reads and checks a file. The error names the wrong lines.
    pub(crate) fn read(path: &Path, names: Names) -> Result<(ConfigFile, Vec<ConfiguredNode>), Failure> {
        let text = std::fs::read_to_string(path).map_err(|error| {
            Failure::Options(format!("the configuration file {} cannot be read: {error}", path.display()))
        })?;
        parse(&text, names).map_err(|mistakes| {
            let lines = mistakes
                .iter()
                .map(|mistake| format!("{}:{}: {}", path.display(), mistake.line, mistake.sentence));
            Failure::Options(lines.collect::<Vec<_>>().join("\n"))
        })
    }

    /// The options for TLS and for joining.
    pub(crate) fn security(&self) -> SecurityOptions {
        SecurityOptions {
            tls_cert: self.tls_cert.clone(),
            tls_key: self.tls_key.clone(),
            tls_names: self.tls_names.clone(),
            tls_ca: self.tls_ca.clone(),
            tls: self.tls,
            token: None,
            cluster_secret_file: self.cluster_secret_file.clone(),
            peer_cert: self.peer_cert.clone(),
            peer_key: self.peer_key.clone(),
            peer_ca: self.peer_ca.clone(),
        }
    }

    pub(crate) fn access(&self) -> AccessOptions {
        AccessOptions {
            oidc_identity_providers: self.oidc_identity_providers.clone().map(Spanned::into_inner),
            audit_filter: self.audit_filter.clone().map(Spanned::into_inner),
            audit_required: self.audit_required,
            password_min_length: self.password_min_length,
        }
    }

    pub(crate) fn key_source(&self) -> Option<KeySource> {
        KeySource::of(
            self.encryption_key_file.clone(),
            self.encryption_key_command.clone().map(Spanned::into_inner),
        )
    }

    pub(crate) fn replica_set(&self) -> Option<&str> {
        self.cluster.replica_set.as_ref().map(|name| name.get_ref().as_str())
    }

    pub(crate) fn replication_factor(&self) -> u32 {
        self.cluster
            .replication_factor
            .as_ref()
            .map_or(REPLICATION_FACTOR_DEFAULT, |factor| *factor.get_ref())
    }
}

/// The node called `name`, or the only one if no name is given.
pub(crate) fn node_called(nodes: &[ConfiguredNode], name: Option<&str>) -> Result<usize, Failure> {
    let known = || nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
    match name {
        Some(name) => nodes.iter().position(|node| node.name == name).ok_or_else(|| {
            Failure::Options(format!(
                "the configuration file has no node called '{name}'; it has: {}",
                known()
            ))
        }),
        None if nodes.len() == 1 => Ok(0),
        None => Err(Failure::Options(format!(
            "the configuration file has {} nodes; select this one with --node: {}",
            nodes.len(),
            known()
        ))),
    }
}

fn parse(text: &str, names: Names) -> Result<(ConfigFile, Vec<ConfiguredNode>), Vec<Mistake>> {
    let mut mistakes = Vec::new();
    let Some((file, text)) = deserialize(text, &mut mistakes) else { return Err(mistakes) };
    let mut check =
        Check { text: &text, names, mistakes, seen: BTreeMap::new(), advertise: None, exposed: Vec::new() };
    let nodes: Vec<ConfiguredNode> = file.nodes.iter().filter_map(|node| check.node(node)).collect();
    check.replication_factor(&file);
    if let (Some(_), Some(command)) = (&file.encryption_key_file, &file.encryption_key_command) {
        check.wrong(
            command,
            "use either 'encryption_key_file' or 'encryption_key_command', not both".to_owned(),
        );
    }
    if let Some(name) = &file.cluster.replica_set
        && let Err(sentence) = check_name(name.get_ref(), "replica set")
    {
        check.wrong(name, sentence);
    }
    if let Some(json) = &file.oidc_identity_providers
        && let Err(mistake) = providers(json.get_ref())
    {
        check.wrong(json, format!("oidc_identity_providers: {mistake}"));
    }
    let providers = file
        .oidc_identity_providers
        .as_ref()
        .and_then(|json| providers(json.get_ref()).ok())
        .unwrap_or_default();
    if let Some(json) = &file.audit_filter
        && let Err(mistake) =
            AuditFilter::parse(json.get_ref()).and_then(|filter| filter.check_against(&providers))
    {
        check.wrong(json, format!("audit_filter: {mistake}"));
    }
    check.loopback(&file, nodes.len());
    match check.mistakes.is_empty() {
        true => Ok((file, nodes)),
        false => Err(check.mistakes),
    }
}

/// The parser stops at the first mistake. If that is in a setting of one line, this line is emptied and the rest is parsed
/// again. Returns the file with the text that was left.
fn deserialize(text: &str, mistakes: &mut Vec<Mistake>) -> Option<(ConfigFile, String)> {
    let mut lines: Vec<&str> = text.lines().collect();
    loop {
        let text = lines.join("\n");
        let error = match toml::from_str(&text) {
            Ok(file) => return Some((file, text)),
            Err(error) => error,
        };
        let line = error.span().map_or(1, |span| line_of(&text, span.start));
        mistakes.push(Mistake { line, sentence: error.message().replace('`', "'") });
        mistakes.sort_by_key(|mistake| mistake.line);
        let wrong = lines.get_mut(line - 1)?;
        let is_setting =
            wrong.trim_start().starts_with(char::is_alphanumeric) && wrong.parse::<toml::Table>().is_ok();
        if !is_setting {
            return None;
        }
        *wrong = "";
    }
}

/// Collects the mistakes.
struct Check<'a> {
    text: &'a str,
    names: Names,
    mistakes: Vec<Mistake>,
    /// The names, addresses and directories that were used, with their lines.
    seen: BTreeMap<String, usize>,
    /// What the node that is being checked advertises.
    advertise: Option<Advertise>,
    /// The addresses that other machines can reach, with their places in the text.
    exposed: Vec<Spanned<SocketAddr>>,
}

/// The host of an address. All addresses of loopback are one machine.
fn machine_of(address: &str) -> &str {
    match address.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_loopback() => "localhost",
        _ => address.rsplit_once(':').map_or(address, |(host, _)| host),
    }
}

impl Check<'_> {
    fn wrong<T>(&mut self, at: &Spanned<T>, sentence: String) {
        let line = line_of(self.text, at.span().start);
        self.mistakes.push(Mistake { line, sentence });
    }

    fn once<T>(&mut self, what: &str, at: &Spanned<T>, value: String) {
        let line = line_of(self.text, at.span().start);
        if let Some(first) = self.seen.insert(format!("{what} {value}"), line) {
            self.wrong(at, format!("the {what} '{value}' is already used on line {first}"));
        }
    }

    /// Checks an address that is given at a place, or follows from it.
    fn address<T>(
        &mut self,
        at: &Spanned<T>,
        parsed: Result<ListenAddress, Failure>,
    ) -> Option<ListenAddress> {
        let checked = parsed.and_then(|address| match self.names {
            Names::Resolved => Ok((Some(address.resolve()?), address)),
            Names::Unresolved => Ok((address.literal(), address)),
        });
        let (known, address) = checked.map_err(|failure| self.wrong(at, failure.to_string())).ok()?;
        let value = match (known, &self.advertise) {
            // Nodes on different machines may all listen on `0.0.0.0`.
            (Some(known), Some(advertise)) if known.ip().is_unspecified() => advertise.at(known.port()),
            (Some(known), _) => known.to_string(),
            (None, _) => address.to_string(),
        };
        self.once("address", at, value);
        let exposed = known.filter(|known| !known.ip().is_loopback());
        self.exposed.extend(exposed.map(|exposed| Spanned::new(at.span(), exposed)));
        Some(address)
    }

    fn node(&mut self, node: &NodeSection) -> Option<ConfiguredNode> {
        let name = node.name.get_ref().clone();
        if name.is_empty() {
            self.wrong(&node.name, "a node needs a name".to_owned());
        }
        self.once("node name", &node.name, name.clone());
        self.advertise = node
            .advertise
            .as_ref()
            .and_then(|given| given.get_ref().parse().map_err(|sentence| self.wrong(given, sentence)).ok());
        let advertise_client = node.advertise_client.as_ref();
        let advertise_client = advertise_client
            .and_then(|given| given.get_ref().parse().map_err(|sentence| self.wrong(given, sentence)).ok());
        let before = self.mistakes.len();
        let listen = ListenAddress::parse(node.listen.as_ref().map_or("127.0.0.1", |given| given.get_ref()));
        let listen = self.address(node.listen.as_ref().unwrap_or(&node.name), listen)?;
        let peer = match &node.peer {
            Some(given) => self.address(given, ListenAddress::parse(given.get_ref()))?,
            // Do not report a second mistake that follows from the first.
            None if self.mistakes.len() > before => return None,
            None => self.address(&node.name, Ok(listen.at(peer_port(listen.port))))?,
        };
        let admin = node.admin.as_ref();
        let admin = admin.and_then(|given| self.address(given, ListenAddress::parse_admin(given.get_ref())));
        self.roles(node);
        let data = node.data.as_ref().map(|data| data.get_ref().clone());
        let advertise = self.advertise.clone();
        let written = node.peer.as_ref().or(node.listen.as_ref()).map(Spanned::get_ref);
        let written = written.and_then(|written| written.parse::<Advertise>().ok());
        let reached_at = match (&advertise, written) {
            (Some(advertise), _) => advertise.addresses(listen.port, peer.port).1,
            (None, Some(written)) => written.at(peer.port),
            (None, None) => peer.to_string(),
        };
        if let Some(data) = &node.data {
            let place = format!("{}' on '{}", data.get_ref().display(), machine_of(&reached_at));
            self.once("data directory", data, place);
        }
        Some(ConfiguredNode {
            name,
            listen,
            peer,
            advertise,
            advertise_client,
            reached_at,
            admin,
            data,
            storage: node.stores(),
            witness: node.has_role(WITNESS_ROLE),
            labels: node.labels.clone(),
        })
    }

    fn roles(&mut self, node: &NodeSection) {
        for role in node.roles.iter().flatten() {
            let sentence = match role.get_ref().as_str() {
                WITNESS_ROLE if node.stores() => format!(
                    "a node with the role '{WITNESS_ROLE}' has no copies, so it cannot have the role '{STORAGE_ROLE}'. \
                     A node with copies gets witnesses without that role"
                ),
                STORAGE_ROLE | ROUTER_ROLE | WITNESS_ROLE => continue,
                other => format!(
                    "'{other}' is not a role of a node; the roles are '{STORAGE_ROLE}', '{ROUTER_ROLE}' and '{WITNESS_ROLE}'"
                ),
            };
            self.wrong(role, sentence);
        }
    }

    fn replication_factor(&mut self, file: &ConfigFile) {
        let Some(factor) = &file.cluster.replication_factor else { return };
        let (value, storage) = (*factor.get_ref(), file.nodes.iter().filter(|node| node.stores()).count());
        if value == 0 || value > REPLICATION_FACTOR_MAX {
            self.wrong(
                factor,
                format!("the replication factor must be from 1 to {REPLICATION_FACTOR_MAX}, not {value}"),
            );
        } else if !file.nodes.is_empty() && u32::try_from(storage).is_ok_and(|storage| storage < value) {
            self.wrong(
                factor,
                format!("the replication factor is {value}, but the number of nodes with the role '{STORAGE_ROLE}' is only {storage}"),
            );
        }
    }

    fn loopback(&mut self, file: &ConfigFile, node_count: usize) {
        let admits = file.cluster_secret_file.is_some() || file.peer_cert.is_some();
        if file.insecure == Some(true) || file.auth == Some(true) && (admits || node_count < 2) {
            return;
        }
        for address in std::mem::take(&mut self.exposed) {
            self.wrong(&address, unprotected(*address.get_ref()));
        }
    }
}

fn unprotected(address: SocketAddr) -> String {
    format!(
        "{address} can be reached from other machines: set 'auth = true' at the top of the file, so that clients must sign in, \
         and name a 'cluster_secret_file', by which the nodes recognise each other. Or set 'insecure = true', which lets \
         everybody read and change all data"
    )
}

/// The line of a byte of the text, starting at 1.
fn line_of(text: &str, at: usize) -> usize {
    text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<(ConfigFile, Vec<ConfiguredNode>), Vec<Mistake>> {
        super::parse(text, Names::Unresolved)
    }

    #[test]
    fn only_the_check_of_a_file_resolves_the_names_of_other_nodes() {
        let text = THREE.replace("127.0.0.1:27019", "gone.invalid:27019");
        assert_eq!(parse(&text).expect("valid").1[2].reached_at, "gone.invalid:27119");
        assert!(
            super::parse(&text, Names::Resolved).expect_err("unknown")[0].sentence.contains("gone.invalid")
        );
    }

    const THREE: &str = r#"[cluster]
name = "shop"
replication_factor = 3

[[nodes]]
name = "n1"
listen = "127.0.0.1:27017"
data = "data/n1"
admin = "127.0.0.1:27217"
labels = { zone = "a" }

[[nodes]]
name = "n2"
listen = "127.0.0.1:27018"
peer = "127.0.0.1:30000"

[[nodes]]
name = "n3"
listen = "127.0.0.1:27019"
roles = ["storage", "router"]
"#;

    fn mistakes(text: &str) -> Vec<(usize, String)> {
        let mistakes = parse(text).expect_err("a mistake");
        mistakes.into_iter().map(|mistake| (mistake.line, mistake.sentence)).collect()
    }

    fn mistake_in(from: &str, to: &str) -> (usize, String) {
        let mut all = mistakes(&THREE.replacen(from, to, 1));
        assert_eq!(all.len(), 1, "{all:?}");
        all.remove(0)
    }

    #[test]
    fn missing_values_of_a_node_get_their_defaults() {
        let (file, nodes) = parse(THREE).expect("valid");
        assert_eq!((file.cluster.name.as_deref(), file.replication_factor()), (Some("shop"), 3));
        assert_eq!(nodes[0].peer.to_string(), "127.0.0.1:27117");
        assert_eq!(nodes[1].peer.to_string(), "127.0.0.1:30000");
        assert_eq!(nodes[0].admin.as_ref().map(|admin| admin.port), Some(27_217));
        assert_eq!(nodes[1].admin, None);
        assert!(nodes[2].storage && nodes[0].labels.contains_key("zone"));
        assert_eq!(node_called(&nodes, Some("n3")), Ok(2));
        assert!(node_called(&nodes, Some("n4")).expect_err("unknown").to_string().contains("n1, n2, n3"));
        assert!(node_called(&nodes, None).expect_err("several").to_string().contains("--node"));
    }

    #[test]
    fn an_unknown_field_does_not_hide_other_mistakes() {
        let text = THREE.replace("data =", "dota =").replace("peer =", "pier =").replace("n3", "n1");
        let lines: Vec<usize> = mistakes(&text).into_iter().map(|(line, _)| line).collect();
        assert_eq!(lines, [8, 15, 18]);
    }

    #[test]
    fn every_mistake_is_reported_with_its_line() {
        let (line, sentence) = mistake_in("data = \"data/n1\"", "dota = \"data/n1\"");
        assert!(line == 8 && sentence.contains("unknown field 'dota'"), "{line} {sentence}");
        let (line, sentence) = mistake_in("\"n2\"", "\"n1\"");
        assert!(
            line == 13 && sentence.contains("node name 'n1' is already used on line 6"),
            "{line} {sentence}"
        );
        let (line, sentence) = mistake_in("127.0.0.1:30000", "127.0.0.1:27017");
        assert!(line == 15 && sentence.contains("is already used on line 7"), "{line} {sentence}");
        let (line, sentence) = mistake_in("replication_factor = 3", "replication_factor = 5");
        assert!(line == 3 && sentence.contains("role 'storage' is only 3"), "{line} {sentence}");
        let (line, sentence) = mistake_in("[\"storage\", \"router\"]", "[\"storage\", \"arbiter\"]");
        assert!(line == 20 && sentence.contains("'arbiter' is not a role"), "{line} {sentence}");
        let (line, sentence) = mistake_in("\"router\"", "\"witness\"");
        assert!(line == 20 && sentence.contains("cannot have the role 'storage'"), "{line} {sentence}");
        let (line, sentence) = mistake_in("\"storage\"", "\"witness\"");
        assert!(line == 3 && sentence.contains("role 'storage' is only 2"), "{line} {sentence}");
        let (line, sentence) = mistake_in("127.0.0.1:27018", "10.0.0.1:27018");
        assert!(line == 14 && sentence.contains("insecure = true"), "{line} {sentence}");
        let (line, sentence) = mistake_in("127.0.0.1:27217", "10.0.0.1:27217");
        assert!(line == 9 && sentence.contains("insecure = true"), "{line} {sentence}");
        let (line, sentence) = mistake_in("127.0.0.1:27217", "127.0.0.1:27117");
        assert!(line == 9 && sentence.contains("is already used on line 6"), "{line} {sentence}");
        let (line, sentence) = mistake_in("127.0.0.1:27019", "nonsense:port");
        assert!(line == 19 && sentence.contains("nonsense:port"), "{line} {sentence}");
    }

    #[test]
    fn nodes_on_several_machines_need_authentication_and_a_shared_secret() {
        let reachable = THREE.replace("127.0.0.1", "10.0.0.1");
        for (options, expected) in [
            ("auth = true", false),
            ("cluster_secret_file = 'secret'", false),
            ("auth = true\ncluster_secret_file = 'secret'", true),
            ("insecure = true", true),
        ] {
            assert_eq!(parse(&format!("{options}\n{reachable}")).is_ok(), expected, "{options}");
        }
    }

    #[test]
    fn nodes_that_listen_on_all_addresses_are_told_apart_by_their_host_names() {
        let node =
            |name, host| format!("[[nodes]]\nname = '{name}'\nlisten = '0.0.0.0'\nadvertise = '{host}'\n");
        let file = |second| format!("insecure = true\n{}{}", node("n1", "db1.invalid"), node("n2", second));
        let (_, nodes) = parse(&file("db2.invalid")).expect("valid");
        assert_eq!(nodes[1].reached_at, "db2.invalid:27117");
        assert!(mistakes(&file("db1.invalid"))[0].1.contains("'db1.invalid:27017' is already used"));
        let (line, sentence) = mistakes(&file("0.0.0.0")).remove(0);
        assert!(line == 9 && sentence.contains("cannot advertise"), "{line} {sentence}");
        let (_, nodes) = parse(&THREE.replace("127.0.0.1:27019", "localhost:27019")).expect("valid");
        assert_eq!(nodes[2].reached_at, "localhost:27119");
    }

    #[test]
    fn only_nodes_of_one_machine_need_different_data_directories() {
        let node = |name, at| format!("[[nodes]]\nname = '{name}'\nlisten = '{at}'\ndata = '/data'\n");
        let file = |first, second| format!("insecure = true\n{}{}", node("n1", first), node("n2", second));
        assert!(parse(&file("10.0.0.1:27017", "10.0.0.2:27017")).is_ok());
        for (first, second) in [("10.0.0.1:27017", "10.0.0.1:27018"), ("127.0.0.2:27017", "localhost:27018")]
        {
            let (line, sentence) = mistakes(&file(first, second)).remove(0);
            assert!(line == 9 && sentence.contains("is already used on line 5"), "{line} {sentence}");
        }
    }

    #[test]
    fn a_size_is_a_number_or_has_a_unit() {
        let (file, _) =
            parse("cache_bytes = 7\nrequest_memory = '1GiB'\ndisk_reserve_bytes = '0'").expect("valid");
        let sizes = [file.cache_bytes, file.request_memory, file.disk_reserve_bytes];
        assert_eq!(sizes.map(|size| size.expect("given").0), [7, 1 << 30, 0]);
        let wrong = mistakes("cache_bytes = -1\nrequest_memory = 'much'");
        assert!(
            wrong.len() == 2 && wrong.iter().all(|(_, sentence)| sentence.contains("is no size")),
            "{wrong:?}"
        );
    }

    #[test]
    fn all_mistakes_are_reported() {
        let text = THREE.replace("\"n2\"", "\"n1\"").replace("127.0.0.1:27019", "127.0.0.1:27017");
        assert_eq!(mistakes(&text).iter().map(|(line, _)| *line).collect::<Vec<_>>(), [13, 19]);
    }
}
