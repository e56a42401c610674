//! `psdb reshard`: changes the shard key or the number of shards of a collection, and shows the progress.

use bson::{Document, doc};
use client::Client;

use super::{input, reshard_progress, reshard_suggestion};
use crate::collection::Collection;
use crate::connection::{ServerArgs, split_namespace};
use crate::failure::Failure;
use crate::output;
use crate::table;

/// Change the shard key or the number of shards of a collection.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb reshard shop.orders --suggest    show which shard key fits\n  \
    psdb reshard shop.orders --key '{customer: 1}' --shards 12 --unique-ids\n  \
    psdb reshard shop.orders --shards 24\n  \
    psdb reshard shop.orders              show the progress\n  \
    psdb reshard shop.orders --pause\n  \
    psdb reshard shop.orders --abort")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// DATABASE.COLLECTION.
    namespace: String,
    /// The new shard key, as in {customer: 1} [default: the current one].
    #[arg(long, value_name = "JSON")]
    key: Option<String>,
    /// The number of shards [default: the current one, or one for each node if the collection is not sharded].
    #[arg(long, value_name = "N")]
    shards: Option<u32>,
    /// Keep _id unique over all shards under any key; =false ends that [default: the current rule].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    unique_ids: Option<bool>,
    /// Place documents by this field, which applications cannot notice. With _id by none, and with auto as PSDB chooses.
    #[arg(long, value_name = "FIELD", conflicts_with_all = ["key", "shards", "unique_ids", "abort", "pause", "resume", "suggest"])]
    place_by: Option<String>,
    /// Abort the current reshard: the collection keeps its shards.
    #[arg(long, conflicts_with_all = ["key", "shards", "unique_ids", "pause", "resume"])]
    abort: bool,
    /// Pause the current reshard.
    #[arg(long, conflicts_with_all = ["key", "shards", "unique_ids", "resume"])]
    pause: bool,
    /// Resume the paused reshard.
    #[arg(long, conflicts_with_all = ["key", "shards", "unique_ids"])]
    resume: bool,
    /// Compare shard keys by the recent operations, and show the command for the best one. Changes nothing.
    #[arg(long, conflicts_with_all = ["key", "shards", "unique_ids", "abort", "pause", "resume"])]
    suggest: bool,
    /// With --suggest: consider only the operations of the last N minutes [default: a day].
    #[arg(long, value_name = "N", requires = "suggest", conflicts_with_all = ["key", "shards", "unique_ids", "abort", "pause", "resume"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1440))]
    minutes: Option<u32>,
    /// Print the progress or the suggestion as one JSON document.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let client = arguments.target.connect()?;
    let namespace = arguments.namespace.as_str();
    if arguments.suggest {
        return reshard_suggestion::show(&client, namespace, arguments.minutes, arguments.json).await;
    }
    if let Some(field) = &arguments.place_by {
        return place(&client, namespace, field).await;
    }
    let (command, outcome) = match (arguments.abort, arguments.pause, arguments.resume) {
        (true, _, _) => (doc! { "abortReshardCollection": namespace }, "keeps its shards"),
        (_, true, _) => (doc! { "psdbReshard": namespace, "pause": true }, "is paused until --resume"),
        (_, _, true) => (doc! { "psdbReshard": namespace, "resume": true }, "is being resharded"),
        _ if arguments.key.is_none() && arguments.shards.is_none() && arguments.unique_ids.is_none() => {
            return show(&client, &arguments).await;
        }
        _ => return reshard(&client, &arguments).await,
    };
    // These commands also succeed if there is no reshard.
    running_reshard(&reshard_progress::status(&client).await?, namespace)?;
    client.run_command("admin", command).await?;
    output::say(format!("{namespace} {outcome}"))
}

async fn place(client: &Client, namespace: &str, field: &str) -> Result<(), Failure> {
    if field == "auto" {
        client.run_command("admin", doc! { "psdbReshard": namespace, "automaticKey": true }).await?;
        return output::say(format!("PSDB chooses how {namespace} is placed"));
    }
    warn_of_missing_fields(client, namespace, &doc! { field: 1 }).await?;
    reshard_progress::run(client, namespace, doc! { "psdbReshard": namespace, "placementKey": field })
        .await?;
    output::say(format!("{namespace} is placed by {field}"))
}

