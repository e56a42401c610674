//! Connects to a server, for every subcommand that needs one.
//!
//! The password of a user comes from `--password`, the connection string, the environment, or a prompt. It is never part of
//! a message.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;

use bson::{Bson, Document, doc};
use client::{Client, ClientError, ConnectionString, TokenSource};
use console::Term;
use protocol::sasl::OIDC;

use crate::address::{AddressArguments, encode};
use crate::failure::Failure;
use crate::{secrets, waiting};

/// The variable with the server, if no argument names one.
const URI_VARIABLE: &str = "PSDB_URI";
/// The variable with the password of the user.
const PASSWORD_VARIABLE: &str = "PSDB_PASSWORD";
/// The variables with a token for `MONGODB-OIDC`, and with the name of a file that has one.
const TOKEN_VARIABLE: &str = "PSDB_OIDC_TOKEN";
const TOKEN_FILE_VARIABLE: &str = "PSDB_OIDC_TOKEN_FILE";
/// The variable with the name server for the records of `mongodb+srv://`, if that is not the system's.
const NAME_SERVER_VARIABLE: &str = "PSDB_NAME_SERVER";
const DNS_PORT: u16 = 53;
/// The variable with the private port of the node whose init script is running. Such scripts expect it at `localhost:27017`.
pub(crate) const INIT_PORT_VARIABLE: &str = "PSDB_INITDB_PORT";
/// The variable with the port of that node after its init scripts, for the jobs that they have left in the background.
pub(crate) const SERVING_PORT_VARIABLE: &str = "PSDB_INITDB_SERVING_PORT";

/// The options for the address, the user and TLS, shared by all subcommands that need a server.
#[derive(clap::Args, Clone)]
pub struct ServerArgs {
    #[command(flatten)]
    address: AddressArguments,
    #[command(flatten)]
    tls: TlsArguments,
    #[command(flatten)]
    user: SignInArguments,
}

/// The options of a subcommand that prints what a server reports.
#[derive(clap::Args)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    pub(crate) target: ServerArgs,
    /// Print one JSON document.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The options for signing in. Their other names are those of `mongosh`.
#[derive(clap::Args, Clone)]
struct SignInArguments {
    /// Sign in as this user. The password is read from PSDB_PASSWORD, or you are asked for it.
    #[arg(long, short, value_name = "NAME")]
    username: Option<String>,
    /// The password for signing in. Other users of the machine can see it while the command starts, so prefer PSDB_PASSWORD.
    #[arg(long = "password", short = 'p', value_name = "PASSWORD")]
    sign_in_password: Option<Option<String>>,
    /// The database of the user [default: that of the connection string, or admin].
    #[arg(long, visible_alias = "authenticationDatabase", value_name = "NAME")]
    authentication_database: Option<String>,
    /// SCRAM-SHA-256, SCRAM-SHA-1, MONGODB-X509, or MONGODB-OIDC with PSDB_OIDC_TOKEN
    /// [default: the best one for the user's password].
    #[arg(long, alias = "authenticationMechanism", value_name = "NAME")]
    authentication_mechanism: Option<String>,
    /// Sign in with the identity provider's token in this file. It is read again when the token has expired.
    #[arg(long, value_name = "FILE", conflicts_with = "sign_in_password")]
    oidc_token_file: Option<PathBuf>,
}

impl ServerArgs {
    /// Creates a client for the servers. Its first command connects.
    pub fn connect(&self) -> Result<Client, Failure> {
        Ok(Client::new(self.options()?))
    }

    /// The connection string, with the user and the password.
    pub fn options(&self) -> Result<ConnectionString, Failure> {
        self.resolve(None)
    }

    /// The same with the argument of the shell, which is an address or a database.
    pub fn options_for(&self, argument: Option<&str>) -> Result<ConnectionString, Failure> {
        self.address.refuse_ambiguous(argument, std::env::var(URI_VARIABLE).is_ok())?;
        self.resolve(argument)
    }

    /// The same for `mongosh`, where one word is always a database, and an address without a port may have `--port`.
    pub fn options_for_mongosh(mut self, argument: Option<&str>) -> Result<ConnectionString, Failure> {
        let has_only_port = self.address.port.is_some() && self.address.host.is_none();
        let Some(address) =
            argument.filter(|word| has_only_port && word.contains(['.', '/']) && !word.contains("://"))
        else {
            return self.resolve(argument);
        };
        let (host, database) =
            address.split_once('/').map_or((address, None), |(host, database)| (host, Some(database)));
        self.address.host = Some(host.to_owned());
        self.resolve(database)
    }

    fn resolve(&self, argument: Option<&str>) -> Result<ConnectionString, Failure> {
        self.tls.tls_cert_key.as_deref().inspect(|path| secrets::check_file(path));
        let variable = std::env::var(URI_VARIABLE).ok();
        let address = self.address.resolve(argument, variable.as_deref())?;
        let mut options = self.user.sign_in_to(&self.tls.add_to(&address.uri))?;
        options.database = address.database.or(options.database);
        options.wait_observer = Some(waiting::observer(&options));
        Ok(options)
    }
}

