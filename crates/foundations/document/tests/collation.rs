//! Scripts for collations. `collation` sets one and prints its completed document. `sort` prints values in its order,
//! with `=` between equal ones, and `key` the sort key of a string. `match FILTER DOCUMENT...` prints the documents that
//! match, `eval` the value of an expression, `update DOCUMENT UPDATE` the updated document, and `run PIPELINE
//! DOCUMENT...` the resulting rows.

use std::error::Error;

use bson::Bson;
use document::collation::{SORT_KEYS, show_sort_text};
use document::expression::Expression;
use document::filter::Filter;
use document::pipeline::{Pipeline, Row};
use document::update::Update;
use document::{Collation, DocBuf, DocRef, EvalContext, Value, Variables};

use crate::support::{self, context, parse, show};

type Output = Result<String, Box<dyn Error>>;

#[test]
fn collations_pass_their_scripts() {
    support::run_scripts("collation", || {
        let mut variables = Variables::default();
        move |name: &str, arguments: &[&str]| match (name, arguments) {
            ("collation", [options]) => {
                variables.collation = Collation::parse(DocRef::Tree(&support::tree(options)))?;
                Ok(show(&Bson::Document(variables.collation.to_document())))
            }
            ("sort", texts) => sorted(texts, &variables.collation),
            ("key", [text]) => match variables.collation.sort_value(&parse(text)?) {
                Bson::String(key) => Ok(format!("version {SORT_KEYS}: {}", show_sort_text(&key))),
                other => Err(format!("not a string: {other}").into()),
            },
            ("match", [filter, documents @ ..]) => matching(filter, documents, &variables),
            ("eval", [text]) => {
                let expression = Expression::parse(&Value::from(&parse(text)?), &variables)?;
                let value =
                    expression.evaluate(support::document("{a: \"apple\"}").as_doc(), &cx(&variables))?;
                Ok(value.map_or("missing".to_owned(), |value| show(&value)))
            }
            ("update", [document, update]) => updated(document, update, &variables),
            ("run", [pipeline, documents @ ..]) => rows(pipeline, documents, &variables),
            _ => Err(format!("unknown command {name}").into()),
        }
    });
}

fn cx(variables: &Variables) -> EvalContext {
    context().with_variables(variables.clone())
}

fn lines(values: impl IntoIterator<Item = Bson>) -> String {
    values.into_iter().map(|value| show(&value)).collect::<Vec<_>>().join("\n")
}

fn sorted(texts: &[&str], collation: &Collation) -> Output {
    let mut values = texts.iter().map(|text| parse(text)).collect::<Result<Vec<_>, _>>()?;
    values.sort_by(|a, b| collation.compare(&Value::from(a), &Value::from(b)));
    let mut shown = String::new();
    for (at, value) in values.iter().enumerate() {
        let earlier = at.checked_sub(1).and_then(|earlier| values.get(earlier));
        let separator = match earlier {
            None => "",
            Some(earlier) if collation.equal(&Value::from(earlier), &Value::from(value)) => " = ",
            Some(_) => " < ",
        };
        shown = shown + separator + &show(value);
    }
    Ok(shown)
}

fn matching(filter: &str, documents: &[&str], variables: &Variables) -> Output {
    let filter = Filter::parse(support::document(filter).as_doc(), variables)?;
    let mut found = Vec::new();
    for document in documents.iter().map(|text| support::document(text)) {
        if filter.matches(document.as_doc(), &cx(variables))? {
            found.push(Bson::Document(document.to_document()));
        }
    }
    Ok(if found.is_empty() { "none".to_owned() } else { lines(found) })
}

fn updated(document: &str, update: &str, variables: &Variables) -> Output {
    let update = Update::parse(Value::from(&parse(update)?), &[], variables)?;
    let new: Option<DocBuf> = update.apply(support::document(document).as_doc(), None, &cx(variables))?;
    Ok(new.map_or("no change".to_owned(), |new| show(&Bson::Document(new.to_document()))))
}

fn rows(pipeline: &str, documents: &[&str], variables: &Variables) -> Output {
    let Bson::Array(stages) = parse(pipeline)? else { return Err("a pipeline is an array".into()) };
    let rows = Vec::from_iter(documents.iter().map(|text| Row::Raw(support::document(text))));
    let out = support::results(
        support::operators(&Pipeline::parse(&stages, variables)?.stages, rows),
        cx(variables),
    )?;
    Ok(lines(out.into_iter().map(Bson::Document)))
}
