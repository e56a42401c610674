//! Reads the field `analyzers` of an index definition. Each error names its field, and unknown fields are errors.

use std::ops::RangeInclusive;

use base::{Code, Error, Result};
use bson::{Bson, Document};
use regex_automata::meta::Regex;
use unicode_normalization::UnicodeNormalization;

use super::analyzer::{Analyzer, language_called};
use super::char_filter::CharFilter;
use super::characters::{lowercase, push_ascii, push_folded};
use super::filter::{Respell, TokenFilter};
use super::grams::{GramKind, Grams};
use super::token::MAX_TOKEN_BYTES;
use super::tokenizer::{DEFAULT_MAX_LENGTH, Tokenizer, is_breaking_space};
use super::{languages, porter};

const MAX_ANALYZERS: usize = 64;
const MAX_CHAR_FILTERS: usize = 4;
const MAX_TOKEN_FILTERS: usize = 16;
const MAX_SHINGLE_SIZE: usize = 16;
/// For patterns, replacements and the entries of mappings.
const MAX_PATTERN_BYTES: usize = 1024;
const MAX_COMPILED_PATTERN_BYTES: usize = 1 << 20;

/// The analyzers that a definition can name: its own and the built-in ones.
#[derive(Clone, Debug, Default)]
pub struct Analyzers {
    custom: Vec<Analyzer>,
}

impl Analyzers {
    /// Reads the value of `analyzers`. Fails with `UnknownError` (8).
    pub fn parse(analyzers: &Bson) -> Result<Analyzers> {
        let custom = list("analyzers", analyzers, MAX_ANALYZERS, analyzer)?;
        for (at, name) in custom.iter().map(Analyzer::name).enumerate() {
            if custom[..at].iter().any(|earlier| earlier.name() == name) {
                return Err(refused("analyzers", &format!("has the name \"{name}\" twice")));
            }
        }
        Ok(Analyzers { custom })
    }

    /// The analyzer with this name. `field` is where the definition names it.
    pub fn get(&self, name: &str, field: &str) -> Result<Analyzer> {
        let custom = self.custom.iter().find(|analyzer| analyzer.name() == name).cloned();
        custom.or_else(|| Analyzer::built_in(name)).ok_or_else(|| {
            let problem = match name.strip_prefix("lucene.") {
                Some("chinese" | "smartcn" | "japanese" | "kuromoji" | "korean" | "nori") => {
                    "is not supported: use lucene.cjk"
                }
                Some(_) => "is not supported: use lucene.standard or a custom analyzer",
                None => "is not defined in \"analyzers\"",
            };
            refused(field, &format!("names the analyzer \"{name}\", which {problem}"))
        })
    }
}

fn analyzer(spec: &mut Spec<'_>) -> Result<Analyzer> {
    let name = spec.text("name")?;
    if name.is_empty() || ["lucene.", "builtin.", "mongodb."].iter().any(|prefix| name.starts_with(prefix)) {
        return Err(spec.refuse("name", "must not be empty, or start with lucene., builtin. or mongodb."));
    }
    let char_filters = spec.list("charFilters", MAX_CHAR_FILTERS, char_filter)?;
    let tokenizer = Spec::read(spec.path_of("tokenizer"), spec.required("tokenizer")?, tokenizer)?;
    let filters = spec.list("tokenFilters", MAX_TOKEN_FILTERS, token_filter)?;
    Ok(Analyzer::new(name, char_filters, tokenizer, filters.into_iter().flatten().collect()))
}

fn char_filter(spec: &mut Spec<'_>) -> Result<CharFilter> {
    Ok(match spec.text("type")? {
        "htmlStrip" => CharFilter::HtmlStrip { kept_tags: spec.texts("ignoredTags")? },
        "icuNormalize" => CharFilter::Normalize,
        "persian" => CharFilter::Mapping(vec![("\u{200c}".to_owned(), " ".to_owned())]),
        "mapping" => {
            let entry = |(from, to): (&String, &Bson)| {
                let to = to
                    .as_str()
                    .filter(|to| !from.is_empty() && from.len().max(to.len()) <= MAX_PATTERN_BYTES)?;
                Some((from.clone(), to.to_owned()))
            };
            let mappings =
                spec.required("mappings")?.as_document().and_then(|all| all.iter().map(entry).collect());
            let mut mappings: Vec<_> = mappings.ok_or_else(|| {
                spec.refuse(
                    "mappings",
                    &format!("must map non-empty strings to strings, of at most {MAX_PATTERN_BYTES} bytes"),
                )
            })?;
            mappings.sort();
            CharFilter::Mapping(mappings)
        }
        other => return Err(spec.unsupported("type", other)),
    })
}

