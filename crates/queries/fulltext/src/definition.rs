//! The definition of a search index, as `createSearchIndexes` takes it.
//!
//! Invariant: an option that is accepted has its effect. All others are refused by name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::Result;
use document::{DocRef, Value};

use crate::analysis::{Analyzer, Analyzers, Autocomplete, GramKind, Grams};
use crate::argument::Argument;
use crate::field::{Level, check_path, descend};
use crate::mapping::{Detail, GeoType, Mapping, Normalizer, NumberType, Similarity, StringType, Types};
use crate::segment_size::SegmentSize;
use crate::stored_source::StoredSource;

const TYPES: [&str; 14] = [
    "autocomplete",
    "boolean",
    "date",
    "dateFacet",
    "document",
    "embeddedDocuments",
    "geo",
    "number",
    "numberFacet",
    "objectId",
    "string",
    "stringFacet",
    "token",
    "uuid",
];
const STATIC_FIELDS_MAX: usize = 10_000;
const PATH_DEPTH_MAX: usize = 50;
/// For synonym mappings, type sets, and the `multi` analyzers of a field.
const NAMES_MAX: usize = 64;
const GRAM_CHARS_MAX: u32 = Grams::MAX_LENGTH as u32;

/// A checked definition.
pub struct Definition {
    /// By their levels.
    scopes: Vec<Scope>,
    pub(crate) stored_source: Option<StoredSource>,
    pub(crate) synonyms: BTreeMap<String, SynonymMapping>,
    pub(crate) size: SegmentSize,
}

/// The documents, or the embedded documents of one path.
#[derive(Default)]
pub(crate) struct Scope {
    pub(crate) parent: Level,
    pub(crate) path: String,
    pub(crate) mapping: Mapping,
}

pub(crate) struct SynonymMapping {
    pub(crate) analyzer: Analyzer,
    pub(crate) collection: String,
}

impl Definition {
    /// An error names the field.
    pub fn parse(definition: DocRef<'_>) -> Result<Definition> {
        let root = Argument::root(definition);
        root.allow(&[
            "mappings",
            "analyzer",
            "searchAnalyzer",
            "analyzers",
            "storedSource",
            "synonyms",
            "typeSets",
            "numPartitions",
        ])?;
        if root.integer_or("numPartitions", 1, 1..=u32::MAX)? > 1 {
            return Err(root
                .require("numPartitions")?
                .invalid("must be 1: PSDB partitions an index by the shards of its collection"));
        }
        let mut parser = Parser::new(&root)?;
        let mappings = root.require("mappings")?;
        mappings.allow(&["dynamic", "fields"])?;
        parser.scopes[0].mapping = parser.mapping(&mappings, Level::ROOT, "")?;
        Ok(Definition {
            stored_source: root
                .get("storedSource")
                .map_or(Ok(None), |option| StoredSource::parse(&option))?,
            synonyms: parser.synonyms(&root)?,
            scopes: parser.scopes,
            size: SegmentSize::DEFAULT,
        })
    }

    /// The same, with segments of this size.
    #[must_use]
    pub fn building(self, size: SegmentSize) -> Definition {
        Definition { size, ..self }
    }

    /// The collection that has the synonyms of a mapping, in the database of the index.
    pub fn synonym_collection(&self, mapping: &str) -> Option<&str> {
        self.synonyms.get(mapping).map(|mapping| mapping.collection.as_str())
    }

    pub(crate) fn scope(&self, level: Level) -> &Scope {
        &self.scopes[usize::from(level.0)]
    }

    pub(crate) fn levels(&self) -> usize {
        self.scopes.len()
    }

    /// The types of a path, which begins at the root for each level.
    pub(crate) fn types(&self, level: Level, path: &str) -> Option<&Types> {
        let scope = self.scope(level);
        scope.mapping.path(if level == Level::ROOT {
            path
        } else {
            path.strip_prefix(&scope.path)?.strip_prefix('.')?
        })
    }

    /// The types of a path in each level that maps it.
    pub(crate) fn types_anywhere(&self, path: &str) -> impl Iterator<Item = (Level, &Types)> {
        (0..self.scopes.len() as u8).map(Level).filter_map(|level| Some((level, self.types(level, path)?)))
    }

