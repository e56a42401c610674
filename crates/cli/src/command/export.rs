//! `psdb export`: writes a collection to a file or a pipe. A file is replaced only if the export succeeds.

use std::io::{BufWriter, Write};
use std::path::PathBuf;

use bson::{Bson, Document, doc};
use client::Client;

use super::input;
use super::kv;
use super::load::Format;
use super::output_file::OutputFile;
use super::snapshot_cursor::SnapshotCursor;
use crate::collection::Collection;
use crate::connection::{Target, split_namespace};
use crate::failure::Failure;
use crate::literal::json;
use crate::output;

/// Number of documents in a batch, and of those from which the CSV columns are determined.
const BATCH_DOCUMENTS: u32 = 1000;

/// Write a collection as JSON lines, a JSON array or CSV.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb export geo.cities --file cities.jsonl\n  \
    psdb export geo.cities --filter '{country: \"IS\"}' --format csv --columns name,population\n  \
    psdb export shop.orders --canonical > orders.jsonl   # keeps the width of every number")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// DATABASE.COLLECTION.
    namespace: String,
    /// The file to write; "-" is standard output.
    #[arg(long, short, default_value = "-")]
    file: PathBuf,
    /// The format [default: by the file's extension, otherwise JSON lines].
    #[arg(long)]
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
    /// CSV: the fields to write, dotted for nested ones [default: the fields of the first documents].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    columns: Vec<String>,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let (database, collection) = split_namespace(&arguments.namespace)?;
    let filter = input::document(&arguments.filter, "--filter")?;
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
    let mut writer = Writer::new(&arguments, Box::new(BufWriter::new(out)));
    let bar = output::progress(Some(total), "{bar:40} {pos}/{len} documents, {rate}");
    let mut written = 0u64;
    while let Some(document) = cursor.next().await? {
        writer.write(document)?;
        written += 1;
        bar.inc(1);
    }
    bar.finish_and_clear();
    writer.finish()?;
    file.map_or(Ok(()), OutputFile::finish).map_err(named)?;
    output::warn(output::documents(written));
    Ok(())
}

/// Whether there is a collection or a view with this name. Whoever may read it may ask this.
async fn exists(client: &Client, database: &str, name: &str) -> Result<bool, Failure> {
    let command = doc! { "listCollections": 1, "filter": { "name": name }, "nameOnly": true, "authorizedCollections": true };
    Ok(client.open_cursor(database, command).await?.next().await?.is_some())
}

struct Writer {
    out: Box<dyn Write>,
    format: Format,
    form: json::Form,
    columns: Vec<String>,
    /// CSV: the header's columns and the fields found after the header was written. Empty if the user specified the
    /// columns.
    known_columns: Vec<String>,
    /// CSV: documents that wait until the columns are known.
    waiting: Vec<Document>,
    header_written: bool,
    records: u64,
}

impl Writer {
    fn new(arguments: &Arguments, out: Box<dyn Write>) -> Writer {
        let by_name = match arguments.file.extension().and_then(|extension| extension.to_str()) {
            Some("csv") => Format::Csv,
            Some("json") => Format::Json,
            _ => Format::Jsonl,
        };
        Writer {
            out,
            format: arguments.format.unwrap_or(by_name),
            form: if arguments.canonical { json::Form::Canonical } else { json::Form::Relaxed },
            columns: arguments.columns.clone(),
            known_columns: Vec::new(),
            waiting: Vec::new(),
            header_written: false,
            records: 0,
        }
    }

    fn write(&mut self, document: Document) -> Result<(), Failure> {
        match self.format {
            Format::Jsonl => writeln!(self.out, "{}", json::document_line(&document, self.form))?,
            Format::Json => {
                let separator = if self.records == 0 { "[\n" } else { ",\n" };
                write!(self.out, "{separator}{}", json::document_line(&document, self.form))?;
            }
            Format::Csv if self.columns.is_empty() && self.waiting.len() < BATCH_DOCUMENTS as usize => {
                self.waiting.push(document);
            }
            Format::Csv => {
                self.flush_waiting()?;
                if !self.known_columns.is_empty() {
                    collect_columns(&document, "", &mut self.known_columns);
                }
                self.write_row(&document)?;
            }
        }
        self.records += 1;
        Ok(())
    }

    fn finish(mut self) -> Result<(), Failure> {
        match self.format {
            Format::Jsonl => {}
            Format::Json if self.records == 0 => writeln!(self.out, "[]")?,
            Format::Json => writeln!(self.out, "\n]")?,
            Format::Csv => self.flush_waiting()?,
        }
        self.out.flush()?;
        let late = self.known_columns.get(self.columns.len()..).unwrap_or_default();
        if !late.is_empty() {
            output::warn(format!(
                "fields that the first {BATCH_DOCUMENTS} documents lack were omitted, see --columns: {}",
                late.join(", ")
            ));
        }
        Ok(())
    }

    /// Determines the columns, and writes the header and the waiting documents.
    fn flush_waiting(&mut self) -> Result<(), Failure> {
        let waiting = std::mem::take(&mut self.waiting);
        if self.columns.is_empty() {
            waiting.iter().for_each(|document| collect_columns(document, "", &mut self.columns));
            self.known_columns.clone_from(&self.columns);
        }
        if !self.header_written && !self.columns.is_empty() {
            self.header_written = true;
            let header = self.columns.clone();
            self.write_cells(&header)?;
        }
        waiting.iter().try_for_each(|document| self.write_row(document))
    }

    fn write_row(&mut self, document: &Document) -> Result<(), Failure> {
        let cells: Vec<String> = self.columns.iter().map(|column| cell(document, column)).collect();
        self.write_cells(&cells)
    }

    fn write_cells(&mut self, cells: &[String]) -> Result<(), Failure> {
        let mut row = csv::WriterBuilder::new().from_writer(Vec::new());
        row.write_record(cells).map_err(Failure::refused)?;
        let bytes = row.into_inner().map_err(Failure::refused)?;
        self.out.write_all(&bytes)?;
        Ok(())
    }
}

/// Adds the dotted names of `document`'s fields that are not in `columns` yet.
fn collect_columns(document: &Document, prefix: &str, columns: &mut Vec<String>) {
    for (name, value) in document {
        let path = format!("{prefix}{name}");
        match value {
            Bson::Document(inner) if !inner.is_empty() => {
                collect_columns(inner, &format!("{path}."), columns)
            }
            _ if columns.contains(&path) => {}
            _ => columns.push(path),
        }
    }
}

/// Formats the field at a dotted path as a cell. Dates and ids are written without a type.
fn cell(document: &Document, path: &str) -> String {
    match lookup(document, path) {
        None | Some(Bson::Null) => String::new(),
        Some(Bson::ObjectId(id)) => id.to_hex(),
        Some(Bson::DateTime(when)) => when.try_to_rfc3339_string().unwrap_or_default(),
        Some(value) => kv::text(value),
    }
}

fn lookup<'d>(document: &'d Document, path: &str) -> Option<&'d Bson> {
    if let Some(value) = document.get(path) {
        return Some(value);
    }
    let (parent, rest) = path.split_once('.')?;
    lookup(document.get_document(parent).ok()?, rest)
}
