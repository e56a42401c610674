//! What each part of a statement means, and so whether it belongs to the shape. The masked command and the text both follow this.
//!
//! Paths, the names of collections and indexes, and directions stay. Always holds: a role follows from the place in the statement, never
//! from a name alone, because a constant may have any field. What is not known here is a value.

use bson::spec::ElementType;
use document::RawDoc;
use document::value::RawElement;

/// The longest value that stays.
const KEPT_BYTES_MAX: usize = 256;
/// What is nested more deeply in an element of a list is not taken for a constant.
const CONSTANT_DEPTH_MAX: u8 = 8;

/// The meaning of a part of a statement, which decides whether that part is masked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// A constant, or the conditions on a path.
    Value,
    /// The clauses of a logical operator among such conditions.
    Clauses,
    /// A filter, or a list of them.
    Filter,
    /// It has no values of documents, and stays.
    Structure,
    /// The name of a field, a collection or an index, or a list of them.
    Name,
    Expression,
    /// The argument of an operator in an expression.
    Operands,
    /// That of an operator which has the name of a field, or an order.
    FieldOperands,
    SortOperands,
    Projection,
    /// Pipelines by their names, one pipeline, and one of its stages.
    Pipelines,
    Stages,
    Stage,
    /// The argument of a stage that has fixed options, or that is only a name.
    Options,
    /// An operator of `$search`, or a list of them.
    Search,
    /// The facets of a search, by names that the user has chosen.
    Facets,
    /// An update or a delete, or a list of them.
    Statement,
    /// Operators, a pipeline or a replacement.
    Update,
    /// The paths of an update operator, and what it gives one of them.
    Assignments,
    Assigned,
    /// The paths of `$pull`, each with its conditions.
    Removals,
}

impl Role {
    /// The role of a field of a statement, or of a command that reads or writes documents.
    #[inline]
    pub(super) fn of_field(name: &[u8]) -> Role {
        match name {
            b"filter" | b"q" | b"query" => Role::Filter,
            b"sort" | b"hint" | b"key" | b"multi" | b"upsert" | b"remove" => Role::Structure,
            b"projection" | b"fields" => Role::Projection,
            b"u" | b"update" | b"updateMods" => Role::Update,
            b"pipeline" => Role::Stages,
            b"updates" | b"deletes" | b"ops" => Role::Statement,
            _ => Role::Value,
        }
    }

    /// The role of an array with this role and this name.
    #[inline]
    pub(super) fn of_array(self, name: &[u8]) -> Role {
        match (self, name) {
            (Role::Value, b"pipeline" | b"$and" | b"$or" | b"$nor") => Role::Clauses,
            (Role::Update, _) => Role::Stages,
            (Role::Projection, _) => Role::Expression,
            _ => self,
        }
    }

    /// Whether an element of an array with this role belongs to the shape. Of a list of constants, only the first `constants` do.
    #[inline]
    pub(super) fn includes(self, element: RawElement<'_>, position: usize, constants: usize) -> bool {
        position < constants || (!self.is_list() && (self != Role::Expression || !is_constant(element, 0)))
    }

    /// Whether all elements of an array with this role are alike, so that the first ones stand for the others.
    #[inline]
    pub(super) fn is_list(self) -> bool {
        matches!(self, Role::Value | Role::Assigned | Role::Statement)
    }

    /// The role of the elements of an array.
    #[inline]
    pub(super) fn of_element(self) -> Role {
        match self {
            Role::Clauses => Role::Value,
            Role::Stages => Role::Stage,
            Role::Operands | Role::FieldOperands | Role::SortOperands => Role::Expression,
            _ => self,
        }
    }

    /// The role of a field of a document.
    #[inline]
    pub(super) fn of_member(self, field: RawElement<'_>) -> Role {
        match (self, field.name) {
            (Role::Filter, b"$expr") => Role::Expression,
            (Role::Filter, b"$and" | b"$or" | b"$nor") => Role::Filter,
            (Role::Structure, _)
            | (Role::Update, b"$rename")
            | (Role::SortOperands, b"sortBy")
            | (Role::Statement, b"limit") => Role::Structure,
            (Role::Name, b"db" | b"coll" | b"value" | b"multi" | b"wildcard")
            | (Role::FieldOperands, b"field") => Role::Name,
            (Role::Projection, [first, ..]) if *first != b'$' => Role::Projection,
            (
                Role::Expression
                | Role::Operands
                | Role::FieldOperands
                | Role::SortOperands
                | Role::Projection,
                name,
            ) => of_operator(name),
            (Role::Pipelines, _) => Role::Stages,
            (Role::Stage, name) => of_stage(name),
            (Role::Options, _) => of_option(field),
            (Role::Search, name) => of_search_field(name),
            (Role::Facets, _) => Role::Search,
            (Role::Statement, name) => Role::of_field(name),
            (Role::Update, b"$pull") => Role::Removals,
            (Role::Update, [b'$', ..]) => Role::Assignments,
            (Role::Assignments, _) => Role::Assigned,
            _ => Role::Value,
        }
    }

