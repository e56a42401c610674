//! Arguments that the sharding commands share: the full name of a collection, and the selection of a shard.
//!
//! A shard is selected by a document that it owns, or by its bounds as `config.chunks` shows them: signed numbers that
//! represent hashes.

use base::{Code, Error, Namespace, Result};
use bson::Bson;
use document::Value;
use router::ShardSelector;
use router::config_database::{CONFIG_DATABASE, hash_of_number};

use crate::call::Call;

/// The collection whose full name is the value of the first field. Fails with `InvalidNamespace` (73), also for
/// collections of `config`.
pub(crate) fn full_namespace(call: &Call<'_>) -> Result<Namespace> {
    let Some(Value::String(name)) = call.target.decode() else {
        let message = format!("{} requires the full name of a collection, as a string", call.spec.name);
        return Err(Error::type_mismatch(message));
    };
    let namespace = Namespace::parse(name)?;
    if namespace.database == CONFIG_DATABASE {
        let message = format!("{namespace} is a view of the catalog and has no shards");
        return Err(Error::new(Code::INVALID_NAMESPACE, message));
    }
    Ok(namespace)
}

/// The shard that the command selects: with a document in one of the fields `documents`, or with `bounds`. Fails with
/// `InvalidOptions` (72) unless exactly one of these fields is present.
pub(super) fn selector(call: &Call<'_>, documents: &[&str]) -> Result<ShardSelector> {
    let mut given = Vec::new();
    for name in documents {
        given.extend(call.document(name).map(|values| ShardSelector::Owner(values.to_document())));
    }
    if call.fields.element("bounds").is_some() {
        let (first, last) = bounds(call)?;
        given.push(ShardSelector::Span(first, last));
    }
    match (given.pop(), given.is_empty()) {
        (Some(selector), true) => Ok(selector),
        _ => {
            let names = documents.join(", ");
            let message = format!("{} requires exactly one of: {names}, bounds", call.spec.name);
            Err(Error::new(Code::INVALID_OPTIONS, message))
        }
    }
}

/// The first and the last hash of `bounds`. Fails with `BadValue` (2) if it is not valid.
pub(super) fn bounds(call: &Call<'_>) -> Result<(u64, u64)> {
    let given = call.values("bounds");
    let wrong = || {
        Error::bad_value(
            "bounds must be the documents min and max of a shard in config.chunks, whose first field is a long, MinKey \
             or MaxKey",
        )
    };
    let [min, max] = given.as_slice() else { return Err(wrong()) };
    let first = match first_value(min) {
        Some(Bson::MinKey) => 0,
        Some(Bson::Int64(number)) => hash_of_number(*number),
        _ => return Err(wrong()),
    };
    let last = match first_value(max) {
        Some(Bson::MaxKey) => u64::MAX,
        Some(Bson::Int64(number)) => hash_of_number(*number).checked_sub(1).ok_or_else(wrong)?,
        _ => return Err(wrong()),
    };
    if first > last {
        return Err(Error::bad_value("the lower bound must be less than the upper bound"));
    }
    Ok((first, last))
}

fn first_value(bound: &Bson) -> Option<&Bson> {
    bound.as_document()?.values().next()
}
