//! Runs `tests/scripts` on two shards, with pages of two hits. Each command is a name and a document in the shell's syntax.

use std::error::Error;
use std::path::Path;

use bson::{Bson, Document, doc};
use document::metadata::MetadataField;

use crate::collection::{Collection, Row, id_of};
use crate::json::{parse, show};

#[test]
fn scripts() -> Result<(), Box<dyn Error>> {
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts"))? {
        goldenscript::run(
            &mut Collection::new(&doc! { "mappings": { "dynamic": true } }, 2)?,
            entry?.path(),
        )?;
    }
    Ok(())
}

impl goldenscript::Runner for Collection {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &goldenscript::Command,
        _: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let (name, argument) = command.name.split_once(' ').ok_or("a command needs an argument")?;
        let Bson::Document(argument) = parse(argument)? else {
            return Err("the argument must be a document".into());
        };
        Ok(execute(self, name, argument).unwrap_or_else(|failure| format!("error: {failure}")))
    }
}

fn execute(collection: &mut Collection, name: &str, argument: Document) -> segments::Result<String> {
    let hits = |format: fn(&Row) -> String| {
        collection
            .search(&argument, usize::MAX, 2)
            .map(|rows| format!("[{}]", Vec::from_iter(rows.iter().map(format)).join(", ")))
    };
    match name {
        "index" => *collection = Collection::new(&argument, 2)?,
        "put" => collection.put(&[argument]),
        "delete" => collection.delete(id_of(&argument)),
        "synonym" => collection.synonyms.push(argument),
        "ids" => return hits(|row| row.id.to_string()),
        "scores" => return hits(|row| format!("{}: {:.4}", row.id, row.score)),
        "documents" => return hits(|row| show(&row.document.clone().into())),
        "highlights" => return hits(highlights),
        "meta" => return Ok(show(&collection.meta(&argument)?.into())),
        _ => panic!("unknown command {name}"),
    }
    Ok(String::new())
}

fn highlights(row: &Row) -> String {
    let documents = |list: Option<&Bson>| {
        Vec::from_iter(
            list.and_then(Bson::as_array).into_iter().flatten().filter_map(Bson::as_document).cloned(),
        )
    };
    let mut text = format!("{}:", row.id);
    for passage in documents(row.metadata.get(MetadataField::SearchHighlights)) {
        text.extend([" ", passage.get_str("path").expect("a path"), "="]);
        for part in documents(passage.get("texts")) {
            let mark = if part.get("type") == Some(&"hit".into()) { "*" } else { "" };
            text.extend([mark, part.get_str("value").expect("a value"), mark]);
        }
    }
    text
}
