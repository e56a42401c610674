//! The statements of a command, each of which has a shape. A read is one statement, and so is an `insert` of any size.

use bson::spec::ElementType;
use document::number::Numeric;
use document::value::{RawElement, RawFields};
use document::{RawDoc, Value};
use protocol::message::Request;
use smallvec::SmallVec;

/// A statement, borrowed from its request.
#[derive(Clone, Copy)]
pub(crate) struct Statement<'r> {
    /// The command that has such statements. Never `bulkWrite`.
    pub(super) command: &'static str,
    pub(super) database: &'r str,
    pub(super) collection: &'r [u8],
    pub(super) content: Content<'r>,
    /// How many statements of the request it stands for, and how many the request has.
    pub(crate) share: (u64, u64),
}

/// What of a statement belongs to its shape.
#[derive(Clone, Copy)]
pub(super) enum Content<'r> {
    /// Nothing, as of an insert.
    Nothing,
    /// Only that it finds one `_id`. Such reads are too cheap to pay for a walk over their options.
    ById,
    /// All these fields.
    Fields(RawDoc<'r>),
    /// All except the first, which names the collection.
    AfterTarget(RawDoc<'r>),
}

/// Visits the statements of a command. Only those that read or write a collection have any.
#[inline]
pub(crate) fn for_each<'r>(
    command: &'static str,
    database: &'r str,
    request: &'r Request,
    visit: &mut impl FnMut(&Statement<'r>),
) {
    let body = request.body.as_raw();
    let mut fields = body.iter();
    if command == "bulkWrite" {
        return for_each_in_bulk(request, visit);
    }
    let Some(collection) = fields.next_element().and_then(string_bytes) else { return };
    let statement = |content, count| Statement { command, database, collection, content, share: (1, count) };
    let content = match command {
        "find" if is_by_id(fields) => Content::ById,
        "find" | "aggregate" | "count" | "distinct" | "findAndModify" => Content::AfterTarget(body),
        "insert" => Content::Nothing,
        "update" | "delete" => {
            let all = documents(request, if command == "update" { "updates" } else { "deletes" });
            return all
                .iter()
                .for_each(|fields| visit(&statement(Content::Fields(*fields), all.len() as u64)));
        }
        _ => return,
    };
    visit(&statement(content, 1));
}

/// Whether the filter among these fields is `{_id: value}`.
#[inline]
fn is_by_id(mut fields: RawFields<'_>) -> bool {
    loop {
        if let Some(filter) = fields.rest().strip_prefix(b"\x03filter\0") {
            let length = filter.first_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize);
            let Some(filter) = filter.get(..length) else { return false };
            let mut conditions = RawDoc::new(filter).iter();
            let is_value = |id: RawElement<'_>| match id.is_document() {
                true => id.value.get(5) != Some(&b'$'),
                false => !id.is_array() && id.tag != ElementType::RegularExpression as u8,
            };
            return conditions.next_element().is_some_and(|id| id.name == b"_id" && is_value(id))
                && conditions.rest().first() == Some(&0);
        }
        if fields.next_element().is_none() {
            return false;
        }
    }
}

fn for_each_in_bulk<'r>(request: &'r Request, visit: &mut dyn FnMut(&Statement<'r>)) {
    let (namespaces, operations) = (documents(request, "nsInfo"), documents(request, "ops"));
    let outline = |operation: &RawDoc<'r>| {
        let (name, position) = operation.iter().next()?;
        let command = ["insert", "update", "delete"].into_iter().find(|command| *command == name)?;
        Some((command, usize::try_from(Numeric::of(&position)?.to_integer()).ok()?))
    };
    let are_one_insert =
        |a: &RawDoc<'r>, b: &RawDoc<'r>| outline(a).is_some_and(|a| a.0 == "insert" && Some(a) == outline(b));
    for run in operations.chunk_by(are_one_insert) {
        if let Some(first) = run.first()
            && let Some((command, position)) = outline(first)
            && let Some(Value::String(name)) = namespaces.get(position).and_then(|info| info.get("ns"))
            && let Some((database, collection)) = name.split_once('.')
        {
            let content = if command == "insert" { Content::Nothing } else { Content::AfterTarget(*first) };
            let share = (run.len() as u64, operations.len() as u64);
            visit(&Statement { command, database, collection: collection.as_bytes(), content, share });
        }
    }
}

/// The documents of a field, which is a sequence or an array.
pub(in crate::profiler) fn documents<'r>(request: &'r Request, name: &str) -> SmallVec<[RawDoc<'r>; 4]> {
    if let Some(sequence) = request.sequences.iter().find(|sequence| sequence.name == name) {
        return sequence.documents.iter().map(|document| document.as_raw()).collect();
    }
    let array =
        elements(request.body.as_raw()).find(|field| field.is_array() && field.name == name.as_bytes());
    let Some(array) = array else { return SmallVec::new() };
    elements(RawDoc::new(array.value))
        .filter(RawElement::is_document)
        .map(|element| RawDoc::new(element.value))
        .collect()
}

pub(super) fn elements(document: RawDoc<'_>) -> impl Iterator<Item = RawElement<'_>> {
    let mut fields = document.iter();
    std::iter::from_fn(move || fields.next_element())
}

/// The bytes of a string, without the cost of checking them again.
#[inline]
fn string_bytes(element: RawElement<'_>) -> Option<&[u8]> {
    match element.value {
        [_, _, _, _, bytes @ .., 0] if element.tag == ElementType::String as u8 => Some(bytes),
        _ => None,
    }
}
