//! The `psdb reshard` command for a key. Always holds: a shell takes any name in it for text, and it has no control characters.

use bson::Document;

/// A key pattern as `--key` takes it.
pub(crate) fn key_text(pattern: &Document) -> String {
    let fields = pattern.iter().map(|(path, kind)| format!("{}: {kind}", field_name(path)));
    format!("{{{}}}", Vec::from_iter(fields).join(", "))
}

pub(crate) fn reshard(namespace: &str, pattern: &Document, unique_ids: bool) -> String {
    let options =
        format!("--key {}{}", word(&key_text(pattern)), if unique_ids { " --unique-ids" } else { "" });
    match namespace.starts_with('-') {
        true => format!("psdb reshard {options} -- {}", word(namespace)),
        false => format!("psdb reshard {} {options}", word(namespace)),
    }
}

fn field_name(path: &str) -> String {
    if path.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !path.starts_with(|c: char| c.is_ascii_digit())
    {
        return path.to_owned();
    }
    let escaped = path.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        _ if c.is_control() => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    });
    format!("\"{}\"", String::from_iter(escaped))
}

fn word(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
        text.to_owned()
    } else if text.contains(char::is_control) {
        format!("$'{}'", text.as_bytes().escape_ascii())
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
