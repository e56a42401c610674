//! The name of a user who signs in with a certificate: the subject of the certificate, as MongoDB writes it.
//!
//! This is the format of RFC 2253: the attributes in reverse order, with special characters escaped. The names of the
//! attributes are those of OpenSSL.

use std::fmt::Write as _;

use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

/// The names of attributes. Others are written as numbers.
const NAMES: [(&str, &str); 32] = [
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("1.2.840.113549.1.9.2", "unstructuredName"),
    ("1.3.6.1.4.1.311.60.2.1.1", "jurisdictionL"),
    ("1.3.6.1.4.1.311.60.2.1.2", "jurisdictionST"),
    ("1.3.6.1.4.1.311.60.2.1.3", "jurisdictionC"),
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.13", "description"),
    ("2.5.4.15", "businessCategory"),
    ("2.5.4.16", "postalAddress"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.18", "postOfficeBox"),
    ("2.5.4.20", "telephoneNumber"),
    ("2.5.4.41", "name"),
    ("2.5.4.42", "GN"),
    ("2.5.4.43", "initials"),
    ("2.5.4.44", "generationQualifier"),
    ("2.5.4.45", "x500UniqueIdentifier"),
    ("2.5.4.46", "dnQualifier"),
    ("2.5.4.65", "pseudonym"),
    ("2.5.4.72", "role"),
    ("2.5.4.97", "organizationIdentifier"),
];

/// The subject of a certificate in DER. Returns `None` if it cannot be read, is empty, or has control characters.
pub fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let mut parts = Vec::new();
    for names in certificate.subject().iter() {
        let mut names: Vec<String> = names.iter().map(attribute).collect::<Option<_>>()?;
        names.reverse();
        parts.push(names.join("+"));
    }
    parts.reverse();
    Some(parts.join(",")).filter(|subject| !subject.is_empty())
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let number = attribute.attr_type().to_id_string();
    let known = NAMES.iter().find(|(known, _)| *known == number);
    let value = text(attribute).filter(|text| !text.contains(char::is_control))?;
    Some(format!("{}={}", known.map_or(number.as_str(), |(_, name)| name), escaped(&value)))
}

/// The value of an attribute that is a string.
fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::NumericString | Tag::VisibleString => {
            String::from_utf8(bytes.to_vec()).ok()
        }
        // Latin-1, in practice.
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units = bytes
                .chunks_exact(2)
                .map(|unit| unit.iter().fold(0, |unit, byte| unit << 8 | u16::from(*byte)));
            String::from_utf16(&units.collect::<Vec<u16>>()).ok()
        }
        Tag::UniversalString => {
            let units = bytes
                .chunks_exact(4)
                .map(|unit| unit.iter().fold(0, |unit, byte| unit << 8 | u32::from(*byte)));
            units.map(char::from_u32).collect()
        }
        _ => None,
    }
}

/// Escapes special characters, and each byte of those that are not ASCII.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for (position, byte) in text.bytes().enumerate() {
        match byte {
            b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => escaped.extend(['\\', char::from(byte)]),
            b' ' | b'#' if position == 0 => escaped.extend(['\\', char::from(byte)]),
            0x80.. => write!(escaped, "\\{byte:02X}").expect("writing to a string does not fail"),
            _ => escaped.push(char::from(byte)),
        }
    }
    // MongoDB does not escape the space at the end of a shorter value.
    if escaped.len() > 2 && escaped.ends_with(' ') {
        escaped.insert(escaped.len() - 1, '\\');
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected names are those that MongoDB 6.0 shows for the same subjects.
    #[test]
    fn subjects_are_written_as_mongodb_writes_them() {
        let plain = include_bytes!("../tests/certificates/plain.der");
        let name = "CN=client,OU=Drivers,O=MDB,L=New York City,ST=New York,C=US";
        assert_eq!(subject(plain).as_deref(), Some(name));

        let attributes = include_bytes!("../tests/certificates/attributes.der");
        let name = "1.2.3.4=x y,SN=Love,GN=Ada,title=Dr,serialNumber=77,street=s 1,emailAddress=x@y.z,\
                    UID=u1+CN=a\\+b,DC=example,DC=com";
        assert_eq!(subject(attributes).as_deref(), Some(name));

        let escapes = include_bytes!("../tests/certificates/escapes.der");
        let name = r#"L=\ \ ,OU=a ,O=\#x,CN=\ lead\, \"q\" \<x\>\; \\ # \C3\A9 \C3\BC trail\ "#;
        assert_eq!(subject(escapes).as_deref(), Some(name));
    }

    #[test]
    fn certificates_that_cannot_be_read_or_have_control_characters_name_nobody() {
        let plain = include_bytes!("../tests/certificates/plain.der");
        assert_eq!(subject(&plain[..plain.len() / 2]), None);
        assert_eq!(subject(b""), None);
        assert_eq!(subject(include_bytes!("../tests/certificates/control.der")), None);
    }
}
