//! `psdb history`: the largest statements of a period, or the versions of a document. Also removes the history of a collection.

use bson::{Bson, Document, doc};
use client::Client;

use super::choice::Choice;
use super::{confirm, shown};
use crate::command::status::documents;
use crate::connection::{ServerArgs, split_namespace};
use crate::failure::Failure;
use crate::{literal, output};

/// Show who has changed what: the largest statements, or the versions of a document.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb history shop --since 1h\n  \
    psdb history --user deploy --since 14:02 --until 14:05\n  \
    psdb history shop.orders --id 42\n  \
    psdb history shop.customers --forget\n\n\
    'psdb undo STATEMENT' takes a statement back. A loop of equal statements is one row, whose id begins with their number, as in 300x.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// DATABASE or DATABASE.COLLECTION [default: the cluster].
    #[arg(value_name = "WHERE")]
    scope: Option<String>,
    #[command(flatten)]
    choice: Choice,
    /// Show the versions of the document with this _id: a value as in the shell, 24 hexadecimal digits, or a word.
    #[arg(long, value_name = "VALUE", requires = "scope", allow_negative_numbers = true)]
    id: Option<String>,
    /// Show at most so many statements or versions.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: u32,
    /// Show each statement of a loop in a row of its own.
    #[arg(long, conflicts_with_all = ["id", "forget", "json"])]
    unfold: bool,
    /// Remove the history of the collection for good, with all old values and dropped collections of its name.
    #[arg(long, requires = "scope", conflicts_with_all = ["id", "limit", "user", "application", "since", "until"])]
    forget: bool,
    /// With --forget: only the dropped collections of this name. The one that has the name now keeps its history.
    #[arg(long, requires = "forget")]
    dropped: bool,
    /// Do not ask before the history is removed.
    #[arg(long, short, requires = "forget")]
    yes: bool,
    /// Print the reply of the server as JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let Arguments { target, scope, choice, id, limit, unfold, forget, dropped, yes, json } = arguments;
    let client = target.connect()?;
    if let Some(namespace) = scope.as_deref().filter(|_| forget || id.is_some()) {
        split_namespace(namespace)?;
        if forget {
            return remove(&client, namespace, dropped, yes, json).await;
        }
    }
    let mut command =
        doc! { "psdbHistory": scope.map_or(Bson::Int32(1), Bson::String), "limit": i64::from(limit) };
    command.extend(choice.fields()?);
    let mut reply = Document::new();
    for reading in id.as_deref().map_or(vec![None], |text| readings(text).into_iter().map(Some).collect()) {
        command.extend(reading.map(|id| ("id".to_owned(), id)));
        reply = client.run_command("admin", command.clone()).await?;
        if documents(&reply, "versions").next().is_some() {
            break;
        }
    }
    if json {
        return output::json_line(&reply);
    }
    describe(&reply, unfold).iter().try_for_each(output::say)
}

/// The values that the text of an `_id` may stand for, the likeliest first.
fn readings(text: &str) -> Vec<Bson> {
    let mut all = Vec::from_iter(bson::oid::ObjectId::parse_str(text).map(Bson::ObjectId));
    all.extend(literal::parse(text));
    all.push(text.into());
    all
}

fn describe(reply: &Document, unfold: bool) -> Vec<String> {
    let mut lines = shown::versions(reply);
    let has = |name| documents(reply, name).next().is_some();
    if has("statements") {
        let rows = if unfold || !has("folded") { "statements" } else { "folded" };
        lines.push(shown::statements(documents(reply, rows)));
    }
    if has("dropped") {
        let table = shown::statements(documents(reply, "dropped"));
        lines.push(format!("Dropped collections that can be brought back:\n{table}"));
    }
    for (is_undoable, title) in [(true, "can"), (false, "cannot")] {
        let mut rows = documents(reply, "definitions")
            .filter(|row| row.get_bool("undoable").unwrap_or(false) == is_undoable)
            .peekable();
        if rows.peek().is_some() {
            lines.push(format!(
                "Changes of collections and views that {title} be undone:\n{}",
                shown::statements(rows)
            ));
        }
    }
    if lines.is_empty() {
        lines.push("The history has no such write.".to_owned());
    }
    for gap in documents(reply, "gaps") {
        let of = gap.get_str("collection").map(|name| format!(" of {name}")).unwrap_or_default();
        let what = if gap.get_bool("forgotten").unwrap_or(false) {
            "was removed with --forget"
        } else {
            "may lack writes"
        };
        lines.push(format!("The history{of} {what} up to {}.", shown::time(gap, "until")));
    }
    lines.extend(reply.get_document("reach").ok().filter(|reach| !reach.is_empty()).map(shown::reach));
    if reply.get_bool("enabled").is_ok_and(|is_on| !is_on) {
        lines.push("The history is off. 'psdb doctor' shows how to turn it on.".to_owned());
    }
    lines
}

async fn remove(
    client: &Client,
    namespace: &str,
    dropped: bool,
    yes: bool,
    json: bool,
) -> Result<(), Failure> {
    let (what, others) = match dropped {
        true => (format!("the dropped collections called {namespace}, with their history"), ""),
        false => (
            format!("the history of {namespace}"),
            " That includes both the present collection and the dropped ones of this name; --dropped spares the present one.",
        ),
    };
    if !yes {
        output::warn(format!(
            "This removes {what} for good.{others} Change streams that have not read it cannot continue, backups copy the collection \
             again, and its open cursors, snapshots and transactions end."
        ));
        confirm()?;
    }
    let mut command = doc! { "psdbHistory": namespace, "forget": true };
    command.extend(dropped.then(|| ("dropped".to_owned(), true.into())));
    let reply = client.run_command("admin", command).await?;
    if json {
        output::json_line(&reply)?;
    }
    let names = |field| Vec::from_iter(reply.get_array(field).into_iter().flatten().filter_map(Bson::as_str));
    for node in names("notReached") {
        output::warn(format!("psdb: {node} has not confirmed that its snapshots have ended"));
    }
    let unerased = names("notErased");
    if !unerased.is_empty() {
        return Err(Failure::refused(format!(
            "the history is gone, but the files of {} may still have its values. Each node erases them by itself once it runs and is \
             upgraded, and 'psdb status' warns if it cannot",
            unerased.join(", ")
        )));
    }
    let folders = names("setAside")
        .into_iter()
        .map(|node| format!("the folder set-aside of {node}, which only you can delete"));
    let others = names("formerNames").into_iter().map(|name| {
format!("collections that were dropped under its former name {name}, which --forget --dropped with that name removes")
});
    let replies = reply.contains_key("keepsReplies").then(|| {
        "the records of retryable writes, until you repeat this command after the cluster version has risen".to_owned()
    });
    let places = Vec::from_iter(folders.chain(others).chain(replies));
    if !places.is_empty() {
        return Err(Failure::refused(format!(
            "the history is gone, but its values may remain in {}",
            places.join("; and in ")
        )));
    }
    if json { Ok(()) } else { output::say(format!("Removed {what}")) }
}
