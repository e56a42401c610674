//! `psdb ready`: asks a node's `/readyz`, for the health check of a container that has no other program.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::failure::Failure;
use crate::output;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const ANSWER_BYTES_MAX: u64 = 16 << 10;
/// The pause between two questions.
const PAUSE: Duration = Duration::from_millis(100);

/// Ask whether a node serves clients. This needs no password, so it suits health checks.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  psdb ready\n  psdb ready 10.0.0.1:27217 --wait 60\n\n\
    Exit codes: 0 ready; 1 not ready; 2 wrong usage; 3 no server answered.")]
pub(super) struct Arguments {
    /// The node's admin address.
    #[arg(value_name = "HOST:PORT", default_value = "127.0.0.1:27217", value_parser = address)]
    admin: String,
    /// Ask again for up to this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
}

fn address(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok() => {
            Ok(text.to_owned())
        }
        _ => Err("write a host and a port, such as 127.0.0.1:27217".to_owned()),
    }
}

pub(super) async fn run(Arguments { admin, wait }: Arguments) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_secs(wait.into());
    loop {
        match check(&admin).await {
            Ok(()) => return output::say("ready"),
            Err(failure) if Instant::now() >= deadline => return Err(failure),
            Err(_) => sleep(PAUSE).await,
        }
    }
}

async fn check(admin: &str) -> Result<(), Failure> {
    let unanswered = |reason: String| Failure::unreachable(format!("no node answers at {admin}: {reason}"));
    let answer = timeout(ANSWER_TIMEOUT, ask(admin)).await.map_err(|_| unanswered("timed out".to_owned()))?;
    let answer = answer.map_err(|error| unanswered(error.to_string()))?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    match head.strip_prefix("HTTP/").and_then(|rest| rest.split(' ').nth(1)) {
        Some("200") if body.trim() == "ok" => Ok(()),
        Some("503") => {
            Err(Failure::refused(format!("not ready: {}", body.trim().replace(char::is_control, " "))))
        }
        _ => Err(unanswered("this is not an admin address".to_owned())),
    }
}

async fn ask(admin: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(admin).await?;
    // With HTTP/1.0, the answer has no chunks, and ends with the connection.
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}
