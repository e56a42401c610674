//! `mongodb+srv://NAME`: SRV records have the hosts, and a TXT record has defaults of options.
//!
//! Follows the MongoDB specification "Initial DNS Seedlist Discovery". Answers of DNS are not authenticated. So every host must be in
//! the domain of the name, and the TXT record cannot change TLS.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_resolver::Resolver;
use hickory_resolver::config::{NameServerConfig, ResolverConfig};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{RData, RecordType};
use uuid::Uuid;

use super::{HostPort, Parts, split_options};
use crate::error::ClientError;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
const TXT_OPTIONS: [&str; 3] = ["authSource", "replicaSet", "loadBalanced"];

/// Replaces the name by its hosts, and adds its options.
pub(super) fn resolve(parts: &mut Parts, name_server: Option<SocketAddr>) -> Result<(), ClientError> {
    let invalid = |message: &str| ClientError::Invalid(message.to_owned());
    let mut take = |option: &str| {
        parts
            .options
            .extract_if(.., |(name, _)| name.eq_ignore_ascii_case(option))
            .last()
            .map(|(_, value)| value)
    };
    let service = take("srvServiceName").unwrap_or_else(|| "mongodb".to_owned());
    let hosts_max = take("srvMaxHosts").map_or(Ok(0), |number| number.parse());
    let hosts_max = hosts_max.map_err(|_| invalid("srvMaxHosts must be a number of hosts"))?;
    if take("directConnection").is_some_and(|value| value != "false") {
        return Err(invalid("directConnection contradicts mongodb+srv://"));
    }
    let name = normalized(&parts.hosts.pop().ok_or_else(|| invalid("a host is missing"))?.host);
    let service = format!("_{service}._tcp.{name}");
    let failed = |reason: &str| ClientError::Unreachable(format!("cannot look up {service}: {reason}"));
    let records = look_up_blocking(&service, &name, name_server).map_err(|reason| failed(&reason))?;
    parts.hosts = hosts(&records, &name).map_err(ClientError::Invalid)?;
    if parts.hosts.is_empty() {
        return Err(failed("it has no SRV record"));
    }
    let mut defaults =
        options(&records).map_err(|problem| invalid(&format!("the TXT record of {name}: {problem}")))?;
    defaults.retain(|(default, _)| !has_option(parts, default));
    parts.options.extend(defaults);
    if hosts_max > 0 {
        if has_option(parts, "replicaSet") {
            return Err(invalid("srvMaxHosts contradicts replicaSet"));
        }
        if parts
            .options
            .iter()
            .any(|(name, value)| name.eq_ignore_ascii_case("loadBalanced") && value == "true")
        {
            return Err(invalid("srvMaxHosts contradicts loadBalanced=true"));
        }
        parts.hosts.sort_by_cached_key(|_| Uuid::new_v4());
        parts.hosts.truncate(hosts_max);
    }
    Ok(())
}

fn has_option(parts: &Parts, option: &str) -> bool {
    parts.options.iter().any(|(name, _)| name.eq_ignore_ascii_case(option))
}

fn normalized(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

fn hosts(records: &[RData], name: &str) -> Result<Vec<HostPort>, String> {
    // A name of one or two labels is its own domain.
    let domain =
        name.split_once('.').map(|(_, parent)| parent).filter(|parent| parent.contains('.')).unwrap_or(name);
    let mut hosts = Vec::new();
    for record in records {
        let RData::SRV(record) = record else { continue };
        let host = normalized(&record.target.to_ascii());
        // An escaped dot does not separate labels.
        if !host.ends_with(&format!(".{domain}")) || host.contains('\\') {
            return Err(format!("an SRV record names the host {host:?}, which is not below {domain}"));
        }
        hosts.push(HostPort { host, port: record.port });
    }
    Ok(hosts)
}

fn options(records: &[RData]) -> Result<Vec<(String, String)>, String> {
    let mut texts = records.iter().filter_map(|record| match record {
        RData::TXT(text) => Some(text.txt_data.concat()),
        _ => None,
    });
    let (text, None) = (texts.next(), texts.next()) else { return Err("there is more than one".to_owned()) };
    let options = split_options(&String::from_utf8_lossy(&text.unwrap_or_default()))?;
    match options.iter().find(|(name, _)| !TXT_OPTIONS.iter().any(|known| known.eq_ignore_ascii_case(name))) {
        Some((name, _)) => Err(format!("it may not have the option {name:?}")),
        None => Ok(options),
    }
}

/// Uses a thread of its own, because that of the caller may belong to a runtime.
fn look_up_blocking(
    service: &str,
    name: &str,
    name_server: Option<SocketAddr>,
) -> Result<Vec<RData>, String> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(|error| error.to_string())?.block_on(async {
            let answer = tokio::time::timeout(LOOKUP_TIMEOUT, look_up(service, name, name_server)).await;
            answer.map_err(|_| "the name server does not answer")?.map_err(|error| error.to_string())
        })
    };
    std::thread::scope(|scope| scope.spawn(run).join()).map_err(|_| "the resolver has failed")?
}

async fn look_up(service: &str, name: &str, name_server: Option<SocketAddr>) -> Result<Vec<RData>, NetError> {
    let builder = match name_server {
        None => Resolver::builder_tokio()?,
        Some(address) => {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            server.connections.iter_mut().for_each(|connection| connection.port = address.port());
            Resolver::builder_with_config(
                ResolverConfig::from_name_servers(vec![server]),
                TokioRuntimeProvider::default(),
            )
        }
    };
    let (resolver, mut records) = (builder.build()?, Vec::new());
    for (name, kind) in [(service, RecordType::SRV), (name, RecordType::TXT)] {
        match resolver.lookup(format!("{name}."), kind).await {
            Err(error) if error.is_no_records_found() => {}
            found => records.extend(found?.answers().iter().map(|record| record.data.clone())),
        }
    }
    Ok(records)
}
