//! A stage in a plan, with the text from which a shard can parse it again.

use base::Result;
use bson::{Bson, Document, doc};
use document::metadata::MetadataField;
use document::pipeline::{Pipeline, Stage};
use document::{DocBuf, DocRef};

use super::part::{Role, StageSpec};

/// A parsed stage and its text.
#[derive(Debug)]
pub(super) struct Node<'t> {
    pub(super) stage: Stage,
    pub(super) text: Text<'t>,
    /// The position of the client's stage whose work it does. Of joined filters, that of the first.
    pub(super) origin: Option<usize>,
}

/// Where a stage comes from.
#[derive(Debug)]
pub(super) enum Text<'t> {
    /// The router has added it, and runs it.
    None,
    /// It is the `nth` of the stages that this one stands for.
    Stage { given: &'t Document, nth: u32 },
    /// It is a `$match` of all these filters.
    Filters(Vec<std::borrow::Cow<'t, Document>>),
}

/// The nodes of a pipeline .
pub(super) fn of_pipeline(given: &[Bson], parsed: Pipeline) -> Vec<Node<'_>> {
    let (mut nodes, mut last) = (Vec::with_capacity(parsed.stages.len()), None);
    for (position, stage) in parsed.stages.into_iter().enumerate() {
        let origin = parsed.origins.get(position).copied();
        let nth = last.filter(|(earlier, _)| Some(*earlier) == origin).map_or(0, |(_, nth)| nth + 1);
        last = origin.map(|origin| (origin, nth));
        let text = match origin.and_then(|origin| given.get(origin)?.as_document()) {
            Some(given) => match given.get_document("$match") {
                Ok(filter) => Text::Filters(vec![std::borrow::Cow::Borrowed(filter)]),
                Err(_) => Text::Stage { given, nth },
            },
            None => Text::None,
        };
        nodes.push(Node { stage, text, origin });
    }
    nodes
}

impl Node<'_> {
    /// The argument of a `$match`.
    pub(super) fn filter_text(&self) -> Result<Option<DocBuf>> {
        let Text::Filters(filters) = &self.text else { return Ok(None) };
        match &filters[..] {
            [only] => DocBuf::encode(only).map(Some),
            all => {
                DocBuf::encode(&doc! { "$and": all.iter().map(AsRef::as_ref).collect::<Vec<&Document>>() })
                    .map(Some)
            }
        }
    }

    /// What a shard needs to run the stage in this role. `None` if only the router knows the stage.
    pub(super) fn spec(&self, role: Role) -> Result<Option<StageSpec>> {
        let (text, nth) = match (&self.text, self.filter_text()?) {
            (Text::Stage { given, nth }, _) => (DocBuf::encode(given)?, *nth),
            (_, Some(filter)) => (DocBuf::encode(&doc! { "$match": filter.to_document() })?, 0),
            _ => return Ok(None),
        };
        Ok(Some(StageSpec { text, nth, role }))
    }

    /// Whether the stage may read the metadata of its rows.
    pub(super) fn may_read_metadata(&self) -> bool {
        matches!(self.text, Text::None) || self.has_text(MetadataField::any_is_read_in)
    }

    /// Whether the test holds for the text of the stage, or for one of its filters.
    pub(super) fn has_text(&self, test: fn(DocRef<'_>) -> bool) -> bool {
        match &self.text {
            Text::None => false,
            Text::Stage { given, .. } => test(DocRef::Tree(given)),
            Text::Filters(filters) => filters.iter().any(|filter| test(DocRef::Tree(filter))),
        }
    }
}