    /// The embedded documents of a path, at any depth below a level.
    pub(crate) fn embedded(&self, outer: Level, path: &str) -> Option<Level> {
        let mut children =
            (1..self.scopes.len() as u8).map(Level).filter(|level| self.scope(*level).parent == outer);
        children.find_map(|level| {
            if self.scope(level).path == path { Some(level) } else { self.embedded(level, path) }
        })
    }
}

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Definition")
            .field("fields", &self.scope(Level::ROOT).mapping.fields.keys())
            .finish_non_exhaustive()
    }
}

struct Parser {
    analyzers: Analyzers,
    default_string: StringType,
    type_sets: BTreeMap<String, Arc<Types>>,
    scopes: Vec<Scope>,
    static_fields: usize,
}

impl Parser {
    fn new(root: &Argument<'_>) -> Result<Parser> {
        let mut parser = Parser {
            analyzers: root
                .get("analyzers")
                .map(|list| Analyzers::parse(&list.value.to_bson()))
                .transpose()?
                .unwrap_or_default(),
            default_string: StringType {
                analyzer: Analyzer::standard(),
                search_analyzer: Analyzer::standard(),
                detail: Detail::Positions,
                has_norms: true,
                can_highlight: true,
                chars_max: usize::MAX,
                similarity: Similarity::Bm25,
            },
            type_sets: BTreeMap::new(),
            scopes: vec![Scope::default()],
            static_fields: 0,
        };
        parser.default_string = parser.with_analyzers(root)?;
        for set in root.optional_list("typeSets", NAMES_MAX)? {
            set.allow(&["name", "types"])?;
            let (name, list) = (set.require("name")?, set.require("types")?);
            let types = Types { is_dynamic: true, ..parser.types(&list, Level::ROOT, "")? };
            if types.document.is_some() || types.embedded.is_some() {
                return Err(list.invalid("cannot have the types document and embeddedDocuments"));
            }
            if parser.type_sets.insert(name.string()?.to_owned(), Arc::new(types)).is_some() {
                return Err(name.invalid("must be unique"));
            }
        }
        Ok(parser)
    }

    fn analyzer(&self, options: &Argument<'_>, name: &str) -> Result<Option<Analyzer>> {
        options.get(name).map(|option| self.analyzers.get(option.string()?, &option.name)).transpose()
    }

    fn with_analyzers(&self, options: &Argument<'_>) -> Result<StringType> {
        let (default, own) = (self.default_string.clone(), self.analyzer(options, "analyzer")?);
        Ok(StringType {
            search_analyzer: self
                .analyzer(options, "searchAnalyzer")?
                .or(own.clone())
                .unwrap_or(default.search_analyzer),
            analyzer: own.unwrap_or(default.analyzer),
            ..default
        })
    }

    fn synonyms(&self, root: &Argument<'_>) -> Result<BTreeMap<String, SynonymMapping>> {
        let mut mappings = BTreeMap::new();
        for options in root.optional_list("synonyms", NAMES_MAX)? {
            options.allow(&["name", "analyzer", "source"])?;
            let (name, analyzer, source) =
                (options.require("name")?, options.require("analyzer")?, options.require("source")?);
            source.allow(&["collection"])?;
            let collection = source.require("collection")?;
            if collection.string()?.is_empty() || collection.string()?.contains(['\0', '$']) {
                return Err(collection.invalid("must be the name of a collection"));
            }
            let mapping = SynonymMapping {
                analyzer: self.analyzers.get(analyzer.string()?, &analyzer.name)?,
                collection: collection.string()?.to_owned(),
            };
            if name.string()?.is_empty() || mappings.insert(name.string()?.to_owned(), mapping).is_some() {
                return Err(name.invalid("must be unique and not empty"));
            }
        }
        Ok(mappings)
    }

    fn dynamic(&self, options: &Argument<'_>) -> Result<Option<Arc<Types>>> {
        if let Some(dynamic @ Argument { value: Value::Document(_), .. }) = options.get("dynamic") {
            dynamic.allow(&["typeSet"])?;
            let name = dynamic.require("typeSet")?;
            return self
                .type_sets
                .get(name.string()?)
                .cloned()
                .map(Some)
                .ok_or_else(|| name.invalid("names none of the typeSets"));
        }
        Ok(options.flag_or("dynamic", false)?.then(|| {
            Arc::new(Types {
                is_dynamic: true,
                strings: vec![(String::new(), self.default_string.clone())],
                number: Some(NumberType { truncates: false, has_integers: true, has_doubles: true }),
                has_date: true,
                has_boolean: true,
                has_object_id: true,
                has_uuid: true,
                ..Types::default()
            })
        }))
    }

