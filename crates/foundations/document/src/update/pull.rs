//! `$pull` and `$pullAll`: remove the elements of an array that satisfy a condition.

use base::{Error, Result};
use bson::{Bson, Document};

use super::operator::{Change, Site, kind_name};
use crate::context::{EvalContext, Variables};
use crate::filter::{self, Filter, InList};
use crate::value::{DocRef, Value};

/// The field that contains the element when a filter tests a bare value.
const ELEMENT: &str = "element";

/// The elements to remove.
#[derive(Debug)]
pub(super) enum Pull {
    /// Those that equal one of these values.
    Equal(InList),
    /// The documents that match.
    Documents(Filter),
    /// The values that match, as the field [`ELEMENT`] of a document.
    Values(Filter),
}

impl Pull {
    /// Reads the argument of `$pull`: operators, a condition on documents, or a value.
    pub(super) fn parse(argument: &Bson, variables: &Variables) -> Result<Pull> {
        match argument {
            Bson::Document(condition) if is_about_documents(condition) => {
                parse_filter(condition, variables).map(Pull::Documents)
            }
            Bson::Document(_) | Bson::RegularExpression(_) => {
                let condition: Document = [(ELEMENT.to_owned(), argument.clone())].into_iter().collect();
                parse_filter(&condition, variables).map(Pull::Values)
            }
            value => Ok(Pull::Equal(InList::new(vec![value.clone()], Vec::new(), &variables.collation))),
        }
    }

    /// Reads the argument of `$pullAll`, an array of values.
    pub(super) fn parse_all(argument: &Bson, variables: &Variables) -> Result<Pull> {
        match argument {
            Bson::Array(values) => {
                Ok(Pull::Equal(InList::new(values.clone(), Vec::new(), &variables.collation)))
            }
            other => Err(Error::bad_value(format!(
                "$pullAll requires an array argument but was given a {}",
                kind_name(other)
            ))),
        }
    }

    /// Removes the elements.
    pub(super) fn modify(&self, value: &mut Bson, site: &Site<'_>) -> Result<Change> {
        let Bson::Array(elements) = value else {
            return Err(Error::bad_value("Cannot apply $pull to a non-array value"));
        };
        let before = elements.len();
        let mut kept = Vec::with_capacity(before);
        for element in elements.drain(..) {
            let (goes, element) = self.matches(element, site.cx)?;
            if !goes {
                kept.push(element);
            }
        }
        *elements = kept;
        Ok(if elements.len() < before { Change::Written } else { Change::Same })
    }

    /// Whether an element goes. It is decoded only if a condition needs that.
    pub(super) fn matches_encoded(&self, element: &Value<'_>, cx: &EvalContext) -> Result<bool> {
        match (self, element) {
            (Pull::Equal(values), _) => cx.step(1).map(|()| values.has(element)),
            (Pull::Documents(filter), Value::Document(document)) => filter.matches(*document, cx),
            (Pull::Documents(_), _) => Ok(false),
            (Pull::Values(_), _) => cx.briefly(|| Ok(self.matches(cx.decode(element)?, cx)?.0)),
        }
    }

    /// The same for a decoded element. Also returns it, because a filter needs it in a document of its own.
    fn matches(&self, element: Bson, cx: &EvalContext) -> Result<(bool, Bson)> {
        let Pull::Values(filter) = self else {
            return Ok((self.matches_encoded(&Value::from(&element), cx)?, element));
        };
        let mut wrapped: Document = [(ELEMENT.to_owned(), element)].into_iter().collect();
        let matches = filter.matches(DocRef::Tree(&wrapped), cx)?;
        Ok((matches, wrapped.remove(ELEMENT).unwrap_or(Bson::Null)))
    }
}

/// Whether a condition is one on documents. `$not` belongs to a field, so that it is an error as the first operator.
fn is_about_documents(condition: &Document) -> bool {
    condition.keys().next().is_some_and(|name| name == "$not")
        || filter::is_about_fields(DocRef::Tree(condition))
}

fn parse_filter(condition: &Document, variables: &Variables) -> Result<Filter> {
    let filter = Filter::parse(DocRef::Tree(condition), variables)?;
    filter.check_is_for_elements()?;
    Ok(filter)
}
