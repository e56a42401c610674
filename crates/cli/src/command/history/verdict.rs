//! Whether an undo has brought all, a part or nothing back, and what the operator can do about the rest.

use bson::Document;
use client::ClientError;

use super::shown::count;
use crate::command::status::documents;
use crate::failure::Failure;
use crate::output;

/// For some reasons of conflicts: the option of `psdbUndo` that the advice offers, if any, and the advice.
#[rustfmt::skip]
const NEXT_STEPS: [(&[&str], Option<&str>, &str); 12] = [
    (&["laterWrite", "idTaken"], Some("force"), "If the later writes are wrong too, undo their statements first, or overwrite them with --force."),
    (&["deleted"], None, "To get a document that was deleted later, undo that statement first."),
    (&["dropped"], None, "To get a collection that was dropped later, undo that drop first. 'psdb history' lists it."),
    (&["nameTaken"], Some("merge"), "--merge puts the old and the new documents into one collection. --as gives the old collection another name."),
    (&["uniqueKey"], None, "Change or delete the documents that have the ids or the unique keys now, and repeat the undo."),
    (&["validator"], Some("bypassDocumentValidation"), "--bypass-validation brings documents back in spite of the validator."),
    (&["expired"], None, "If the TTL index is wrong, change or drop it, and repeat the undo."),
    (&["transaction", "movedValue"], None, "What was done together comes back together. Resolve the other conflicts, and repeat the undo."),
    (&["tooLarge"], None, "'psdb history COLLECTION --id VALUE' shows the old versions of a document that is too large."),
    (&["historyLost"], None, "Only a backup has what the history lacks: see 'psdb backup restore --help'."),
    (&["refused"], None, "Remove the cause of the refused writes, and repeat the undo."),
    (&["withheld"], Some("removeAnyway"), "What is not removed may be the only copy of your data. If you do not need it, --remove-anyway removes it."),
];

/// The options of `psdbUndo` that the server's messages name, and their flags.
const FLAGS: [(&str, &str); 8] = [
    ("partial", "--partial"),
    ("force", "--force"),
    ("merge", "--merge"),
    ("removeAnyway", "--remove-anyway"),
    ("bypassDocumentValidation", "--bypass-validation"),
    ("scope", "--in"),
    ("atomic", "--atomic"),
    ("as", "--as"),
];

/// How much of the chosen statements is taken back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Nothing,
    Part,
    All,
}

impl Outcome {
    pub(super) fn of(reply: &Document) -> Outcome {
        match reply.get_str("outcome") {
            Ok("all") => Outcome::All,
            Ok("part") => Outcome::Part,
            _ => Outcome::Nothing,
        }
    }
}

pub(super) fn changes_something(reply: &Document) -> bool {
    documents(reply, "collections").next().is_some()
        || ["reverted", "reinserted", "removed", "merged"].iter().any(|name| count(reply, name) > 0)
}

/// The numbers of conflicts that were left alone, and of steps that were left out.
fn remaining(reply: &Document) -> [u64; 2] {
    let conflicts = count(reply, "conflictCount").saturating_sub(count(reply, "overwritten"));
    [conflicts, reply.get_array("leftOut").map_or(0, Vec::len) as u64]
}

pub(super) fn last_line(reply: &Document) -> String {
    let subject = match Outcome::of(reply) {
        Outcome::All => "All of it",
        Outcome::Part => "Only a part",
        Outcome::Nothing => "Nothing",
    };
    let verb = if reply.get_bool("dryRun").unwrap_or(false) { "would come" } else { "came" };
    let nouns = [("conflict", "conflicts"), ("step left out", "steps left out")];
    let causes = remaining(reply).into_iter().zip(nouns).filter(|(count, _)| *count > 0);
    let causes = causes.map(|(count, (one, many))| {
        format!("{} {}", output::grouped(count), if count == 1 { one } else { many })
    });
    match Vec::from_iter(causes).join(", ") {
        causes if causes.is_empty() => format!("{subject} {verb} back."),
        causes => format!("{subject} {verb} back: {causes}."),
    }
}

/// A line for each kind of conflict that remains.
pub(super) fn next_steps(reply: &Document, command: &Document) -> Vec<String> {
    let left =
        documents(reply, "conflicts").filter(|conflict| !conflict.get_bool("overwritten").unwrap_or(false));
    let mut reasons = Vec::from_iter(left.filter_map(|conflict| conflict.get_str("reason").ok()));
    reasons.extend((count(reply, "withheld") > 0).then_some("withheld"));
    let is_given = |option: &str| command.get_bool(option).unwrap_or(false);
    reasons.extend((remaining(reply)[1] > 0 && is_given("partial")).then_some("historyLost"));
    // In a merge, --force would remove the new collection.
    reasons
        .iter_mut()
        .filter(|reason| **reason == "idTaken" && is_given("merge"))
        .for_each(|reason| *reason = "uniqueKey");
    let steps = NEXT_STEPS.iter().filter(|(own, option, _)| {
        own.iter().any(|own| reasons.contains(own)) && !option.is_some_and(is_given)
    });
    steps.map(|(_, _, advice)| format!("Next: {advice}")).collect()
}

/// The times with which to repeat the undo of a period. An age such as `5m` would by then choose other statements.
pub(super) fn exact_period(reply: &Document, command: &Document) -> Option<String> {
    let date = |fields: &Document, name| fields.get_datetime(name).ok()?.try_to_rfc3339_string().ok();
    let (since, until) = (date(command, "since")?, date(reply, "until")?);
    let is_repeated = Outcome::of(reply) != Outcome::All || reply.get_bool("dryRun").unwrap_or(false);
    is_repeated.then(|| format!("To choose the same statements again, use --since {since} --until {until}"))
}

/// The failure for an error of `psdbUndo`, with flags in place of the command's options.
pub(super) fn failure(error: ClientError) -> Failure {
    let mut failure = Failure::from(error);
    failure.message = failure.message.replace("(atomic: false)", "(--batches)");
    for (option, flag) in FLAGS {
        for spelling in
            [format!("The option {option}"), format!("the option {option}"), format!("'{option}'")]
        {
            failure.message = failure.message.replace(&spelling, flag);
        }
    }
    failure
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn the_last_line_counts_what_remains() {
        for (reply, expected) in [
            (doc! { "outcome": "all", "conflictCount": 1, "overwritten": 1 }, "All of it came back."),
            (doc! { "outcome": "part", "conflictCount": 1 }, "Only a part came back: 1 conflict."),
            (doc! { "outcome": "part", "leftOut": ["a"] }, "Only a part came back: 1 step left out."),
            (
                doc! { "outcome": "nothing", "conflictCount": 2, "dryRun": true },
                "Nothing would come back: 2 conflicts.",
            ),
        ] {
            assert_eq!(last_line(&reply), expected);
        }
    }
}
