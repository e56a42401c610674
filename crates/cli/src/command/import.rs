//! `psdb import`: loads a file or a pipe into a collection.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;

use flate2::bufread::MultiGzDecoder;

use super::column_types::{self, ColumnType};
use super::load::{Format, LoadOptions, load};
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
    /// Delete the collection first.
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
    let (mut input, mut bytes): (Box<dyn BufRead + Send>, _) = if arguments.file.as_os_str() == "-" {
        (Box::new(BufReader::with_capacity(BUFFER_BYTES, std::io::stdin())), None)
    } else {
        let named = |error| Failure::from(error).context(arguments.file.display());
        let file = File::open(&arguments.file).map_err(named)?;
        let bytes = file.metadata().map_err(named)?.len();
        (Box::new(BufReader::with_capacity(BUFFER_BYTES, file)), Some(bytes))
    };
    if input.fill_buf()?.starts_with(&GZIP_START) {
        input = Box::new(BufReader::with_capacity(BUFFER_BYTES, MultiGzDecoder::new(input)));
        bytes = None;
    }
    let format = match arguments.format {
        Some(format) => format,
        None => detect(&arguments, input.as_mut())?,
    };
    let collection = Collection::new(&arguments.target.connect()?, database, collection);
    if arguments.drop {
        collection.drop().await?;
    }
    let options = LoadOptions {
        format,
        batch: arguments.batch as usize,
        stop_on_error: arguments.stop_on_error,
        columns: arguments.columns,
        infer_types: !arguments.no_types,
        types: arguments.types,
        delimiter: arguments.delimiter,
    };
    load(input, bytes, collection, options).await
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