fn tokenizer(spec: &mut Spec<'_>) -> Result<Tokenizer> {
    let max_length =
        |spec: &mut Spec<'_>| spec.number("maxTokenLength", 1..=1 << 20, Some(DEFAULT_MAX_LENGTH));
    Ok(match spec.text("type")? {
        "standard" => Tokenizer::Standard { max_length: max_length(spec)? },
        "uaxUrlEmail" => Tokenizer::UrlEmail { max_length: max_length(spec)? },
        "whitespace" => Tokenizer::Whitespace { max_length: max_length(spec)? },
        "keyword" => Tokenizer::Keyword,
        name @ ("edgeGram" | "nGram") => Tokenizer::Grams(grams(spec, name)?),
        "regexSplit" => Tokenizer::Split(pattern(spec)?),
        "regexCaptureGroup" => {
            let pattern = pattern(spec)?;
            Tokenizer::Capture { group: spec.number("group", 0..=pattern.captures_len() - 1, None)?, pattern }
        }
        other => return Err(spec.unsupported("type", other)),
    })
}

fn token_filter(spec: &mut Spec<'_>) -> Result<Option<TokenFilter>> {
    let includes = |spec: &mut Spec<'_>, name| spec.choice(name, &[("omit", false), ("include", true)]);
    Ok(Some(match spec.text("type")? {
        "lowercase" => TokenFilter::Lowercase,
        "asciiFolding" if includes(spec, "originalTokens")? => TokenFilter::AddAscii,
        "asciiFolding" => TokenFilter::Normalize(push_ascii),
        "icuFolding" => TokenFilter::Normalize(push_folded),
        "icuNormalizer" => {
            let forms: [(&str, Respell); 4] = [
                ("nfc", |word, out| out.extend(word.nfc())),
                ("nfd", |word, out| out.extend(word.nfd())),
                ("nfkc", |word, out| out.extend(word.nfkc())),
                ("nfkd", |word, out| out.extend(word.nfkd())),
            ];
            TokenFilter::Normalize(spec.choice("normalizationForm", &forms)?)
        }
        "englishPossessive" => TokenFilter::Shorten(languages::without_possessive),
        "trim" => TokenFilter::Shorten(|word| word.trim_matches(is_breaking_space)),
        "reverse" => TokenFilter::Reverse,
        "removeDuplicates" => TokenFilter::RemoveDuplicates,
        // No token spans several positions, so every stream is flat.
        "flattenGraph" => return Ok(None),
        "porterStemming" => TokenFilter::Stem(porter::stem),
        "snowballStemming" => match spec.text("stemmerName")? {
            "porter" => TokenFilter::Stem(porter::stem),
            name => TokenFilter::Snowball(
                language_called(name).ok_or_else(|| spec.unsupported("stemmerName", name))?,
            ),
        },
        "stopword" => stop_words(spec)?,
        "length" => {
            let min = spec.number("min", 0..=MAX_TOKEN_BYTES, Some(0))?;
            TokenFilter::Length(min..=spec.number("max", min..=i32::MAX as usize, Some(DEFAULT_MAX_LENGTH))?)
        }
        "regex" => {
            let pattern = pattern(spec)?;
            let max_matches = spec.choice("matches", &[("all", usize::MAX), ("first", 1)])?;
            TokenFilter::Replace { replacement: replacement(spec, &pattern)?, pattern, max_matches }
        }
        name @ ("edgeGram" | "nGram") => TokenFilter::Grams {
            grams: grams(spec, name)?,
            keeps_other_lengths: includes(spec, "termNotInBounds")?,
        },
        "shingle" => {
            let min = spec.number("minShingleSize", 2..=MAX_SHINGLE_SIZE, None)?;
            TokenFilter::Shingles(min..=spec.number("maxShingleSize", min..=MAX_SHINGLE_SIZE, None)?)
        }
        other => return Err(spec.unsupported("type", other)),
    }))
}

fn stop_words(spec: &mut Spec<'_>) -> Result<TokenFilter> {
    let ignores_case = spec.optional("ignoreCase").map_or(Some(true), Bson::as_bool);
    let ignores_case = ignores_case.ok_or_else(|| spec.refuse("ignoreCase", "must be a boolean"))?;
    let words = spec.texts("tokens")?;
    if words.is_empty() {
        return Err(spec.refuse("tokens", "must have at least one string"));
    }
    let words = words.into_iter().map(|word| if ignores_case { lowercase(&word).into_owned() } else { word });
    Ok(TokenFilter::StopWords { words: words.collect(), ignores_case })
}

fn grams(spec: &mut Spec<'_>, name: &str) -> Result<Grams> {
    let kind = if name == "edgeGram" { GramKind::Edge } else { GramKind::All };
    let min = spec.number("minGram", 1..=Grams::MAX_LENGTH, None)?;
    Ok(Grams { kind, min, max: spec.number("maxGram", min..=Grams::MAX_LENGTH, None)? })
}

fn pattern(spec: &mut Spec<'_>) -> Result<Regex> {
    let config = Regex::config().nfa_size_limit(Some(MAX_COMPILED_PATTERN_BYTES));
    Regex::builder().configure(config).build(spec.text("pattern")?).map_err(|error| {
        let reason = error.syntax_error().map_or_else(|| "it is too large".to_owned(), ToString::to_string);
        spec.refuse("pattern", &format!("is not a supported regular expression: {reason}"))
    })
}

