//! What the commands of `psdb backup` print at their end, as text or as one JSON document.

use backup::list::{ListedDrop, Listing, Span};
use backup::prune::Pruned;
use backup::restore::{Restored, Tally};
use backup::verify::Verdict;
use backup::{create, restore};
use bson::{DateTime, Document, doc};

use crate::failure::Failure;
use crate::output::{self, grouped};
use crate::size;
use crate::table;

/// Most drops in the text of a listing.
const DROP_LINES_MAX: usize = 20;

/// A millisecond as `--at` takes it.
fn date(ms: i64) -> String {
    DateTime::from_millis(ms).try_to_rfc3339_string().unwrap_or_default()
}

fn print(is_json: bool, document: &Document, lines: impl IntoIterator<Item = String>) -> Result<(), Failure> {
    if is_json { output::json_line(document) } else { lines.into_iter().try_for_each(output::say) }
}

pub(super) fn created(summary: &create::Summary, location: &str, is_json: bool) -> Result<(), Failure> {
    let create::Summary { documents, changes, bytes, newest_ms, is_unfinished, ref damage } = *summary;
    let document = doc! {
        "location": location, "documents": documents.cast_signed(), "changes": changes.cast_signed(), "bytes": bytes.cast_signed(),
        "newest": newest_ms.map(date), "complete": !is_unfinished, "damage": damage,
    };
    let stored = format!(
        "Stored {} and {} ({}) in {location}",
        output::documents(documents),
        if changes == 1 { "1 change".to_owned() } else { format!("{} changes", grouped(changes)) },
        size::shown(bytes)
    );
    print(
        is_json,
        &document,
        [stored].into_iter().chain(newest_ms.map(|ms| format!("It can be restored up to {}", date(ms)))),
    )
}

pub(super) fn listing(
    Listing { spans, drops, skipped, bytes, verified_ms, problems, .. }: &Listing,
    is_json: bool,
) -> Result<(), Failure> {
    let span = |span: &Span| doc! { "from": date(span.from_ms), "until": date(span.until_ms) };
    let gap = |gap: &Span| {
        Some(span(gap).into_iter().chain(doc! { "reason": gap.gap.as_ref()? }).collect::<Document>())
    };
    let dropped = |dropped: &ListedDrop| doc! { "namespace": &dropped.name, "at": date(dropped.at_ms), "token": &dropped.token };
    let document = doc! {
        "periods": Vec::from_iter(spans.iter().filter(|span| span.gap.is_none()).map(span)),
        "gaps": Vec::from_iter(spans.iter().filter_map(gap)),
        "drops": Vec::from_iter(drops.iter().map(dropped)),
        "skipped": skipped, "bytes": bytes.cast_signed(), "problems": problems, "verified": verified_ms.map(date),
    };
    let line = |span: &Span| {
        let verdict =
            span.gap.as_ref().map_or("can be restored".to_owned(), |reason| format!("gap: {reason}"));
        format!("{} to {}  {verdict}", date(span.from_ms), date(span.until_ms))
    };
    let mut lines = Vec::from_iter(spans.iter().map(line));
    lines.push(format!("The files have {}", size::shown(*bytes)));
    lines.push(verified_ms.map_or("They were never verified".to_owned(), |ms| {
        format!("They were last verified at {}", date(ms))
    }));
    lines.extend(skipped.iter().map(|name| format!("{name} has no change log, and is skipped")));
    let hidden = drops.len().saturating_sub(DROP_LINES_MAX);
    lines.extend(
        (hidden > 0).then(|| format!("\n{hidden} earlier drops are listed by --json, or with --namespace")),
    );
    let drop_lines = |dropped: &ListedDrop| {
        format!(
            "\n{} was dropped at {}. To restore it:\n  --before {}",
            dropped.name,
            date(dropped.at_ms),
            dropped.token
        )
    };
    print(
        is_json,
        &document,
        lines.into_iter().chain(drops.iter().skip(hidden).map(drop_lines)).chain(problems.iter().cloned()),
    )
}

pub(super) fn verdict(
    Verdict { files, documents, compared, problems }: &Verdict,
    is_json: bool,
) -> Result<(), Failure> {
    let document = doc! {
        "intact": problems.is_empty(), "files": files.cast_signed(), "documents": documents.cast_signed(),
        "collectionsCompared": compared.cast_signed(), "problems": Vec::from_iter(problems.iter().cloned()),
    };
    let checked = format!(
        "Read {} files and computed {}. Collections compared with the cluster's own count: {compared}",
        grouped(*files),
        output::documents(*documents)
    );
    print(
        is_json,
        &document,
        [checked]
            .into_iter()
            .chain(problems.iter().cloned())
            .chain(problems.is_empty().then(|| "The backup is intact".to_owned())),
    )
}

pub(super) fn pruned(
    Pruned { files, bytes, oldest_ms, .. }: &Pruned,
    is_trial: bool,
    is_json: bool,
) -> Result<(), Failure> {
    let document = doc! { "files": files.cast_signed(), "bytes": bytes.cast_signed(), "oldest": oldest_ms.map(date), "dryRun": is_trial };
    let removed = format!(
        "{} {} files ({})",
        if is_trial { "Would remove" } else { "Removed" },
        grouped(*files),
        size::shown(*bytes)
    );
    print(
        is_json,
        &document,
        [removed]
            .into_iter()
            .chain(oldest_ms.map(|ms| format!("The oldest moment that stays is {}", date(ms)))),
    )
}

pub(super) fn restored(summary: &restore::Summary, is_json: bool) -> Result<(), Failure> {
    let checksum = |tally: Tally| format!("{:016x}", tally.checksum);
    let tally = |tally: Tally| doc! { "documents": tally.documents.cast_signed(), "bytes": tally.bytes.cast_signed(), "checksum": checksum(tally) };
    let collection = |one: &Restored| doc! { "namespace": &one.name, "indexes": one.indexes as i64, "backup": tally(one.stored), "readBack": tally(one.read_back) };
    let restore::Summary { at_ms, collections, views, users_and_roles, skipped } = summary;
    let document = doc! {
        "at": date(*at_ms), "collections": Vec::from_iter(collections.iter().map(collection)), "views": *views as i64,
        "usersAndRoles": *users_and_roles as i64, "skipped": skipped,
    };
    let row = |Restored { name, indexes, stored, read_back }: &Restored| {
        vec![
            name.clone(),
            indexes.to_string(),
            grouped(stored.documents),
            grouped(read_back.documents),
            checksum(*stored),
            checksum(*read_back),
        ]
    };
    let header = ["collection", "indexes", "documents", "read back", "checksum", "read back"];
    let table = table::rows(&header, &Vec::from_iter(collections.iter().map(row)), output::table_width());
    let end = format!(
        "Restored the state of {}. Collections: {}, views: {views}, users and roles: {users_and_roles}",
        date(*at_ms),
        collections.len()
    );
    print(is_json, &document, (!collections.is_empty()).then_some(table).into_iter().chain([end]))
}
