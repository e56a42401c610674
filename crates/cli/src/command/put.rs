//! `psdb put KEY VALUE`: stores a value under a key.
//!
//! Always holds: no digit is lost, and a word or a number is stored in another form only with a warning.

use std::io::Read;

use bson::{Bson, Document, doc};

use super::kv::{self, KvTarget};
use crate::failure::Failure;
use crate::literal::{self, Parser};
use crate::{output, request};

/// A double has at most 17 significant digits.
const DOUBLE_DIGITS_MAX: usize = 17;

/// Store a value under a key, and replace the old value.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb put greeting hello\n  \
    psdb put user:1 '{name: \"Ada\", age: 36}'\n  \
    psdb put readme - < README.md")]
pub(super) struct Arguments {
    #[command(flatten)]
    store: KvTarget,
    /// The key.
    key: String,
    /// The value: JSON or a literal of the shell, or otherwise text, such as 01234; "-" reads it from standard input.
    #[arg(allow_hyphen_values = true)]
    value: String,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let text = match arguments.value.as_str() {
        "-" => {
            let mut text = String::new();
            std::io::stdin().read_to_string(&mut text)?;
            text
        }
        value => value.to_owned(),
    };
    let value = interpret(&text);
    if is_surprising(&text, &value) {
        output::warn(format_args!(
            "warning: the value is stored as {}; to store it as text, make it a JSON string in double quotes",
            literal::json::line(&value, literal::json::Form::Relaxed)
        ));
    }
    let store = arguments.store.open()?;
    let key = arguments.key;
    let document = doc! { "_id": &key, "value": value };
    let options: Document = doc! { "upsert": true };
    store
        .command(request::update(&store.collection, doc! { "_id": &key }, document.into(), false, options))
        .await?;
    Ok(())
}

/// The value that a text stands for.
fn interpret(text: &str) -> Bson {
    let token = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let is_number =
        token.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) && token != "-Infinity";
    let means_it = |value: &Bson| match value {
        _ if is_bracketed(text) => true,
        _ if is_number => is_exact_number(token, value),
        // Outside of brackets, what looks like a comment is a part of the text.
        _ => {
            let mut parser = Parser::new(token);
            parser.peek().is_ok()
                && parser.position() == 0
                && parser.value().is_ok()
                && parser.rest().is_empty()
        }
    };
    literal::parse(text).ok().filter(means_it).unwrap_or_else(|| Bson::String(text.to_owned()))
}

fn is_bracketed(text: &str) -> bool {
    matches!(Parser::new(text).peek(), Ok(Some('{' | '[')))
}

/// Whether the text is a number in JSON, and the value has all of its digits.
fn is_exact_number(text: &str, value: &Bson) -> bool {
    let digits = |number: &str| {
        let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    serde_json::from_str::<serde_json::Number>(text).is_ok()
        && match value {
            Bson::Double(number) => {
                let written = digits(text);
                let stored = format!("{number:.*e}", written.len().clamp(1, DOUBLE_DIGITS_MAX) - 1);
                text.contains(['.', 'e', 'E']) && digits(&stored) == written
            }
            _ => true,
        }
}

/// Whether a text that may be meant as text is stored as something that `get` shows differently.
fn is_surprising(text: &str, value: &Bson) -> bool {
    let token = text.trim();
    let has_arguments = token.ends_with(')') && !token.ends_with("()");
    let is_explicit = is_bracketed(text) || token.starts_with('"') || has_arguments;
    !is_explicit && kv::text(value).trim() != token
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_resembles_a_literal_stays_text() {
        let texts = "01234|+4930123|0x1F|5 // apples|.5|5.|-007|true // so|/* a */ 1|\"a\" // b|1e999|1e-999|12345678901234567890|\
                     0.12345678901234567890123|01234\n|/usr/bin|{broken|";
        for text in texts.split('|') {
            assert_eq!(interpret(text), Bson::String(text.to_owned()));
            assert!(!is_surprising(text, &interpret(text)), "{text}");
        }
    }

    #[test]
    fn literals_keep_their_meaning_and_the_doubtful_ones_get_a_warning() {
        let plain = "7|-7\n|9007199254740993|0.1|0.30000000000000004|true|null|\"01234\"|{zip: 01234} // a|// a\n[0x1F]|\
                     ObjectId('65f1c0ffee65f1c0ffee65f1')|NumberLong(5)";
        for (texts, is_warned) in
            [(plain, false), ("1.10|1e5|0.10000000000000001|'a'|/usr/|-Infinity|MinKey", true)]
        {
            for text in texts.split('|') {
                assert_eq!(Ok(interpret(text)), literal::parse(text), "{text}");
                assert_eq!(is_surprising(text, &interpret(text)), is_warned, "{text}");
            }
        }
        assert!(is_surprising("Date()", &interpret("Date()")));
    }
}
