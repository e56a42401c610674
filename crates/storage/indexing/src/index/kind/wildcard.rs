//! Wildcard indexes: a field that ends with `$**` stands for many paths, and an entry has a path and the value there.
//!
//! `scope` says which paths an index has, `keys` finds them in a document, and `layout` chooses those that a read scans.

mod scope;
mod keys;
mod layout;

use base::{Code, Error, Result};
use bson::Document;
use document::key_values::Others;
use document::number::Number;
use document::sort::SortDirection;
use document::update::Update;
use document::{Collation, DocBuf, DocRef, Value, key};

pub use self::scope::WildcardProjection;
use self::scope::WildcardScope;
use super::ordered::{self, Ordered};
use super::{IndexKind, Layout, Properties, Resolved, VisitEntry, cannot};
use crate::bounds::Bounds;
use crate::conditions::Conditions;
use crate::index::{IndexOptions, IndexSpec, KeyField, KeyKind};

/// A key pattern with several wildcards.
const SEVERAL_WILDCARDS: Code = Code(7_246_201);
/// `"wildcard"` as the kind of a field without `$**`.
const WILDCARD_AS_KIND: Code = Code(7_246_202);
/// A field beside a wildcard that the `wildcardProjection` does not exclude.
const NOT_EXCLUDED: Code = Code(7_246_209);

/// In place of the marks of a wildcard's arrays: they may be on any path. Earlier releases record only this.
pub const ARRAYS_ANYWHERE: u16 = 0;
/// The number of different marks for the paths of arrays. It limits the state of a shard, however many paths there are.
const ARRAY_MARKS: u64 = 251;
/// The mark of a field with a dot in its name. No filter sees it, but its entries look like those of a nested field.
pub const DOTTED_NAME: u16 = 252;

pub(super) const PROPERTIES: Properties = Properties {
    kind: &Wildcard,
    name: "wildcard",
    has_many_paths: true,
    unanswerable: "the filter has no condition that the wildcard index supports",
    ..ordered::PROPERTIES
};

pub(super) struct Wildcard;

impl IndexKind for Wildcard {
    fn parse_field(&self, path: &str, value: &Value<'_>) -> Result<Option<KeyKind>> {
        match (value, path == "$**" || path.ends_with(".$**")) {
            (Value::String(plugin), true) => {
                Err(cannot(format!("A wildcard index has 1 or -1 in its key pattern, not '{plugin}'")))
            }
            (Value::String("wildcard"), false) => {
                let message = format!("The field '{path}' of a wildcard index must end with '$**'");
                Err(Error::new(WILDCARD_AS_KIND, message))
            }
            (_, true) => Ok(ordered::direction(value).map(|direction| match direction {
                SortDirection::Ascending => KeyKind::Wildcard,
                SortDirection::Descending => KeyKind::WildcardDescending,
            })),
            (_, false) => Ok(None),
        }
    }

    fn check_pattern(&self, written: &[KeyField]) -> Result<()> {
        if written.iter().filter(|(_, kind)| is_wildcard(*kind)).count() > 1 {
            return Err(Error::new(SEVERAL_WILDCARDS, "At most one wildcard is allowed in a compound index"));
        }
        Ok(())
    }

    fn read_options(&self, _: &[KeyField], source: DocRef<'_>, options: &mut IndexOptions) -> Result<()> {
        let projection = match source.get("wildcardProjection") {
            // The specification is kept longer than the message that it is a part of.
            Some(Value::Document(DocRef::Raw(raw))) => DocBuf::from_validated(raw.bytes().to_vec().into()),
            Some(Value::Document(DocRef::Tree(tree))) => DocBuf::encode(tree)?,
            _ => return Ok(()),
        };
        options.wildcard_projection = Some(WildcardProjection::new(projection)?);
        Ok(())
    }

    fn check_options(&self, index: &IndexSpec<()>, source: DocRef<'_>) -> Result<()> {
        let version = source.get("v").and_then(|version| Number::of(&version)?.integer());
        match wildcard(index) {
            Some(_) if version == Some(1) => {
                Err(cannot("Invalid index specification: a wildcard index needs version v=2"))
            }
            Some((position, scope)) => check_wildcard(index, position, &scope),
            None if index.options.wildcard_projection.is_some() => {
                let message = "The field 'wildcardProjection' is only allowed in an 'wildcard' index";
                Err(Error::bad_value(message))
            }
            None => Ok(()),
        }
    }

