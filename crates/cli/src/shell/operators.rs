//! The operators that fit at the end of an incomplete statement, for completion.

use document::expression::operator_names;
use document::pipeline::accumulator::accumulator_names;
use document::pipeline::{stage_names, window_function_names};

const FILTER_OPERATORS: &str = "$and $comment $expr $jsonSchema $nor $or $text";
const FIELD_OPERATORS: &str = "$all $bitsAllClear $bitsAllSet $bitsAnyClear $bitsAnySet $elemMatch $eq $exists \
    $geoIntersects $geoWithin $gt $gte $in $lt $lte $mod $ne $near $nearSphere $nin $not $options $regex $size $type";
const ARRAY_MODIFIERS: &str = "$each $position $slice $sort";

/// The operators that can follow `text`.
pub(super) fn fitting(text: &str) -> Vec<&'static str> {
    let CaretContext { keys, argument, in_array } = CaretContext::after(text);
    let verb = text.split('(').next().filter(|_| text.trim_start().starts_with("db."));
    let verb = verb.map_or_else(
        || text.split_whitespace().find(|word| *word != "explain"),
        |call| call.rsplit('.').next(),
    );
    let verb = verb.unwrap_or_default().to_lowercase();
    let is_update = verb.contains("update") && argument == 1;
    if verb == "aggregate" || is_update && in_array {
        return match keys.as_slice() {
            [] | [.., "pipeline"] | ["$facet", _] => stage_names().collect(),
            [.., "$group", field] if *field != "_id" => accumulator_names().collect(),
            [.., "$setWindowFields", "output", _] => window_function_names().collect(),
            keys if keys.contains(&"$match") => in_filter(keys),
            _ => operator_names().collect(),
        };
    }
    match keys.as_slice() {
        [] if is_update => document::update::OPERATORS.to_vec(),
        ["$push" | "$addToSet", _] => ARRAY_MODIFIERS.split(' ').collect(),
        keys if argument == 0 || is_update => in_filter(keys),
        _ => operator_names().collect(),
    }
}

fn in_filter(keys: &[&str]) -> Vec<&'static str> {
    match keys {
        _ if keys.contains(&"$expr") => operator_names().collect(),
        [] | [.., "$match" | "$and" | "$or" | "$nor"] => FILTER_OPERATORS.split(' ').collect(),
        _ => FIELD_OPERATORS.split(' ').collect(),
    }
}

/// A position in a statement.
struct CaretContext<'t> {
    /// The names of the fields around it, the outermost first.
    keys: Vec<&'t str>,
    /// The number of complete documents and arrays before the argument that it is in.
    argument: usize,
    /// Whether this argument is an array.
    in_array: bool,
}

impl CaretContext<'_> {
    fn after(text: &str) -> CaretContext<'_> {
        let (mut open, mut argument, mut quote, mut escaped) = (Vec::new(), 0, None, false);
        for (at, character) in text.char_indices() {
            match (quote, character) {
                _ if escaped => escaped = false,
                (Some(_), '\\') => escaped = true,
                (Some(opening), _) if opening == character => quote = None,
                (None, '"' | '\'') => quote = Some(character),
                (None, '{' | '[') => open.push((character, last_key(text.split_at(at).0))),
                (None, '}' | ']') => {
                    open.pop();
                    argument += usize::from(open.is_empty());
                }
                _ => {}
            }
        }
        let in_array = matches!(open.first(), Some(('[', _)));
        CaretContext { keys: open.into_iter().filter_map(|(_, key)| key).collect(), argument, in_array }
    }
}

/// The name before the colon that `text` ends with.
fn last_key(text: &str) -> Option<&str> {
    let name = text.trim_end().strip_suffix(':')?.rsplit(['{', ',']).next()?;
    Some(name.trim().trim_matches(['"', '\'']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operators_that_fit_the_place_are_offered() {
        for (text, offered, not_offered) in [
            ("db.updates.find({", "$or", "$gt"),
            ("find users {name: '}', age: {", "$gt", "$set"),
            ("db.users.find({$expr: {", "$add", "$exists"),
            ("db.users.updateOne({a: [1]}, {", "$inc", "$or"),
            ("update users {} {$push: {tags: {", "$each", "$gt"),
            ("db.users.aggregate([{$limit: 1}, {", "$group", "$sum"),
            ("aggregate users [{$match: {age: {", "$exists", "$add"),
            ("aggregate users [{$group: {_id: 1, n: {", "$push", "$add"),
        ] {
            let operators = fitting(text);
            assert!(
                operators.contains(&offered) && !operators.contains(&not_offered),
                "{text}: {operators:?}"
            );
        }
    }
}