async fn reshard(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let namespace = arguments.namespace.as_str();
    let key = match &arguments.key {
        Some(key) => {
            let key = input::document(key, "--key")?;
            warn_of_missing_fields(client, namespace, &key).await?;
            key
        }
        None => {
            let current = sharding(client, namespace).await?;
            current.get_document("key").cloned().unwrap_or_else(|_| doc! { "_id": "hashed" })
        }
    };
    let command = |name: &str| {
        let mut command = doc! { name: namespace, "key": key.clone() };
        if let Some(shards) = arguments.shards {
            command.insert("numInitialChunks", i64::from(shards));
        }
        if let Some(unique_ids) = arguments.unique_ids {
            command.insert("uniqueIds", unique_ids);
        }
        command
    };
    let first = match arguments.shards.filter(|_| arguments.key.is_none() && arguments.unique_ids.is_none()) {
        Some(shards) => doc! { "psdbReshard": namespace, "shards": i64::from(shards) },
        None => command("reshardCollection"),
    };
    match reshard_progress::run(client, namespace, first).await {
        Err(error) if error.code() == Some(base::Code::NAMESPACE_NOT_SHARDED) => {
            reshard_progress::run(client, namespace, command("shardCollection")).await
        }
        other => other,
    }?;
    let shards = shard_count(&reshard_progress::status(client).await?, namespace);
    let shards = if shards == 1 { "1 shard".to_owned() } else { format!("{shards} shards") };
    let has_unique_ids = match arguments.unique_ids {
        Some(unique_ids) => unique_ids,
        // The user need not be allowed to read `config`.
        None => sharding(client, namespace).await.is_ok_and(|now| now.contains_key("uniqueIds")),
    };
    let ids = if has_unique_ids { ", and _id is unique over all shards" } else { "" };
    output::say(format!("{namespace} has {shards} by {key}{ids}"))
}

/// Warns of fields of the key that the first documents do not have: usually, the name is misspelt.
async fn warn_of_missing_fields(client: &Client, namespace: &str, key: &Document) -> Result<(), Failure> {
    const SAMPLE: i32 = 1_000;
    let (database, collection) = split_namespace(namespace)?;
    for field in key.keys() {
        let types = doc! { "$group": { "_id": { "$type": format!("${field}") } } };
        let command =
            doc! { "aggregate": collection, "pipeline": [{ "$limit": SAMPLE }, types], "cursor": {} };
        // An administrator need not be allowed to read documents.
        let Ok(cursor) = client.open_cursor(database, command).await else { continue };
        if cursor.collect().await? == [doc! { "_id": "missing" }] {
            output::warn(format!(
                "warning: no document in a sample of {namespace} has the field {field:?}, so it cannot distribute them"
            ));
        }
    }
    Ok(())
}

/// The entry of a collection in `config.collections`. Empty if it is not sharded.
async fn sharding(client: &Client, namespace: &str) -> Result<Document, Failure> {
    let found = Collection::new(client, "config", "collections").find_one(doc! { "_id": namespace }).await?;
    Ok(found.unwrap_or_default())
}

fn shard_count(status: &Document, namespace: &str) -> usize {
    super::status::documents(status, "shards")
        .filter(|shard| shard.get_str("collection").is_ok_and(|name| name == namespace))
        .count()
}

fn running_reshard<'s>(status: &'s Document, namespace: &str) -> Result<&'s Document, Failure> {
    reshard_progress::find_reshard(status, namespace)
        .ok_or_else(|| Failure::refused(format!("{namespace} is not being resharded")))
}

async fn show(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let status = reshard_progress::status(client).await?;
    let reshard = running_reshard(&status, &arguments.namespace)?;
    let progress = reshard_progress::progress(&status, reshard);
    if arguments.json {
        let mut shown = reshard.clone();
        shown.extend(doc! {
            "documents": progress.documents, "documentsTotal": progress.documents_total,
            "bytes": progress.bytes, "bytesTotal": progress.bytes_total,
        });
        return output::json_line(&shown);
    }
    let count = |number: i64| output::grouped(u64::try_from(number).unwrap_or(0));
    let row = vec![
        arguments.namespace.clone(),
        reshard_progress::phase(reshard),
        format!("{} of {}", count(progress.documents), count(progress.documents_total)),
        format!("{} of {}", count(progress.bytes), count(progress.bytes_total)),
    ];
    output::say(table::rows(&["collection", "phase", "documents", "bytes"], &[row], output::table_width()))
}
