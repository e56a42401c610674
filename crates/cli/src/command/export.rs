//! `psdb export`: writes a collection to a file or a pipe. A file is replaced only if the export succeeds.

use std::io::Write;
use std::path::PathBuf;

use bson::{Document, doc};
use client::Client;
use interchange::{FileName, Format, WriteOptions, Writer, Written};

use super::file_options::one_of;
use super::input;
use super::output_file::OutputFile;
use super::snapshot_cursor::SnapshotCursor;
use crate::collection::Collection;
use crate::connection::{ServerArgs, split_namespace};
use crate::failure::Failure;
use crate::output;

/// Number of documents in a batch.
const BATCH_DOCUMENTS: u32 = 1000;

/// Write a collection as JSON lines, a JSON array, CSV, TSV, an Excel workbook or BSON.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb export geo.cities --file cities.jsonl\n  \
    psdb export geo.cities --filter '{country: \"IS\"}' --format csv --columns name,population\n  \
    psdb export shop.orders --file orders.xlsx          # text stays text in a spreadsheet\n  \
    psdb export shop.orders --canonical > orders.jsonl   # keeps the width of every number")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// DATABASE.COLLECTION.
    namespace: String,
    /// The file to write, which is compressed if its name ends with .gz or .zst; "-" is standard output.
    #[arg(long, short, default_value = "-")]
    file: PathBuf,
    /// The format [default: by the file's extension, otherwise JSON lines].
    #[arg(long, value_parser = one_of(Format::NAMES))]
    format: Option<Format>,
    /// Export only the documents that match.
    #[arg(long, default_value = "{}", value_name = "JSON")]
    filter: String,
    /// The sort order.
    #[arg(long, value_name = "JSON")]
    sort: Option<String>,
    /// Write canonical Extended JSON, in which every number keeps its type.
    #[arg(long)]
    canonical: bool,
    /// CSV and workbooks: the fields to write, as in name,address.city,items.0.sku [default: all fields; the rows then wait in
    /// $TMPDIR until the last document is read].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    columns: Vec<String>,
    /// CSV and workbooks: write a nested document as one cell of JSON, and allow field names such as "a.b". Import the file with --flat.
    #[arg(long, conflicts_with = "columns")]
    flat: bool,
    /// CSV: write no apostrophe before text that a spreadsheet would run as a formula, such as =1+1, and no zero after 1.125.
    #[arg(long)]
    verbatim: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let (database, collection) = split_namespace(&arguments.namespace)?;
    let filter = input::document(&arguments.filter, "--filter")?;
    let options = write_options(&arguments)?;
    let client = arguments.target.connect()?;
    let mut command = doc! { "find": collection, "filter": filter, "batchSize": BATCH_DOCUMENTS };
    if let Some(sort) = &arguments.sort {
        command.insert("sort", input::document(sort, "--sort")?);
    }
    let total = Collection::new(&client, database, collection).count(Document::new()).await?;
    let mut cursor = SnapshotCursor::open(&client, database, command).await?;

    if total == 0 && !exists(&client, database, collection).await? {
        return Err(Failure::refused(format!("there is no collection {}", arguments.namespace)));
    }

    let named = |error| Failure::from(error).context(arguments.file.display());
    let to_file = arguments.file.as_os_str() != "-";
    let file = to_file.then(|| OutputFile::create(&arguments.file)).transpose().map_err(named)?;
    let out: Box<dyn Write> = match &file {
        Some(file) => Box::new(file.writer().map_err(named)?),
        None => Box::new(std::io::stdout().lock()),
    };
    let format = options.format;
    let mut writer = Writer::new(out, options)?;
    let bar = output::progress(Some(total), "{bar:40} {pos}/{len} documents, {rate}");
    let mut written = 0u64;
    while let Some(document) = cursor.next().await? {
        writer.write(document)?;
        written += 1;
        bar.inc(1);
    }
    bar.finish_and_clear();
    let Written { as_text, column_warnings } = writer.finish()?;
    file.map_or(Ok(()), OutputFile::finish).map_err(named)?;
    column_warnings.iter().chain(&as_text).for_each(|sentence| output::warn(format!("warning: {sentence}")));
    if format.is_table() {
        let tables = if format.is_delimited() { "CSV and TSV" } else { "workbooks" };
        output::warn(format!(
            "note: {tables} lose some types; for an exact copy, use --canonical JSON or a .bson file"
        ));
    }
    output::warn(output::documents(written));
    Ok(())
}

/// Whether there is a collection or a view with this name. Whoever may read it may ask this.
async fn exists(client: &Client, database: &str, name: &str) -> Result<bool, Failure> {
    let command = doc! { "listCollections": 1, "filter": { "name": name }, "nameOnly": true, "authorizedCollections": true };
    Ok(client.open_cursor(database, command).await?.next().await?.is_some())
}

/// The format is the given one, or that of the file's name. A name that promises what cannot be written is refused.
fn write_options(arguments: &Arguments) -> Result<WriteOptions, Failure> {
    let name = FileName::of(&arguments.file);
    // Excel does not open a workbook without macros under that name.
    let has_macros =
        arguments.file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("xlsm"));
    let unwritable =
        name.foreign.or(has_macros.then_some("Macro-enabled Excel")).filter(|_| arguments.format.is_none());
    if let Some(format) = unwritable {
        return Err(Failure::usage(format!(
            "{format} files are not written; use a name with .csv, .tsv, .xlsx, .jsonl, .json or .bson, perhaps with .gz or .zst after it"
        )));
    }
    Ok(WriteOptions {
        format: arguments.format.or(name.format).unwrap_or(Format::Jsonl),
        compression: name.compression,
        canonical: arguments.canonical,
        columns: arguments.columns.clone(),
        flat: arguments.flat,
        verbatim: arguments.verbatim,
    })
}
