//! The argument `authenticationRestrictions`: from where a user may connect.

use std::net::IpAddr;

use base::{Code, Error, Result};
use catalog::access::Restriction;
use document::{DocRef, Value};

use crate::call::Call;
use crate::request::fields::{Accepts, Field, Fields, field};

const FIELDS: &[Field] = &[field("clientSource", Accepts::Array), field("serverAddress", Accepts::Array)];

/// The argument `authenticationRestrictions`.
pub(super) fn given_restrictions(call: &Call<'_>) -> Result<Option<Vec<Restriction>>> {
    let given = call.fields.value("authenticationRestrictions").and_then(|given| given.as_array());
    given.map(|given| given.iter().map(|restriction| read(&restriction)).collect()).transpose()
}

fn read(restriction: &Value<'_>) -> Result<Restriction> {
    let Value::Document(DocRef::Raw(document)) = restriction else {
        return Err(Error::type_mismatch("authenticationRestrictions must be an array of documents"));
    };
    let fields = Fields::read("authenticationRestrictions", FIELDS, *document)?;
    if FIELDS.iter().all(|field| fields.element(field.name).is_none()) {
        let message = "At least one of 'clientSource' or 'serverAddress' must be set";
        return Err(Error::new(Code::COLLECTION_IS_EMPTY, message));
    }
    let ranges = |name| match fields.value(name).and_then(|ranges| ranges.as_array()) {
        Some(ranges) => ranges.iter().map(|range| read_range(&range)).collect(),
        None => Ok(Vec::new()),
    };
    Ok(Restriction { client_source: ranges("clientSource")?, server_address: ranges("serverAddress")? })
}

/// An address, or a range of addresses in CIDR notation.
fn read_range(range: &Value<'_>) -> Result<String> {
    let text = range.as_str().filter(|text| is_range(text));
    text.map(str::to_owned).ok_or_else(|| Error::bad_value("Invalid IP address in CIDR string"))
}

fn is_range(text: &str) -> bool {
    let (address, prefix) =
        text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    let bits_max = if address.is_ipv4() { 32 } else { 128 };
    prefix.is_none_or(|bits| bits.parse::<u8>().is_ok_and(|bits| bits <= bits_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_an_address_with_an_optional_length_of_its_prefix() {
        for text in ["127.0.0.1", "10.0.0.0/8", "::1", "fd00::/64"] {
            assert!(is_range(text), "{text}");
        }
        for text in ["", "localhost", "10.0.0/8", "10.0.0.0/33", "10.0.0.0/", "::1/129"] {
            assert!(!is_range(text), "{text}");
        }
    }
}
