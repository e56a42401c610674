//! Where `psdb watch` begins: at a time, after a token, or after the token in a file.
//!
//! The file has one line, which `--resume-after` also accepts. Always holds: it is replaced as a whole, and only if it had a token or
//! was empty.

use std::io::{ErrorKind, Write};
use std::path::Path;

use bson::{Bson, DateTime, Document, doc};

use crate::command::output_file::OutputFile;
use crate::failure::Failure;
use crate::literal;

/// Parses the `_id` of an event, or only its `_data`.
pub(in crate::command) fn token(text: &str) -> Result<Document, String> {
    let text = text.trim();
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(doc! { "_data": text });
    }
    let parsed = literal::parse_document(text).ok().filter(|token| token.keys().eq(["_data"]));
    parsed.ok_or_else(|| {
        "this is not a resume token; use the _id of an event, or the digits in its _data".to_owned()
    })
}

/// A time of `--since`.
#[derive(Clone, Copy)]
pub(super) struct Since {
    time: bson::Timestamp,
    is_date: bool,
}

impl Since {
    /// The timestamp in a cluster whose timestamps may be far from its wall clocks, because these were once wrong.
    pub(super) async fn timestamp(self, client: &client::Client) -> Result<bson::Timestamp, Failure> {
        if !self.is_date {
            return Ok(self.time);
        }
        // Only a session is told the timestamp.
        let id = bson::Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: vec![0; 16] };
        let hello = client.run_command("admin", doc! { "hello": 1, "lsid": { "id": id } }).await?;
        let clocks = hello.get_timestamp("operationTime").ok().zip(hello.get_datetime("localTime").ok());
        let ahead_ms =
            clocks.map(|(time, wall)| (i64::from(time.time) * 1000).saturating_sub(wall.timestamp_millis()));
        let ahead_ms =
            ahead_ms.filter(|ms| ms.saturating_abs() > base::limits::CLOCK_AHEAD_MS_MAX).unwrap_or(0);
        let seconds = (i64::from(self.time.time) + ahead_ms.div_euclid(1000)).max(0);
        Ok(bson::Timestamp { time: u32::try_from(seconds).unwrap_or(u32::MAX), ..self.time })
    }
}

/// Parses an age, a date, or `Timestamp(SECONDS, COUNTER)`.
pub(super) fn time(text: &str) -> Result<Since, String> {
    let is_date = !matches!(literal::parse(text), Ok(Bson::Timestamp(_)));
    time_before(text, DateTime::now().timestamp_millis()).map(|time| Since { time, is_date })
}

fn time_before(text: &str, now_ms: i64) -> Result<bson::Timestamp, String> {
    if let Ok(Bson::Timestamp(time)) = literal::parse(text) {
        return Ok(time);
    }
    let ms = literal::time::moment_before(text, now_ms)?;
    let time = base::Timestamp::from_millis(ms);
    Ok(bson::Timestamp { time: time.seconds, increment: time.counter })
}

/// The token in a file. `None` if the file is missing or empty. Fails if the file cannot be written.
pub(super) fn load(path: &Path) -> Result<Option<Document>, Failure> {
    // Find this out before any event is printed.
    OutputFile::create(path).map_err(|error| failure(path, error))?;
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failure(path, error)),
        Ok(text) if text.trim().is_empty() => Ok(None),
        Ok(text) => token(&text).map(Some).map_err(|error| failure(path, error)),
    }
}

/// Replaces the token in a file.
pub(super) fn save(path: &Path, token: &Document) -> Result<(), Failure> {
    let line = literal::json::document_line(token, literal::json::Form::Relaxed) + "\n";
    let write = || {
        let file = OutputFile::create(path)?;
        file.writer()?.write_all(line.as_bytes())?;
        file.finish()
    };
    write().map_err(|error| failure(path, error))
}

fn failure(path: &Path, error: impl std::fmt::Display) -> Failure {
    Failure::refused(error).context(format!("the token file {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_an_age_a_date_or_a_timestamp() {
        let seconds = |text| time_before(text, 1_000_000_000).map(|time| time.time).ok();
        for (text, expected) in [
            ("90s", 999_910),
            ("10m", 999_400),
            ("2h", 992_800),
            ("1d", 913_600),
            ("4000000000d", 0),
            ("1970-01-02T00:00:01Z", 86_401),
            ("Timestamp(7, 1)", 7),
        ] {
            assert_eq!(seconds(text), Some(expected), "{text}");
        }
        for wrong in ["", "m", "-5m", "1.5h", "yesterday", "\")"] {
            assert_eq!(seconds(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_token_is_a_document_or_its_digits() {
        for text in ["82AB\n", "{\"_data\":\"82AB\"}\n", "{_data: '82AB'}"] {
            assert_eq!(token(text), Ok(doc! { "_data": "82AB" }), "{text}");
        }
        for wrong in ["", "82XY", "{}", "{_id: {_data: '82AB'}}"] {
            assert!(token(wrong).is_err(), "{wrong}");
        }
    }
}