    fn mapping(&mut self, options: &Argument<'_>, level: Level, parent: &str) -> Result<Mapping> {
        let mut mapping = Mapping { dynamic: self.dynamic(options)?, fields: BTreeMap::new() };
        let Some(fields) = options.get("fields") else { return Ok(mapping) };
        let mut fields = Vec::from_iter(fields.fields()?.take(STATIC_FIELDS_MAX + 1));
        // A name with dots adds to the mappings of its prefixes.
        fields.sort_by_key(|(name, _)| *name);
        for (name, field) in fields {
            let mut path = parent.to_owned();
            descend(&mut path, name);
            self.static_fields += name.split('.').count();
            if self.static_fields > STATIC_FIELDS_MAX
                || check_path(&path, &field)?.split('.').count() > PATH_DEPTH_MAX
            {
                return Err(field.invalid(format_args!("exceeds the limit of {STATIC_FIELDS_MAX} static fields, or that of {PATH_DEPTH_MAX} levels")));
            }
            if !insert(&mut mapping, name, self.types(&field, level, &path)?) {
                return Err(field.invalid("is defined twice"));
            }
        }
        Ok(mapping)
    }

    fn types(&mut self, field: &Argument<'_>, level: Level, path: &str) -> Result<Types> {
        let (mut types, mut seen) = (Types::default(), BTreeSet::new());
        for options in field.list(1..=TYPES.len())? {
            let given = options.require("type")?;
            let name = given.string()?;
            if !seen.insert(name) {
                return Err(given.invalid(format_args!("repeats the type {name}")));
            }
            match name {
                "document" => {
                    options.allow(&["type", "dynamic", "fields"])?;
                    types.document = Some(self.mapping(&options, level, path)?);
                }
                "embeddedDocuments" => types.embedded = Some(self.embedded(&options, level, path)?),
                // `document::vector` reads these. They have segments of their own.
                "knnVector" | "vector"
                    if level != Level(0) || seen.is_superset(&["knnVector", "vector"].into()) =>
                {
                    return Err(given.invalid(format_args!(
                        "cannot be {name} in embeddedDocuments, or beside another vector"
                    )));
                }
                "knnVector" => options.allow(&["type", "dimensions", "similarity"])?,
                "vector" => {
                    options.allow(&["type", "numDimensions", "similarity", "quantization", "hnswOptions"])?
                }
                _ => {
                    self.add_value_type(given.choice(&TYPES.map(|name| (name, name)))?, &options, &mut types)?
                }
            }
        }
        Ok(types)
    }

    fn embedded(&mut self, options: &Argument<'_>, parent: Level, path: &str) -> Result<Level> {
        options.allow(&["type", "dynamic", "fields"])?;
        let number = self.scopes.len();
        if number > Level::MAX {
            return Err(
                options.invalid(format_args!("exceeds the limit of {} embeddedDocuments", Level::MAX))
            );
        }
        self.scopes.push(Scope { parent, path: path.to_owned(), mapping: Mapping::default() });
        self.scopes[number].mapping = self.mapping(options, Level(number as u8), path)?;
        Ok(Level(number as u8))
    }

    fn add_value_type(&self, name: &str, options: &Argument<'_>, types: &mut Types) -> Result<()> {
        match name {
            "string" => types.strings = self.strings(options)?,
            "autocomplete" => types.autocomplete = Some((self.autocomplete(options)?, similarity(options)?)),
            "token" => {
                options.allow(&["type", "normalizer"])?;
                types.token = Some(options.optional_choice(
                    "normalizer",
                    &[("none", Normalizer::None), ("lowercase", Normalizer::Lowercase)],
                )?);
            }
            "number" | "numberFacet" => {
                options.allow(&["type", "representation", "indexIntegers", "indexDoubles"])?;
                let number = NumberType {
                    truncates: options
                        .optional_choice("representation", &[("double", false), ("int64", true)])?,
                    has_integers: options.flag_or("indexIntegers", true)?,
                    has_doubles: options.flag_or("indexDoubles", true)?,
                };
                if !number.has_integers && !number.has_doubles {
                    return Err(options.invalid("needs indexIntegers or indexDoubles"));
                }
                if name == "number" || types.number.is_none() {
                    types.number = Some(number);
                }
            }
            "geo" => {
                options.allow(&["type", "indexShapes"])?;
                types.geo = Some(if options.flag_or("indexShapes", false)? {
                    GeoType::Shapes
                } else {
                    GeoType::Points
                });
            }
            _ => {
                options.allow(&["type"])?;
                types.has_string_facet |= name == "stringFacet";
                types.has_date |= name == "date" || name == "dateFacet";
                types.has_boolean |= name == "boolean";
                types.has_object_id |= name == "objectId";
                types.has_uuid |= name == "uuid";
            }
        }
        Ok(())
    }