    fn describe(&self, options: &IndexOptions, definition: &mut Document) {
        if let Some(projection) = &options.wildcard_projection {
            definition.insert("wildcardProjection", projection.source().to_document());
        }
    }

    /// In MongoDB, a wildcard on measurements stands for two.
    fn check_measured(&self, (path, _): &KeyField) -> Result<()> {
        let message = format!("A time series cannot have a wildcard index on its measurements: {path}");
        Err(Error::new(SEVERAL_WILDCARDS, message))
    }

    fn entries(
        &self,
        index: &IndexSpec,
        (document, _): (DocRef<'_>, Others),
        visit: &mut VisitEntry<'_>,
    ) -> Result<()> {
        keys::entries(index, document, visit)
    }

    /// Encodes the path of an entry. It consists of names, to which collations do not apply.
    fn encode(&self, path: &Value<'_>, _: SortDirection, _: &Collation, key: &mut Vec<u8>) {
        key::encode(path, key);
    }

    fn is_touched(&self, _: &IndexSpec, _: &str, _: &Update) -> bool {
        true
    }

    fn resolve(
        &self,
        index: &IndexSpec,
        multikey: &[Vec<u16>],
        conditions: &Conditions<'_>,
        bounds_of: &dyn Fn(&Layout) -> Vec<Bounds>,
    ) -> Option<Resolved> {
        layout::on_best_path(index, multikey, conditions, bounds_of)
    }

    fn has_path(&self, index: &IndexSpec, path: &str) -> bool {
        Ordered.has_path(index, path) || wildcard(index).is_some_and(|(_, scope)| scope.has(path))
    }
}

/// What a wildcard field records for an array at this path, where other fields record a component. Marks are stored.
fn array_mark(path: &str) -> u16 {
    1 + (key::hash(path.as_bytes()) % ARRAY_MARKS) as u16
}

fn is_wildcard(kind: KeyKind) -> bool {
    matches!(kind, KeyKind::Wildcard | KeyKind::WildcardDescending)
}

/// The wildcard in the key: its position, and the paths that it stands for.
fn wildcard<Id>(index: &IndexSpec<Id>) -> Option<(usize, WildcardScope<'_>)> {
    let (position, (path, _)) = index.key.iter().enumerate().find(|(_, (_, kind))| is_wildcard(*kind))?;
    Some((position, WildcardScope::new(path, index.options.wildcard_projection.as_ref())))
}

fn check_wildcard(index: &IndexSpec<()>, position: usize, scope: &WildcardScope<'_>) -> Result<()> {
    let IndexOptions { sparse, expire_after_s, wildcard_projection, .. } = &index.options;
    let unsupported = [
        (index.options.refuses_duplicates(), "unique"),
        (*sparse, "sparse"),
        (expire_after_s.is_some(), "expireAfterSeconds"),
    ];
    if let Some((_, option)) = unsupported.iter().find(|(set, _)| *set) {
        return Err(cannot(format!("Index type 'wildcard' does not support the {option} option")));
    }
    let (path, _) = index.key.get(position).ok_or_else(|| cannot("Index keys cannot be an empty object."))?;
    if path != "$**" && wildcard_projection.is_some() {
        let message = "The field 'wildcardProjection' is only allowed when 'key' is {\"$**\": ±1}";
        return Err(Error::failed_to_parse(message));
    }
    let mut beside = index.key.iter().filter(|(_, kind)| !is_wildcard(*kind));
    match beside.find(|(field, _)| scope.has(field)) {
        None => Ok(()),
        Some((field, _)) if wildcard_projection.is_some() => {
            let message = format!("wildcardProjection should exclude the field '{field}' of the key");
            Err(Error::new(NOT_EXCLUDED, message))
        }
        Some((field, _)) => Err(cannot(format!(
            "The wildcard of a compound index may not include its field '{field}': exclude it with 'wildcardProjection'"
        ))),
    }
}