/// Translates a replacement from Java's syntax, in which `$1a` is a group and a letter, and `\` quotes a character.
fn replacement(spec: &mut Spec<'_>, pattern: &Regex) -> Result<String> {
    let (mut out, mut chars) = (String::new(), spec.text("replacement")?.chars());
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next().unwrap_or(c) {
                '$' => out.push_str("$$"),
                quoted => out.push(quoted),
            },
            '$' => match chars.next().and_then(|digit| digit.to_digit(10)) {
                Some(group) if (group as usize) < pattern.captures_len() => {
                    out.push_str(&format!("${{{group}}}"))
                }
                _ => return Err(spec.refuse("replacement", "must have the number of a group after each $")),
            },
            _ => out.push(c),
        }
    }
    Ok(out)
}

fn refused(path: &str, problem: &str) -> Error {
    Error::new(Code::UNKNOWN_ERROR, format!("\"{path}\" {problem}"))
}

fn list<T>(path: &str, value: &Bson, max: usize, read: fn(&mut Spec<'_>) -> Result<T>) -> Result<Vec<T>> {
    let elements = value.as_array().filter(|elements| elements.len() <= max);
    let elements =
        elements.ok_or_else(|| refused(path, &format!("must be an array of at most {max} documents")))?;
    elements
        .iter()
        .enumerate()
        .map(|(at, element)| Spec::read(format!("{path}[{at}]"), element, read))
        .collect()
}

/// A document of the definition, with the names of the fields that were asked for.
struct Spec<'a> {
    path: String,
    fields: &'a Document,
    known: Vec<&'static str>,
}

impl<'a> Spec<'a> {
    fn read<T>(path: String, value: &'a Bson, read: fn(&mut Spec<'_>) -> Result<T>) -> Result<T> {
        let fields = value.as_document().ok_or_else(|| refused(&path, "must be a document"))?;
        let mut spec = Spec { path, fields, known: Vec::new() };
        let parsed = read(&mut spec)?;
        match fields.keys().find(|name| !spec.known.contains(&name.as_str())) {
            Some(name) => Err(spec.refuse(name, "is not a recognized field")),
            None => Ok(parsed),
        }
    }

    fn path_of(&self, name: &str) -> String {
        format!("{}.{name}", self.path)
    }

    fn refuse(&self, name: &str, problem: &str) -> Error {
        refused(&self.path_of(name), problem)
    }

    fn unsupported(&self, name: &str, value: &str) -> Error {
        self.refuse(name, &format!("is \"{value}\", which is not supported"))
    }

    fn optional(&mut self, name: &'static str) -> Option<&'a Bson> {
        self.known.push(name);
        self.fields.get(name)
    }

    fn required(&mut self, name: &'static str) -> Result<&'a Bson> {
        self.optional(name).ok_or_else(|| self.refuse(name, "is required"))
    }

    fn text(&mut self, name: &'static str) -> Result<&'a str> {
        let text = self.required(name)?.as_str().filter(|text| text.len() <= MAX_PATTERN_BYTES);
        text.ok_or_else(|| {
            self.refuse(name, &format!("must be a string of at most {MAX_PATTERN_BYTES} bytes"))
        })
    }

    fn texts(&mut self, name: &'static str) -> Result<Vec<String>> {
        let Some(value) = self.optional(name) else { return Ok(Vec::new()) };
        let texts = value
            .as_array()
            .and_then(|all| all.iter().map(|text| text.as_str().map(str::to_owned)).collect());
        texts.ok_or_else(|| self.refuse(name, "must be an array of strings"))
    }

    fn list<T>(
        &mut self,
        name: &'static str,
        max: usize,
        read: fn(&mut Spec<'_>) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.optional(name).map_or(Ok(Vec::new()), |value| list(&self.path_of(name), value, max, read))
    }

    fn number(
        &mut self,
        name: &'static str,
        bounds: RangeInclusive<usize>,
        default: Option<usize>,
    ) -> Result<usize> {
        let number = match self.optional(name) {
            None => default,
            Some(&Bson::Int32(number)) => usize::try_from(number).ok(),
            Some(&Bson::Int64(number)) => usize::try_from(number).ok(),
            Some(&Bson::Double(number)) if number >= 0.0 && number.fract() == 0.0 => Some(number as usize),
            Some(_) => None,
        };
        let problem = || format!("must be an integer within bounds [{}, {}]", bounds.start(), bounds.end());
        number.filter(|number| bounds.contains(number)).ok_or_else(|| self.refuse(name, &problem()))
    }

    /// The first choice is the default.
    fn choice<T: Copy>(&mut self, name: &'static str, choices: &[(&str, T)]) -> Result<T> {
        let value = self.optional(name);
        let chosen =
            choices.iter().find(|(choice, _)| value.is_none_or(|value| value.as_str() == Some(choice)));
        chosen.map(|(_, meaning)| *meaning).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(choice, _)| *choice).collect();
            self.refuse(name, &format!("must be one of {}", names.join(", ")))
        })
    }
}
