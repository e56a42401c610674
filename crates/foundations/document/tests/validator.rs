//! Scripts for validators. `validator` sets the validator, and `check` prints for each document whether it is valid, or the details of
//! the error that a write of it gets.

use bson::Bson;
use document::Variables;
use document::validator::Validator;

use crate::support::{self, context, document, show};

#[test]
fn validators_pass_their_scripts() {
    support::run_scripts("validator", || {
        let mut validator = None;
        move |name: &str, arguments: &[&str]| match (name, arguments) {
            ("validator", [source]) => {
                validator = Some(Validator::parse(document(source), &Variables::default())?);
                Ok(String::new())
            }
            ("check", documents) => {
                let validator = validator.as_ref().ok_or("there is no validator")?;
                let results = documents.iter().map(|text| check(validator, text));
                Ok(results.collect::<base::Result<Vec<String>>>()?.join("\n"))
            }
            _ => Err(format!("unknown command {name}").into()),
        }
    });
}

fn check(validator: &Validator, text: &str) -> base::Result<String> {
    let checked = document(text);
    if validator.accepts(checked.as_doc(), &context())? {
        return Ok("valid".to_owned());
    }
    let error = validator.rejection(checked.as_doc(), &context())?;
    let details = document::validate::into_document(error.details.unwrap_or_default().into())?;
    Ok(format!("{:?} {}", error.code, show(&Bson::Document(details.to_document()))))
}
