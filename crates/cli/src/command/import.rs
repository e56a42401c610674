//! `psdb import`: loads a file or a pipe into a collection.
//!
//! With `--drop`, the input is read twice: once to check it, and then to load it. So the collection is dropped only for an
//! input that can be read to its end, and the import needs no privilege but those to drop and to insert.

use std::fs::File;
use std::io::{BufRead, BufReader, Seek};
use std::os::fd::AsFd;
use std::path::PathBuf;

use flate2::bufread::MultiGzDecoder;

use super::column_types::{self, ColumnType};
use super::load::{Format, LoadOptions, load};
use super::records::{self, Record};
use crate::collection::Collection;
use crate::connection::{Target, split_namespace};
use crate::failure::Failure;

/// Size of the input buffer, in bytes.
const BUFFER_BYTES: usize = 1024 * 1024;
/// The first bytes of data that gzip has compressed.
const GZIP_START: [u8; 2] = [0x1f, 0x8b];

/// Load JSON lines, a JSON array, Extended JSON or CSV into a collection.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb import geo.cities --file data/cities.jsonl\n  \
    psdb import shop.orders --file orders.csv --drop\n  \
    curl -s https://example.com/items.json | psdb import shop.items --format json\n\n\
    Refused records are reported on standard error with the reason and their number (for JSON lines: their line), \
    and the exit code is then 1.")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// DATABASE.COLLECTION.
    namespace: String,
    /// The file to read, which may be compressed with gzip; "-" is standard input.
    #[arg(long, short, default_value = "-")]
    file: PathBuf,
    /// The format [default: by the file's extension or the first character].
    #[arg(long)]
    format: Option<Format>,
    /// Number of documents in an insert.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    batch: u32,
    /// Replace the collection, with its indexes and options, if the input can be read to its end. A pipe is copied to a
    /// temporary file first.
    #[arg(long)]
    drop: bool,
    /// Stop at the first refused record.
    #[arg(long)]
    stop_on_error: bool,
    /// CSV: the names of the columns, if the file has no header.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    columns: Vec<String>,
    /// CSV: import all values as strings.
    #[arg(long)]
    no_types: bool,
    /// CSV: types of columns, as in zip:string,price:decimal. The types are string, int, long, double, decimal, bool, date
    /// and auto [default: string if there is text in the first rows of the column, otherwise auto].
    #[arg(long, value_delimiter = ',', value_name = "COLUMN:TYPE", value_parser = column_types::parse)]
    types: Vec<(String, ColumnType)>,
    /// CSV: the character between cells, or "tab".
    #[arg(long, default_value = ",", value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: u8,
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] => Ok(*byte),
        _ => Err("give one ASCII character, or \"tab\""),
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let (database, collection) = split_namespace(&arguments.namespace)?;
    let collection = Collection::new(&arguments.target.connect()?, database, collection);
    let named = |error| Failure::from(error).context(arguments.file.display());
    let mut file = match arguments.file.as_os_str() == "-" {
        true => File::from(std::io::stdin().as_fd().try_clone_to_owned()?),
        false => File::open(&arguments.file).map_err(named)?,
    };
    if arguments.drop {
        file = check(&arguments, file).map_err(|failure| Failure {
            message: format!("{}\n{} was not changed.", failure.message, arguments.namespace),
            ..failure
        })?;
        collection.drop().await?;
    }
    let Input { reader, bytes, options } = open(&arguments, file)?;
    load(reader, bytes, collection, options).await
}

/// The uncompressed input, and how to load it.
struct Input {
    reader: Box<dyn BufRead + Send>,
    /// Its length, if that is known.
    bytes: Option<u64>,
    options: LoadOptions,
}

fn open(arguments: &Arguments, file: File) -> Result<Input, Failure> {
    let metadata = file.metadata()?;
    let mut bytes = metadata.is_file().then_some(metadata.len());
    let mut reader: Box<dyn BufRead + Send> = Box::new(BufReader::with_capacity(BUFFER_BYTES, file));
    if reader.fill_buf()?.starts_with(&GZIP_START) {
        reader = Box::new(BufReader::with_capacity(BUFFER_BYTES, MultiGzDecoder::new(reader)));
        bytes = None;
    }
    let format = match arguments.format {
        Some(format) => format,
        None => detect(arguments, reader.as_mut())?,
    };
    let options = LoadOptions {
        format,
        batch: arguments.batch as usize,
        stop_on_error: arguments.stop_on_error,
        columns: arguments.columns.clone(),
        infer_types: !arguments.no_types,
        types: arguments.types.clone(),
        delimiter: arguments.delimiter,
    };
    Ok(Input { reader, bytes, options })
}

/// Reads the whole input, and returns a file from which it can be read again. Fails if the load would not reach its end, or if
/// its last record is invalid: that is how a truncated file ends, and one of another format.
fn check(arguments: &Arguments, mut file: File) -> Result<File, Failure> {
    if !file.metadata()?.is_file() {
        let copied = tempfile::tempfile().and_then(|mut copy| {
            std::io::copy(&mut file, &mut copy)?;
            copy.rewind().map(|()| copy)
        });
        file = copied
            .map_err(|error| Failure::from(error).context("cannot copy the input to a temporary file"))?;
    }
    let start = file.stream_position()?;
    let Input { reader, options, .. } = open(arguments, file.try_clone()?)?;
    let mut invalid = None;
    records::read(reader, &options, &mut |Record { number, document, .. }| {
        invalid = document.err().map(|reason| format!("record {number}: {reason}"));
        invalid.is_none() || !options.stop_on_error
    })?;
    if let Some(reason) = invalid {
        return Err(Failure::refused(reason));
    }
    file.seek(std::io::SeekFrom::Start(start))?;
    Ok(file)
}

/// Determines the format by the file's extension, or else by the first character.
fn detect(arguments: &Arguments, input: &mut dyn BufRead) -> Result<Format, Failure> {
    let name = arguments.file.to_string_lossy();
    let extension = name.trim_end_matches(".gz").rsplit_once('.').map(|(_, extension)| extension);
    match extension {
        Some("csv") => return Ok(Format::Csv),
        Some("jsonl" | "ndjson") => return Ok(Format::Jsonl),
        _ => {}
    }
    let first = input.fill_buf()?.iter().copied().find(|byte| !byte.is_ascii_whitespace());
    Ok(match first {
        Some(b'[') => Format::Json,
        _ if extension == Some("json") => Format::Json,
        _ => Format::Jsonl,
    })
}
