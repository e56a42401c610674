//! Where a node gets its master keys: a file, or the output of a command. Each line is a key, and the first is the current one.
//!
//! Invariants: only 32 bytes in hexadecimal or base64 count as a key, so that no error message of a command ever becomes one. No message
//! quotes a line, or the command, which may have a token.

use std::io::Read;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use base64::Engine;
use storage::MasterKey;
use storage::encryption::SECRET_BYTES;

use crate::Failure;

const TEXT_BYTES_MAX: u64 = 16 << 10;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const COMMAND_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// See the module's comment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A file.
    File(PathBuf),
    /// A command for `/bin/sh`.
    Command(String),
}

impl KeySource {
    /// The source of at most one of two options.
    pub fn of(file: Option<PathBuf>, command: Option<String>) -> Option<KeySource> {
        file.map(KeySource::File).or(command.map(KeySource::Command))
    }

    /// The keys for a change while the node runs.
    pub(crate) fn read_again(&self) -> Result<Vec<MasterKey>, String> {
        match self {
            // A pipe would block for ever.
            KeySource::File(path) if path.exists() && !path.is_file() => {
                Err(format!("{} is no regular file, so it is read only at a start", path.display()))
            }
            _ => self.read(),
        }
    }

    /// At least one key. Blocks.
    fn read(&self) -> Result<Vec<MasterKey>, String> {
        let keys = match self {
            KeySource::File(path) => {
                let text = std::fs::File::open(path)
                    .and_then(read_text)
                    .map_err(|error| format!("cannot be read: {error}"));
                return text
                    .and_then(|text| parse(&text))
                    .map_err(|what| format!("the key file {} {what}", path.display()));
            }
            KeySource::Command(command) => keys_of_command(command),
        };
        keys.map_err(|what| format!("the key command {what}"))
    }
}

/// The keys of a source, or none without one.
pub(crate) fn master_keys(source: Option<&KeySource>) -> Result<Vec<MasterKey>, Failure> {
    match source {
        None => Ok(Vec::new()),
        Some(file @ KeySource::File(_)) => file.read().map_err(Failure::Options),
        // A key service may be back at the next start.
        Some(command) => command.read().map_err(Failure::Start),
    }
}

/// Runs it twice: one that generates a key instead of fetching it would lose all data at the next start.
fn keys_of_command(command: &str) -> Result<Vec<MasterKey>, String> {
    let (keys, again) = (parse(&run(command, COMMAND_TIMEOUT)?)?, parse(&run(command, COMMAND_TIMEOUT)?)?);
    match keys.first().map(MasterKey::id) == again.first().map(MasterKey::id) {
        true => Ok(keys),
        false => {
            Err("prints another key each time: it must fetch a stored key, and not generate one".to_owned())
        }
    }
}

/// Its errors go to those of this process.
fn run(command: &str, timeout: Duration) -> Result<Vec<u8>, String> {
    let failed = |error| format!("cannot be run: {error}");
    // Other users see the arguments of a process, but not its variables.
    let mut child = Command::new("/bin/sh")
        .args(["-c", r#"eval "unset PSDB_RUN; $PSDB_RUN""#])
        .env("PSDB_RUN", command)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let (output, began) = (child.stdout.take().expect("it is piped"), Instant::now());
    let reading = std::thread::Builder::new().spawn(|| read_text(output)).map_err(failed)?;
    while began.elapsed() < timeout {
        match child.try_wait().map_err(failed)? {
            Some(status) if !status.success() => return Err(format!("has failed ({status})")),
            Some(_) if reading.is_finished() => {
                return reading.join().expect("reading does not panic").map_err(failed);
            }
            _ => std::thread::sleep(COMMAND_POLL_INTERVAL),
        }
    }
    child.kill().and_then(|()| child.wait()).map_err(failed)?;
    Err(format!("has not ended within {} seconds", timeout.as_secs()))
}

fn read_text(source: impl Read) -> std::io::Result<Vec<u8>> {
    let mut text = Vec::new();
    source.take(TEXT_BYTES_MAX + 1).read_to_end(&mut text).map(|_| text)
}

fn parse(text: &[u8]) -> Result<Vec<MasterKey>, String> {
    const ADVICE: &str =
        "a key is 32 random bytes as text in hexadecimal or base64, such as 'psdb config secret FILE' writes";
    if text.len() as u64 > TEXT_BYTES_MAX {
        return Err(format!("gives more than {TEXT_BYTES_MAX} bytes: {ADVICE}"));
    }
    let text = String::from_utf8_lossy(text).replace("\r\n", "\n");
    let lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}').trim()).zip(1..);
    let keys = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')).map(|(line, number)| {
        secret(line).map(MasterKey::new).ok_or_else(|| format!("gives no key in line {number}: {ADVICE}"))
    });
    Some(keys.collect::<Result<Vec<_>, _>>()?)
        .filter(|keys| !keys.is_empty())
        .ok_or_else(|| format!("gives no key: {ADVICE}"))
}

fn secret(line: &str) -> Option<[u8; SECRET_BYTES]> {
    let digit = |digit: u8| char::from(digit).to_digit(16).map(|value| value as u8);
    let bytes = match line.len() == 2 * SECRET_BYTES {
        true => line
            .as_bytes()
            .as_chunks()
            .0
            .iter()
            .map(|&[high, low]| Some(digit(high)? << 4 | digit(low)?))
            .collect(),
        false => base64::engine::general_purpose::STANDARD.decode(line).ok(),
    };
    bytes?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(keys: Result<Vec<MasterKey>, String>) -> Result<Vec<String>, String> {
        Ok(keys?.iter().map(|key| key.id().to_string()).collect())
    }

    #[test]
    fn a_key_is_the_same_however_it_was_saved_and_nothing_else_is_a_key() {
        let (hex, id) = ("ff".repeat(32), MasterKey::new([255; 32]).id().to_string());
        let text = format!("\u{feff}{hex}\r\n\n# older\r {} \n{}8=", hex.to_uppercase(), "/".repeat(42));
        assert_eq!(ids(parse(text.as_bytes())), Ok(vec![id; 3]));
        for text in [
            String::new(),
            hex[1..].to_owned(),
            format!("{hex}0"),
            format!("{hex}\nnull"),
            "g".repeat(64),
            format!("{hex}\n").repeat(300),
        ] {
            assert!(ids(parse(text.as_bytes())).is_err_and(|refusal| !refusal.contains("ffff")), "{text}");
        }
    }

    #[test]
    fn a_command_is_neither_among_the_arguments_of_its_shell_nor_passed_on() {
        let printed = run(": token; cat /proc/$$/cmdline; env", COMMAND_TIMEOUT).expect("it runs");
        let printed = String::from_utf8_lossy(&printed);
        assert!(printed.starts_with("/bin/sh") && !printed.contains(": token"), "{printed}");
    }

    #[test]
    fn a_command_must_succeed_in_time_and_repeat_its_key() {
        assert_eq!(ids(keys_of_command("printf %064d 0")), ids(Ok(vec![MasterKey::new([0; 32])])));
        for (command, reason) in
            [("printf %064d 0; exit 3", "has failed"), ("printf %064d $$", "another key"), ("true", "no key")]
        {
            assert!(
                ids(keys_of_command(command)).is_err_and(|refusal| refusal.contains(reason)),
                "{command}"
            );
        }
        assert!(
            run("exec sleep 600", Duration::from_millis(50))
                .is_err_and(|refusal| refusal.contains("has not ended"))
        );
    }
}
