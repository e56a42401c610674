//! `psdb doctor`: prints the findings of `psdbDoctor`.

use bson::{Document, doc};
use client::ClientError;

use super::status::{documents, text};
use crate::connection::ReportArgs;
use crate::failure::Failure;
use crate::output;

/// Where the sentences begin, after the state and the check.
const INDENT: usize = 26;

/// List what stands between a cluster and production. Each finding has its remedy.
#[derive(clap::Args)]
#[command(
    after_help = "It checks copies and machines, backups, users, passwords, auditing, encryption, TLS, certificates, disks and clocks, and changes nothing.\n\n\
    Examples:\n  psdb doctor\n  psdb doctor --uri 127.0.0.1:27018 --json\n\n\
    Exit codes: 0 ready, perhaps with warnings; 1 a problem, or something could not be checked; 2 wrong usage; 3 no server answered."
)]
pub(super) struct Arguments {
    #[command(flatten)]
    report: ReportArgs,
    /// For a security review: count warnings as problems, and require an audit log, encryption and a minimum length of passwords.
    #[arg(long)]
    strict: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let command = doc! { "psdbDoctor": 1, "strict": arguments.strict };
    let reply = match arguments.report.target.connect()?.run_command("admin", command).await {
        Err(ClientError::Refused(refusal)) if refusal.message.starts_with("no such command") => {
            return Err(Failure::refused("nothing was checked: this server is not PSDB"));
        }
        reply => reply?,
    };
    let is_ready = reply.get_bool("ready").unwrap_or(false);
    let (summary, findings) = (text(&reply, "summary"), documents(&reply, "findings"));
    let printed = match arguments.report.json {
        true => output::json_line(
            &doc! { "ready": is_ready, "summary": summary, "findings": Vec::from_iter(findings.cloned()) },
        ),
        false => output::say(format!("{summary}\n\n{}", Vec::from_iter(findings.map(describe)).join("\n"))),
    };
    // A reader that closes the output early must not turn the result into a success.
    if is_ready { printed } else { Err(Failure::refused("")) }
}

fn describe(finding: &Document) -> String {
    let state = text(finding, "state").replace("unknown", "not checked");
    let width = output::table_width().saturating_sub(INDENT);
    let mut lines = wrapped(&text(finding, "message"), width);
    lines.extend(wrapped(finding.get_str("remedy").unwrap_or_default(), width));
    let head = format!("{state:11} {}", text(finding, "check"));
    format!("{head:INDENT$}{}", lines.join(&format!("\n{:INDENT$}", "")))
}

fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.len() + word.len() < width) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}
