//! The functions of the host that need no session: conversions of values, files, and facts about the process.

use std::fs::{self, File};
use std::io::{self, Read, Write};

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use jiff::Timestamp;
use md5::{Digest, Md5};
use protocol::literal::construct;
use ring::digest;

use super::value::{self, Stop, from_integer};
use crate::connection::ask_secret;
use crate::literal::time::LOCAL_ZONE;
use crate::literal::{self, json, print};
use crate::{output, table};

const FILE_BYTES_MAX: u64 = 512 << 20;
const RANDOM_BYTES_MAX: i32 = 16 << 20;

/// Calls a function by its name.
pub(super) fn call(name: &str, arguments: &[Bson]) -> Result<Bson, Stop> {
    Ok(match (name, arguments) {
        ("construct", [Bson::String(class), rest @ ..]) => construct(class, Some(rest.to_vec()))?,
        ("parse", [Bson::String(text)]) => literal::parse(text).map_err(|error| error.to_string())?,
        ("format", [data]) => value::format(data).into(),
        ("copy", [data]) => data.clone(),
        ("areEqual", [left, right]) => (left == right).into(),
        ("areIntegers", all) => all.iter().all(|data| matches!(data, Bson::Int32(_) | Bson::Int64(_))).into(),
        ("line", [data]) => print::line(data).into(),
        ("json", [data]) => json::line(data, json::Form::Relaxed).into(),
        ("canonicalJson", [data]) => json::line(data, json::Form::Canonical).into(),
        ("harmless", [Bson::String(text)]) => value::harmless(text).into(),
        ("printable", [Bson::String(text)]) => print::printable(text).into(),
        ("table", [Bson::Array(rows)]) => {
            let rows =
                rows.iter().map(|row| row.as_document().cloned().unwrap_or_else(|| doc! { "value": row }));
            table::documents(&Vec::from_iter(rows), output::table_width()).to_string().into()
        }
        ("bsonsize", [Bson::Document(fields)]) => {
            from_integer(fields.to_vec().map_err(|error| error.to_string())?.len() as i64)
        }
        ("encode", [Bson::String(text)]) => binary(text.as_bytes().to_vec()),
        ("decode", [Bson::Binary(data)]) => String::from_utf8_lossy(&data.bytes).into_owned().into(),
        ("digest", [Bson::String(algorithm), Bson::Binary(data)]) => binary(hash(algorithm, &data.bytes)?),
        ("randomBytes", [Bson::Int32(count @ 0..=RANDOM_BYTES_MAX)]) => {
            binary((0..*count).map(|_| rand::random()).collect())
        }
        ("zoneOffset", [ms]) => {
            let ms = value::as_number(ms).unwrap_or(0.0) as i64;
            let nearest = if ms < 0 { Timestamp::MIN } else { Timestamp::MAX };
            LOCAL_ZONE.to_offset(Timestamp::from_millisecond(ms).unwrap_or(nearest)).seconds().into()
        }
        ("process", []) => process().into(),
        ("password", []) if console::Term::stderr().is_term() => ask_secret("Password: ")?.into(),
        ("password", []) => {
            return Err("there is no terminal to ask for the password; use process.env.NAME"
                .to_owned()
                .into());
        }
        ("file", [Bson::String(operation), Bson::String(path), rest @ ..]) => {
            file(operation, path, rest).map_err(|error| Stop::File(path.clone(), error))?
        }
        _ => return Err(format!("{name} does not take these arguments").into()),
    })
}

fn binary(bytes: Vec<u8>) -> Bson {
    Bson::Binary(Binary { subtype: BinarySubtype::Generic, bytes })
}

fn hash(algorithm: &str, bytes: &[u8]) -> Result<Vec<u8>, String> {
    let algorithm = match algorithm {
        "md5" => return Ok(Md5::digest(bytes).to_vec()),
        "sha1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        "sha256" => &digest::SHA256,
        "sha512" => &digest::SHA512,
        other => {
            return Err(format!("there is no hash {other}; the hashes are md5, sha1, sha256 and sha512"));
        }
    };
    Ok(digest::digest(algorithm, bytes).as_ref().to_vec())
}

fn process() -> Document {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.into())));
    doc! {
        "env": Document::from_iter(variables),
        "argv": Vec::from_iter(::server::command_line::arguments().map(|word| word.to_string_lossy().into_owned())),
        "pid": from_integer(std::process::id().into()),
        "platform": std::env::consts::OS.replace("macos", "darwin"),
        "directory": std::env::current_dir().unwrap_or_default().display().to_string(),
        "hostname": rustix::system::uname().nodename().to_string_lossy().into_owned(),
    }
}

fn file(operation: &str, path: &str, arguments: &[Bson]) -> io::Result<Bson> {
    let done = |()| Bson::Null;
    match (operation, arguments) {
        ("read", []) => read(path).map(binary),
        ("readText", []) => read_text(path).map(Bson::String),
        ("w" | "a" | "wx", [Bson::Binary(data)]) => {
            let mut options = File::options();
            options.write(true).create(true).truncate(operation == "w").append(operation == "a");
            options.create_new(operation == "wx").open(path)?.write_all(&data.bytes).map(done)
        }
        ("list", []) => {
            fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
        }
        ("stat", []) => {
            let facts = fs::metadata(path)?;
            Ok(doc! { "size": facts.len().to_string(), "isFile": facts.is_file(), "isDirectory": facts.is_dir() }.into())
        }
        ("mkdir", [Bson::Boolean(true)]) => fs::create_dir_all(path).map(done),
        ("mkdir", _) => fs::create_dir(path).map(done),
        ("unlink", []) => fs::remove_file(path).map(done),
        _ => Err(io::Error::other(format!("{operation:?} is not supported for files"))),
    }
}

/// The text of a file, which is UTF-8 or has a byte order mark.
pub(super) fn read_text(path: impl AsRef<std::path::Path>) -> io::Result<String> {
    interchange::decode_text(&read(path)?)
}

/// The contents of a file, which must not be endless.
fn read(path: impl AsRef<std::path::Path>) -> io::Result<Vec<u8>> {
    let (file, mut bytes) = (File::open(path)?, Vec::new());
    if file.metadata()?.len() > FILE_BYTES_MAX
        || file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX
    {
        return Err(io::Error::other(format!(
            "the shell reads files of at most {} MiB; use 'psdb import'",
            FILE_BYTES_MAX >> 20
        )));
    }
    Ok(bytes)
}