impl SignInArguments {
    /// Parses a connection string and adds the user and the password.
    fn sign_in_to(&self, uri: &str) -> Result<ConnectionString, Failure> {
        let option =
            |name, value: &Option<String>| Some(format!("{name}={}", encode(value.as_ref()?.as_bytes())));
        let mechanism =
            self.authentication_mechanism.clone().or(self.oidc_token_file.as_ref().map(|_| OIDC.to_owned()));
        let added =
            [option("authSource", &self.authentication_database), option("authMechanism", &mechanism)];
        let mut options = parse_uri(&with_options(uri, &added))?;
        // A person gets an answer at once. A script that has just started a node can ask to wait.
        options.waits_for_start = uri.to_lowercase().contains("serverselectiontimeoutms=");
        if let Some(path) = &self.oidc_token_file {
            if !options.uses_token() {
                return Err(Failure::usage(format!("--oidc-token-file is only for the mechanism {OIDC}")));
            }
            options.set_token(token_file(path.clone()));
        }
        if let Some(name) = &self.username {
            options.set_user(name.clone());
        }
        if self.sign_in_password.is_some() && options.user().is_none() {
            return Err(Failure::usage("--password is for signing in, and needs --username"));
        }
        if let Some(Some(password)) = &self.sign_in_password {
            options.set_password(password.clone());
        }
        if options.lacks_password() {
            let user = options.user().unwrap_or_default();
            let password = match std::env::var(PASSWORD_VARIABLE) {
                Ok(password) => password,
                Err(_) => ask_password(user)?,
            };
            options.set_password(password);
        }
        Ok(options)
    }
}

fn ask_password(user: &str) -> Result<String, Failure> {
    let missing = || Failure::usage(format!("the password of {user} is missing; set {PASSWORD_VARIABLE}"));
    if !Term::stderr().is_term() {
        return Err(missing());
    }
    let password = ask_secret(&format!("Password of {user}: "))?;
    if password.is_empty() { Err(missing()) } else { Ok(password) }
}

/// Asks for a secret at the terminal, without showing what is typed.
pub fn ask_secret(prompt: &str) -> Result<String, Failure> {
    let terminal = Term::stderr();
    terminal.write_str(prompt)?;
    Ok(terminal.read_secure_line()?)
}

/// The options for TLS. Each is also an option of the connection string. Their other names are those of `mongosh`.
#[derive(clap::Args, Clone, Debug, Default)]
struct TlsArguments {
    /// Connect with TLS.
    #[arg(long)]
    tls: bool,
    /// Trust the servers whose certificates the authorities in this PEM file have signed [default: those that the system
    /// trusts].
    #[arg(long, alias = "tlsCAFile", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Send the certificate in this PEM file, which also has its private key.
    #[arg(long, alias = "tlsCertificateKeyFile", value_name = "FILE")]
    tls_cert_key: Option<PathBuf>,
    /// Accept any certificate. Anyone on the network can then pose as the server.
    #[arg(long, alias = "tlsAllowInvalidCertificates")]
    tls_allow_invalid_certificates: bool,
    /// Accept a trusted certificate that is for another host.
    #[arg(long, alias = "tlsAllowInvalidHostnames")]
    tls_allow_invalid_hostnames: bool,
}

impl TlsArguments {
    /// Adds the options to a connection string.
    fn add_to(&self, uri: &str) -> String {
        let file = |name: &str, path: &Option<PathBuf>| {
            path.as_ref().map(|path| format!("{name}={}", encode(path.as_os_str().as_encoded_bytes())))
        };
        let flag = |name: &str, is_set: bool| is_set.then(|| format!("{name}=true"));
        let options = [
            flag("tls", self.tls),
            file("tlsCAFile", &self.tls_ca),
            file("tlsCertificateKeyFile", &self.tls_cert_key),
            flag("tlsAllowInvalidCertificates", self.tls_allow_invalid_certificates),
            flag("tlsAllowInvalidHostnames", self.tls_allow_invalid_hostnames),
        ];
        with_options(uri, &options)
    }
}

/// Appends options, each of them `NAME=VALUE`, to a connection string.
fn with_options(uri: &str, options: &[Option<String>]) -> String {
    let after_scheme = uri.split_once("://").map_or(uri, |(_, rest)| rest);
    match Vec::from_iter(options.iter().flatten().map(String::as_str)).join("&") {
        options if options.is_empty() => uri.to_owned(),
        options if uri.contains('?') => format!("{uri}&{options}"),
        options if after_scheme.contains('/') => format!("{uri}?{options}"),
        options => format!("{uri}/?{options}"),
    }
}

