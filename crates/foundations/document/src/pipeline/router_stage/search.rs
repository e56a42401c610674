//! `$search` and `$searchMeta`: the documents that a search index of text finds, or their counts.
//!
//! What the argument means depends on the index, so `fulltext` checks it once the router has the index's definition.

use base::{Code, Error, Result};
use bson::{Bson, Document};

use super::sub_pipeline::{first_stage, mentions};
use super::{RouterStage, Source};
use crate::context::Variables;
use crate::pipeline::Stage;
use crate::value::Value;

/// The variable that has the counts and facets of a `$search` in the stages after it.
pub const SEARCH_META: &str = "SEARCH_META";

/// A `$search` or a `$searchMeta`.
#[derive(Clone, Debug, PartialEq)]
pub struct SearchStage {
    /// The name of the search index.
    pub index: String,
    /// The argument, as the client wrote it.
    pub argument: Document,
    /// Whether the stage is `$searchMeta`.
    pub is_meta: bool,
}

impl SearchStage {
    /// The stage's name.
    pub fn name(&self) -> &'static str {
        name(self.is_meta)
    }
}

fn name(is_meta: bool) -> &'static str {
    if is_meta { "$searchMeta" } else { "$search" }
}

pub(crate) fn parse(
    argument: &Value<'_>,
    is_meta: bool,
    vars: &Variables,
    out: &mut Vec<Stage>,
) -> Result<()> {
    let (name, kind) = (name(is_meta), argument.kind().name());
    let Bson::Document(argument) = vars.copy(argument)? else {
        return Err(Error::failed_to_parse(format!("{name} value must be an object. Found: {kind}")));
    };
    let index = match argument.get("index") {
        None | Some(Bson::Null) => "default".to_owned(),
        Some(Bson::String(index)) if !index.is_empty() => index.clone(),
        Some(_) => {
            return Err(Error::new(
                Code::UNKNOWN_ERROR,
                format!("{name}: \"index\" must be a non-empty string"),
            ));
        }
    };
    let search = SearchStage { index, argument, is_meta };
    out.push(Stage::Router(RouterStage::Source(Source::Search(Box::new(search)))));
    Ok(())
}

/// Whether the text of these stages mentions `$$SEARCH_META`.
pub fn mentions_search_meta(stages: &[Bson]) -> bool {
    let wanted = [SEARCH_META].into();
    stages.iter().any(|stage| mentions(stage, &wanted))
}

/// The variables for checking a pipeline that uses the `$$SEARCH_META` of its search, while the value is not known.
/// `None` if `vars` suffice.
pub(crate) fn declare_search_meta(stages: &[Bson], vars: &Variables) -> Option<Variables> {
    let searches = matches!(first_stage(stages), Some("$search" | "$searchMeta"));
    (searches && !vars.contains(SEARCH_META) && mentions_search_meta(stages)).then(|| {
        let mut declared = vars.clone();
        declared.declare(SEARCH_META);
        declared
    })
}