    /// Whether a value stays that is neither a document nor an array.
    #[inline]
    pub(super) fn keeps(self, element: RawElement<'_>) -> bool {
        let is_string = element.tag == ElementType::String as u8;
        let is_kept = match self {
            Role::Structure => true,
            Role::Name | Role::Options | Role::FieldOperands => is_string,
            // Zero and `false` exclude a field.
            Role::Projection if !is_string => {
                let flags =
                    [ElementType::Boolean, ElementType::Int32, ElementType::Int64, ElementType::Double];
                flags.iter().any(|flag| *flag as u8 == element.tag)
                    && element.value.iter().all(|byte| *byte == 0)
            }
            Role::Expression | Role::Operands | Role::Projection => {
                is_string && element.value.get(4..).is_some_and(is_path)
            }
            _ => false,
        };
        is_kept && element.value.len() <= KEPT_BYTES_MAX
    }
}

/// Whether a string in an expression is a path or a variable. A price or the hash of a password that lacks its `$literal` is neither.
fn is_path(text: &[u8]) -> bool {
    let name = text.strip_prefix(b"$$").or_else(|| text.strip_prefix(b"$"));
    // The fields of a DBRef are the only ones with a dollar sign that a path may have.
    let is_field = |field: &[u8]| !field.contains(&b'$') || matches!(field, b"$id" | b"$ref" | b"$db");
    let Some(name) = name.and_then(|name| name.strip_suffix(b"\0")) else { return false };
    name.split(|byte| *byte == b'.').all(is_field) && !name.first().is_some_and(u8::is_ascii_digit)
}

/// Whether an expression has no path, and no operator except `$literal`.
fn is_constant(element: RawElement<'_>, depth: u8) -> bool {
    if !element.is_document() && !element.is_array() {
        return !Role::Expression.keeps(element);
    }
    let mut fields = RawDoc::new(element.value).iter();
    depth < CONSTANT_DEPTH_MAX
        && std::iter::from_fn(|| fields.next_element()).all(|inner| match inner.name {
            b"$literal" | b"$const" => true,
            [b'$', ..] => false,
            _ => is_constant(inner, depth + 1),
        })
}

fn of_operator(name: &[u8]) -> Role {
    match name {
        b"$literal" | b"$const" | b"$elemMatch" | b"$function" | b"$accumulator" => Role::Value,
        b"$meta" => Role::Name,
        b"$getField" | b"$setField" | b"$unsetField" => Role::FieldOperands,
        b"$top" | b"$topN" | b"$bottom" | b"$bottomN" | b"$sortArray" => Role::SortOperands,
        [b'$', ..] => Role::Operands,
        _ => Role::Expression,
    }
}

fn of_stage(name: &[u8]) -> Role {
    match name {
        b"$match" => Role::Filter,
        b"$sort" => Role::Structure,
        b"$unset" | b"$count" | b"$out" => Role::Name,
        b"$project" => Role::Projection,
        b"$group" | b"$set" | b"$addFields" | b"$replaceRoot" | b"$replaceWith" | b"$redact"
        | b"$sortByCount" | b"$score" => Role::Expression,
        b"$lookup" | b"$graphLookup" | b"$unionWith" | b"$merge" | b"$unwind" | b"$bucket"
        | b"$bucketAuto" | b"$geoNear" | b"$setWindowFields" | b"$densify" | b"$fill" | b"$vectorSearch"
        | b"$rankFusion" | b"$scoreFusion" => Role::Options,
        b"$facet" => Role::Pipelines,
        b"$search" | b"$searchMeta" => Role::Search,
        _ => Role::Value,
    }
}

fn of_option(option: RawElement<'_>) -> Role {
    match option.name {
        b"whenMatched" if option.is_array() => Role::Stages,
        b"from" | b"coll" | b"db" | b"into" | b"index" | b"path" | b"field" | b"key" | b"as" | b"on"
        | b"localField" | b"foreignField" | b"connectFromField" | b"connectToField" | b"depthField"
        | b"distanceField" | b"includeLocs" | b"includeArrayIndex" | b"partitionByFields"
        | b"whenMatched" | b"whenNotMatched" => Role::Name,
        b"let" | b"startWith" | b"groupBy" | b"partitionBy" | b"output" => Role::Expression,
        b"filter" | b"query" | b"restrictSearchWithMatch" => Role::Filter,
        b"sortBy" | b"preserveNullAndEmptyArrays" => Role::Structure,
        b"pipeline" => Role::Stages,
        b"pipelines" => Role::Pipelines,
        b"input" if option.is_document() => Role::Options,
        _ => Role::Value,
    }
}

fn of_search_field(name: &[u8]) -> Role {
    match name {
        b"index" | b"path" | b"defaultPath" | b"synonyms" => Role::Name,
        b"sort" => Role::Structure,
        b"facets" => Role::Facets,
        b"query" | b"value" | b"like" | b"origin" | b"geometry" | b"box" | b"circle" | b"vector"
        | b"queryVector" | b"boundaries" => Role::Value,
        _ => Role::Search,
    }
}
