//! Reads and writes the files in which people exchange documents: JSON, delimited text, BSON dumps and Excel workbooks.
//!
//! A [`Reader`] finds the compression and the format from the content. It reads a table twice: first to choose one type for each
//! column, then to convert the rows. Its memory does not grow with the number of records. If the input has several plausible readings,
//! it passes on no record, and names the options for each one ([`Doubt`]). A [`Writer`] writes what a reader reads back.
//!
//! This crate knows no server and no command line. No input makes it panic. `docs/use/IMPORT.md` states the rules.

// What the caller chooses, and what it is told.
mod options;
mod doubt;
mod problem;
mod warning;
mod name;

// From a file to text.
mod source;
mod buffer;
mod zip;
mod zip_writer;
mod packing;
mod encoding;

// From text to values.
mod raw;
mod number;
mod date;
mod formula;
mod words;

// The formats.
mod record;
mod dump;
mod json;
mod table;
mod excel;

// Whole files.
mod detect;
mod reader;
mod selection;
mod writer;

pub use doubt::{Doubt, Reading};
pub use encoding::decode_text;
pub use name::{Compression, FileName};
pub use options::{
    ColumnType, DateOrder, DecimalMark, Encoding, Format, MergedCells, Quotes, ReadOptions, RowKind, Spacing,
};
pub use problem::{Error, Problem, Setting};
pub use reader::Reader;
pub use record::Record;
pub use source::Source;
pub use table::Column;
pub use writer::{WriteOptions, Writer, Written};