    fn strings(&self, options: &Argument<'_>) -> Result<Vec<(String, StringType)>> {
        let mut strings = vec![(String::new(), self.string(options)?)];
        let Some(multi) = options.get("multi") else { return Ok(strings) };
        for (name, options) in multi.fields()? {
            options.require("type")?.choice(&[("string", ())])?;
            if let Some(nested) = options.get("multi") {
                return Err(nested.invalid("cannot be inside another multi"));
            }
            if strings.len() > NAMES_MAX || strings.iter().any(|(known, _)| known == name) {
                return Err(multi.invalid(format_args!(
                    "must have at most {NAMES_MAX} analyzers, each with its own name"
                )));
            }
            strings.push((check_path(name, &options)?.to_owned(), self.string(&options)?));
        }
        Ok(strings)
    }

    fn string(&self, options: &Argument<'_>) -> Result<StringType> {
        options.allow(&[
            "type",
            "analyzer",
            "searchAnalyzer",
            "indexOptions",
            "store",
            "ignoreAbove",
            "multi",
            "norms",
            "similarity",
        ])?;
        let details = [
            ("offsets", Detail::Positions),
            ("positions", Detail::Positions),
            ("freqs", Detail::Frequencies),
            ("docs", Detail::Rows),
        ];
        Ok(StringType {
            detail: options.optional_choice("indexOptions", &details)?,
            has_norms: options.optional_choice("norms", &[("include", true), ("omit", false)])?,
            can_highlight: options.flag_or("store", true)?,
            chars_max: options.integer_or("ignoreAbove", u32::MAX, 0..=u32::MAX)? as usize,
            similarity: similarity(options)?,
            ..self.with_analyzers(options)?
        })
    }

    fn autocomplete(&self, options: &Argument<'_>) -> Result<Autocomplete> {
        options.allow(&[
            "type",
            "analyzer",
            "tokenization",
            "minGrams",
            "maxGrams",
            "foldDiacritics",
            "similarity",
        ])?;
        let kinds =
            [("edgeGram", GramKind::Edge), ("rightEdgeGram", GramKind::RightEdge), ("nGram", GramKind::All)];
        let grams = Grams {
            kind: options.optional_choice("tokenization", &kinds)?,
            min: options.integer_or("minGrams", 2, 1..=GRAM_CHARS_MAX)? as usize,
            max: options.integer_or("maxGrams", 15, 1..=GRAM_CHARS_MAX)? as usize,
        };
        if grams.min > grams.max {
            return Err(options.invalid("has minGrams above maxGrams"));
        }
        Ok(Autocomplete {
            analyzer: self.analyzer(options, "analyzer")?.unwrap_or_else(Analyzer::standard),
            grams,
            folds_diacritics: options.flag_or("foldDiacritics", true)?,
        })
    }
}

fn similarity(options: &Argument<'_>) -> Result<Similarity> {
    let Some(similarity) = options.get("similarity") else { return Ok(Similarity::Bm25) };
    similarity.allow(&["type"])?;
    similarity.require("type")?.choice(&[("bm25", Similarity::Bm25), ("boolean", Similarity::Boolean)])
}

/// Returns whether the path is new.
fn insert(mapping: &mut Mapping, path: &str, types: Types) -> bool {
    let Some((name, rest)) = path.split_once('.') else {
        return mapping.fields.insert(path.to_owned(), types).is_none();
    };
    let dynamic = mapping.dynamic.clone();
    let outer = mapping
        .fields
        .entry(name.to_owned())
        .or_insert_with(|| dynamic.as_deref().cloned().unwrap_or_default());
    insert(outer.document.get_or_insert(Mapping { dynamic, fields: BTreeMap::new() }), rest, types)
}
