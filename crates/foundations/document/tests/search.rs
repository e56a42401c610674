//! Scripts for searches: `$text` and the operators that find near documents. `documents` sets the documents, and `index`
//! the weights and the language of the text index. `find` prints the matching documents by `_id`, each with its score or
//! distance, the best ones first.

use std::error::Error;
use std::sync::Arc;

use bson::{Bson, Document};
use document::filter::Filter;
use document::metadata::MetadataField;
use document::text::{Language, StopList, TextFields};
use document::{DocRef, Variables};
use proptest::prelude::*;

use crate::support::{self, context, show};

#[test]
fn searches_pass_their_scripts() {
    support::run_scripts("search", || {
        let (mut documents, mut variables) = (Vec::new(), Variables::default());
        move |name: &str, arguments: &[&str]| match (name, arguments) {
            ("documents", texts) => {
                documents = texts.iter().map(|text| support::tree(text)).collect();
                Ok(String::new())
            }
            ("index", [weights, language]) => {
                variables.text_fields = Some(Arc::new(index(&support::tree(weights), language)?));
                Ok(String::new())
            }
            ("find", [filter]) => found(&documents, &support::tree(filter), &variables),
            _ => Err(format!("unknown command {name}").into()),
        }
    });
}

fn index(weights: &Document, language: &str) -> Result<TextFields, Box<dyn Error>> {
    let weight =
        |(path, weight): (&String, &Bson)| (path.clone(), weight.as_i32().unwrap_or(1).cast_unsigned());
    Ok(TextFields {
        weights: weights.iter().map(weight).collect(),
        default_language: Language::find(language).ok_or("unknown language")?,
        stop_list: StopList::MongoDb,
        language_override: "language".to_owned(),
    })
}

fn found(documents: &[Document], filter: &Document, variables: &Variables) -> Result<String, Box<dyn Error>> {
    let filter = Filter::parse(DocRef::Tree(filter), variables)?;
    let cx = context();
    let mut found = Vec::new();
    for document in documents {
        let document = DocRef::Tree(document);
        if !filter.matches(document, &cx)? {
            continue;
        }
        let metadata = filter.metadata(document, &cx)?.ok_or("no search")?;
        let number = |field| metadata.get(field).and_then(Bson::as_f64);
        let (score, distance) = (number(MetadataField::TextScore), number(MetadataField::GeoNearDistance));
        let id = document.get("_id").map(|id| show(&id.to_bson())).unwrap_or_default();
        found.push((distance.or(score.map(|score| -score)).unwrap_or_default(), id));
    }
    found.sort_by(|a, b| a.0.total_cmp(&b.0));
    let line = |(rank, id): &(f64, String)| format!("{id}: {}", rank.abs());
    Ok(if found.is_empty() { "none".into() } else { found.iter().map(line).collect::<Vec<_>>().join("\n") })
}

const LANGUAGES: [&str; 16] = [
    "none",
    "danish",
    "dutch",
    "english",
    "finnish",
    "french",
    "german",
    "hungarian",
    "italian",
    "norwegian",
    "portuguese",
    "romanian",
    "russian",
    "spanish",
    "swedish",
    "turkish",
];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(500) })]

    /// A document is found by each of its own words, whatever they are, unless they are stop words.
    #[test]
    fn the_terms_of_a_search_are_those_of_the_documents(text in ".{0,40}", language in 0..LANGUAGES.len()) {
        let fields = index(&bson::doc! { "a": 1 }, LANGUAGES[language]).expect("a language");
        let document = bson::doc! { "a": text.clone() };
        let indexed = fields.index_terms(DocRef::Tree(&document)).expect("terms");
        let mut variables = Variables::default();
        variables.text_fields = Some(Arc::new(fields));
        // Quotation marks and dashes have a meaning in a search.
        let search = text.replace(['"', '-'], " ");
        let filter = bson::doc! { "$text": { "$search": search } };
        let filter = Filter::parse(DocRef::Tree(&filter), &variables).expect("a search");
        let terms = filter.text().expect("a search").index_terms();
        prop_assert!(terms.iter().all(|term| indexed.contains_key(term)));
        prop_assert_eq!(filter.matches(DocRef::Tree(&document), &context()).expect("no limit"), !terms.is_empty());
    }
}
