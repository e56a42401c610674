//! Tests of connection strings, in `scripts/connection_string`.

use std::error::Error;

use client::ConnectionString;
use goldenscript::Context;

use crate::support::run_scripts;

#[test]
fn connection_string_scripts() {
    run_scripts("connection_string", || ConnectionStrings);
}

/// `parse URI` prints the hosts and all options that differ from the defaults.
struct ConnectionStrings;

impl goldenscript::Runner for ConnectionStrings {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &goldenscript::Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let text = arguments.next_pos().ok_or("a connection string")?;
        let outcome = ConnectionString::parse(text).map(|parsed| show(&parsed));
        Ok(outcome.unwrap_or_else(|error| format!("refused: {error}")))
    }
}

fn show(parsed: &ConnectionString) -> String {
    let fields = |of: &ConnectionString| {
        [
            ("database", format!("{:?}", of.database)),
            ("direct", of.direct.to_string()),
            ("load balanced", of.load_balanced.to_string()),
            ("selection", format!("{:?}", of.server_selection_timeout)),
            ("connect", format!("{:?}", of.connect_timeout)),
            ("socket", format!("{:?}", of.socket_timeout)),
            ("pool", of.pool_size.to_string()),
            ("name", of.app_name.clone()),
            ("retry writes", of.retry_writes.to_string()),
            ("retry reads", of.retry_reads.to_string()),
            ("read from", format!("{:?}", of.read_preference)),
            ("w", format!("{:?}", of.write_concern)),
            ("compressors", format!("{:?}", of.compressors)),
            ("tls", format!("{:?}", of.tls)),
            ("user", format!("{:?}", of.user())),
            ("warnings", format!("{:?}", of.warnings)),
            ("lacks password", of.lacks_password().to_string()),
        ]
    };
    let plain = fields(&ConnectionString::parse("mongodb://host").expect("valid"));
    let chosen = fields(parsed).into_iter().zip(plain).filter(|(chosen, plain)| chosen != plain);
    let hosts: Vec<String> = parsed.hosts.iter().map(ToString::to_string).collect();
    let chosen = chosen.map(|((name, value), _)| format!("{name} {value}"));
    [hosts.join(" ")].into_iter().chain(chosen).collect::<Vec<_>>().join("; ")
}
