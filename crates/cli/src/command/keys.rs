//! `psdb keys PREFIX`: lists keys in ascending order.

use bson::{Document, doc};

use super::kv::{self, KvTarget};
use crate::failure::Failure;
use crate::output;
use crate::request;

/// List the keys that start with a prefix, in ascending order.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  psdb keys\n  psdb keys user:\n  psdb keys user: --values")]
pub(super) struct Arguments {
    #[command(flatten)]
    store: KvTarget,
    /// The prefix [default: all keys].
    #[arg(default_value = "")]
    prefix: String,
    /// Also print the values, after a tab.
    #[arg(long)]
    values: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let store = arguments.store.open()?;
    let mut options = doc! { "sort": { "_id": 1 } };
    if !arguments.values {
        options.insert("projection", doc! { "_id": 1 });
    }
    let mut cursor =
        store.cursor(request::find(&store.collection, prefix_range(&arguments.prefix), options)).await?;
    while let Some(document) = cursor.next().await? {
        let key = document.get_str("_id").unwrap_or_default();
        match document.get("value").filter(|_| arguments.values) {
            Some(value) => output::say_data(format!("{key}\t{}", kv::text(value)))?,
            None => output::say_data(key)?,
        }
    }
    Ok(())
}

/// A filter for the strings that start with `prefix`: from the prefix to the first string after them.
fn prefix_range(prefix: &str) -> Document {
    let mut range = doc! { "$gte": prefix };
    if let Some(end) = successor(prefix) {
        range.insert("$lt", end);
    }
    doc! { "_id": range }
}

/// The smallest string after all that start with `prefix`; `None` if there is no such string.
fn successor(prefix: &str) -> Option<String> {
    let mut chars: Vec<char> = prefix.chars().collect();
    while let Some(last) = chars.pop() {
        // The range of characters does not include surrogates.
        if let Some(next) = (last..=char::MAX).nth(1) {
            chars.push(next);
            return Some(chars.into_iter().collect());
        }
    }
    None
}
