//! `psdb insert`: inserts documents from the command line or standard input.

use bson::Bson;
use interchange::{Encoding, FileName, Format, ReadOptions, Reader, Source};

use super::input;
use super::load::{LoadOptions, load};
use crate::collection::Collection;
use crate::connection::{ServerArgs, split_namespace};
use crate::failure::Failure;
use crate::request;

/// Insert documents, given as arguments or as JSON lines on standard input.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb insert shop.users '{name: \"Ada\", born: ISODate(\"1815-12-10\")}'\n  \
    psdb insert shop.users '{_id: 1}' '{_id: 2}'\n  \
    jq -c '.items[]' big.json | psdb insert shop.items")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// DATABASE.COLLECTION.
    namespace: String,
    /// The documents [default: read JSON lines from standard input].
    json: Vec<String>,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    if arguments.json.is_empty() {
        return from_stdin(&arguments).await;
    }
    let mut documents = Vec::new();
    for text in &arguments.json {
        match input::value(text, "document")? {
            Bson::Array(many) => documents.extend(many),
            document @ Bson::Document(_) => documents.push(document),
            _ => return Err(Failure::usage(format!("{text} is not a document"))),
        }
    }
    let build = |collection: &str| request::insert(collection, documents, true);
    input::send(&arguments.target, &arguments.namespace, build).await
}

async fn from_stdin(arguments: &Arguments) -> Result<(), Failure> {
    let (database, collection) = split_namespace(&arguments.namespace)?;
    let collection = Collection::new(&arguments.target.connect()?, database, collection);
    let options = ReadOptions {
        format: Some(Format::Jsonl),
        encoding: Some(Encoding::UTF_8),
        records: Some(".".to_owned()),
        ..ReadOptions::default()
    };
    let reader = Reader::open(Source::from_pipe(Box::new(std::io::stdin())), FileName::default(), &options)?;
    load(reader, collection, LoadOptions { stop_on_error: true, ..LoadOptions::default() }).await
}