/// Creates a client for the servers in `uri`. Its first command connects.
pub fn connect(uri: &str) -> Result<Client, Failure> {
    Ok(Client::new(parse_uri(uri)?))
}

/// A connection string of a command that has two, for which one variable cannot hold the password. It is asked for if it is missing.
pub fn prompted_options(uri: &str) -> Result<ConnectionString, Failure> {
    let mut options = parse_uri(uri)?;
    if options.lacks_password() {
        let user = options.user().unwrap_or_default();
        let password =
            ask_password(user).map_err(|_| Failure::usage(format!("the password of {user} is missing")))?;
        options.set_password(password);
    }
    options.wait_observer = Some(waiting::observer(&options));
    Ok(options)
}

/// Parses a connection string, or just HOST:PORT.
fn parse_uri(uri: &str) -> Result<ConnectionString, Failure> {
    let uri = if uri.contains("://") { uri.to_owned() } else { format!("mongodb://{uri}") };
    let mut options = ConnectionString::parse_with(&uri, name_server()?).map_err(|error| match error {
        ClientError::Unreachable(reason) => Failure::unreachable(reason),
        error => Failure::usage(format!("the connection string is not valid: {error}")),
    })?;
    options
        .warnings
        .iter()
        .for_each(|warning| crate::output::warn(format!("psdb: in the connection string, {warning}")));
    redirect_init_script(&mut options);
    if options.uses_token()
        && let Some(token) = token_of_environment()
    {
        options.set_token(token);
    }
    Ok(options)
}

fn token_of_environment() -> Option<TokenSource> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    variable(TOKEN_FILE_VARIABLE)
        .map(|path| token_file(path.into()))
        .or_else(|| variable(TOKEN_VARIABLE).map(TokenSource::Text))
}

fn token_file(path: PathBuf) -> TokenSource {
    secrets::check_file(&path);
    TokenSource::File(path)
}

fn redirect_init_script(options: &mut ConnectionString) {
    let port = |name| std::env::var(name).ok()?.parse::<u16>().ok();
    if let Some(private) = port(INIT_PORT_VARIABLE)
        && let [only] = options.hosts.as_mut_slice()
        && matches!((only.host.as_str(), only.port), ("localhost" | "127.0.0.1" | "::1" | "0.0.0.0", 27_017))
    {
        match port(SERVING_PORT_VARIABLE)
            .filter(|_| TcpStream::connect((Ipv4Addr::LOCALHOST, private)).is_err())
        {
            Some(serving) => only.port = serving,
            None => (only.host, only.port, options.direct) = ("127.0.0.1".to_owned(), private, true),
        }
    }
}

fn name_server() -> Result<Option<SocketAddr>, Failure> {
    let text = std::env::var(NAME_SERVER_VARIABLE).ok().filter(|text| !text.is_empty());
    let address =
        text.map(|text| text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, DNS_PORT))));
    address.transpose().map_err(|_| {
        Failure::usage(format!("{NAME_SERVER_VARIABLE} must be an IP address, with or without a port"))
    })
}

/// The names of all databases.
pub async fn database_names(client: &Client) -> Result<Vec<String>, ClientError> {
    let reply = client.run_command("admin", doc! { "listDatabases": 1, "nameOnly": true }).await?;
    let databases = reply.get_array("databases").into_iter().flatten().filter_map(Bson::as_document);
    Ok(names(databases))
}

/// The names of a database's collections.
pub async fn collection_names(client: &Client, database: &str) -> Result<Vec<String>, ClientError> {
    let command = crate::request::list_collections().command;
    Ok(names(&client.open_cursor(database, command).await?.collect().await?))
}

fn names<'d>(documents: impl IntoIterator<Item = &'d Document>) -> Vec<String> {
    documents.into_iter().filter_map(|document| Some(document.get_str("name").ok()?.to_owned())).collect()
}

/// Splits `DATABASE.COLLECTION` at its first dot.
pub fn split_namespace(namespace: &str) -> Result<(&str, &str), Failure> {
    match namespace.split_once('.') {
        Some((database, collection)) if !database.is_empty() && !collection.is_empty() => {
            Ok((database, collection))
        }
        _ => Err(Failure::usage(format!(
            "{namespace:?} is not a namespace; write DATABASE.COLLECTION, for example shop.users"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_for_tls_are_added_to_any_connection_string() {
        let options = TlsArguments { tls: true, tls_ca: Some("a b.pem".into()), ..TlsArguments::default() };
        for (uri, expected) in [
            ("host:1", "host:1/?tls=true&tlsCAFile=a%20b.pem"),
            ("mongodb://host/shop", "mongodb://host/shop?tls=true&tlsCAFile=a%20b.pem"),
            ("mongodb://host/?w=1", "mongodb://host/?w=1&tls=true&tlsCAFile=a%20b.pem"),
        ] {
            assert_eq!(options.add_to(uri), expected);
        }
        assert_eq!(TlsArguments::default().add_to("host"), "host");
    }
}
