//! Generates `docs/reference/COMPATIBILITY.md` from the tables that the server uses.
//!
//! A test fails if the file is out of date. Commands, stages, expressions and accumulators come from their tables.
//! Filter and update operators have no table; each is listed as supported if the parser accepts a sample. The section with the
//! results of the functional test suite is written by hand, and the test keeps it.

use std::fmt::Write;

use bson::{Bson, Document, bson};
use document::filter::Filter;
use document::update::Update;
use document::{DocRef, Value, Variables};

use crate::call::Spec;
use crate::command::unsupported::UNSUPPORTED;
use crate::command::{STATEMENTS, TABLE};
use crate::request::fields::{Field, GENERIC, Support, Unless};

const INTRODUCTION: &str = "\
# Compatibility

Look up here whether PSDB supports a command, a field or an operator of MongoDB 8.0. If your application uses something that PSDB
does not support, it gets an error. Most such errors name an alternative:

```text
$ psdb shell --eval 'db.adminCommand({fsync: 1, lock: true})'
psdb: NotImplemented (238): BSON field 'fsync.lock' is not supported: writes cannot be blocked; use `psdb backup` for backups
```

[Decision 032](../decisions/032-deliberate-refusals.md) has the reasons for these refusals. Some other fields are accepted and have
[no effect](#fields-without-effect).

`PSDB_UPDATE_DOCS=1 cargo test -p psdb-wire` generates this page from the tables in the code, except for the last section.

";

/// The generated part of the page in Markdown.
pub fn markdown() -> String {
    let mut out = INTRODUCTION.to_owned();
    commands(&mut out);
    names(&mut out, "Filter operators", FILTER_OPERATORS.iter().map(|(name, _)| *name), |name| {
        sample(FILTER_OPERATORS, name).is_some_and(|argument| filter_knows(name, argument))
    });
    names(&mut out, "Update operators", UPDATE_OPERATORS.iter().map(|(name, _)| *name), |name| {
        sample(UPDATE_OPERATORS, name).is_some_and(|argument| update_knows(name, argument))
    });
    let stages: Vec<&str> = document::pipeline::stage_names().collect();
    names(&mut out, "Aggregation stages", merged(STAGES, &stages), |name| stages.contains(&name));
    let accumulators: Vec<&str> = document::pipeline::accumulator::accumulator_names().collect();
    let known = merged(ACCUMULATORS, &accumulators);
    names(&mut out, "Accumulators of `$group`", known, |name| accumulators.contains(&name));
    let functions: Vec<&str> = document::pipeline::window_function_names().collect();
    let known = merged(WINDOW_FUNCTIONS, &functions);
    names(&mut out, "Window functions of `$setWindowFields`", known, |name| functions.contains(&name));
    let expressions: Vec<&str> = document::expression::operator_names().collect();
    let known = merged(EXPRESSIONS, &expressions);
    names(&mut out, "Expressions", known, |name| expressions.contains(&name));
    index_options(&mut out);
    out
}

fn commands(out: &mut String) {
    out.push_str("## Commands\n\n| command | description | fields |\n|---|---|---|\n");
    for spec in TABLE {
        let name = command_names(spec);
        line(out, format_args!("| {name} | {} | {} |", spec.summary, field_names(spec.fields)));
    }
    out.push_str(
        "\nFields in *italics* are accepted but have no effect. Fields ~~struck through~~ result in `NotImplemented` (238), unless\n\
         their value is the one that has no effect. Unknown fields result in `Location40415`. Commands marked with \u{2020}\n\
         ignore unknown fields, as in MongoDB.\n\n### Fields of every command\n\n| field | support |\n|---|---|\n",
    );
    for field in GENERIC {
        line(out, format_args!("| `{}` | {} |", field.name, support(field)));
    }
    statement_fields(out);
    fields_with_reasons(out);
    unsupported_commands(out);
}

fn fields_with_reasons(out: &mut String) {
    out.push_str("\n### Fields without effect\n\n| field | commands | reason |\n|---|---|---|\n");
    for (field, owners) in by_support(|field| matches!(field.support, Support::Ignored(_))) {
        line(out, format_args!("| `{}` | {} | {} |", field.name, quoted(&owners), support(field)));
    }
    out.push_str(
        "\n### Unsupported fields\n\n| field | commands | accepted value | reason or alternative |\n|---|---|---|---|\n",
    );
    for (field, owners) in by_support(|field| matches!(field.support, Support::Refused(..))) {
        let Support::Refused(unless, reason) = field.support else { continue };
        let (name, owners) = (field.name, quoted(&owners));
        line(out, format_args!("| `{name}` | {owners} | {} | {reason} |", accepted(unless)));
    }
}

fn unsupported_commands(out: &mut String) {
    out.push_str(
        "\n### Unsupported commands\n\nThey result in `CommandNotFound` (59), like unknown commands.\n\n\
         | command | alternative or reason |\n|---|---|\n",
    );
    for (advice, names) in UNSUPPORTED {
        line(out, format_args!("| {} | {advice} |", quoted(names)));
    }
}

/// The fields that `is_chosen` selects, sorted by name, with the commands and statements that declare them with the
/// same support.
fn by_support(is_chosen: impl Fn(&Field) -> bool) -> Vec<(&'static Field, Vec<&'static str>)> {
    let commands = TABLE.iter().map(|spec| (spec.name, spec.fields));
    let mut found: Vec<(&Field, Vec<&str>)> = Vec::new();
    for (owner, fields) in commands.chain(STATEMENTS.iter().copied()) {
        for field in fields.iter().filter(|field| is_chosen(field)) {
            let alike = |other: &Field| (other.name, other.support) == (field.name, field.support);
            match found.iter_mut().find(|(other, _)| alike(other)) {
                Some((_, owners)) => owners.push(owner),
                None => found.push((field, vec![owner])),
            }
        }
    }
    found.sort_by_key(|(field, _)| field.name);
    found
}

/// The accepted value of a refused field.
fn accepted(unless: Unless) -> &'static str {
    match unless {
        Unless::Null => "null",
        Unless::False => "false",
        Unless::True => "true",
        Unless::Empty => "empty",
        Unless::Simple => "`{locale: \"simple\"}`",
    }
}

fn statement_fields(out: &mut String) {
    out.push_str("\n### Fields of statements\n\n| statement | fields |\n|---|---|\n");
    for (owner, fields) in STATEMENTS {
        line(out, format_args!("| `{owner}` | {} |", field_names(fields)));
    }
}

fn index_options(out: &mut String) {
    out.push_str(
        "\n## Index types\n\nSupported: single field, compound, multikey, ascending and descending, hashed, wildcard, text, \
         `2dsphere`\nand `2d`; unique, sparse, partial, hidden and TTL indexes. A collection can be clustered (`clusteredIndex` of \
         `create`).\nNot supported: the options that are struck through in `createIndexes.indexes`.\n",
    );
}

/// A section that lists the supported and the unsupported names.
fn names<'n>(
    out: &mut String,
    title: &str,
    all: impl IntoIterator<Item = &'n str>,
    is_supported: impl Fn(&str) -> bool,
) {
    let (known, unknown): (Vec<&str>, Vec<&str>) = all.into_iter().partition(|name| is_supported(name));
    line(out, format_args!("\n## {title}\n\nSupported: {}.", quoted(&known)));
    if !unknown.is_empty() {
        line(out, format_args!("\nNot supported: {}.", quoted(&unknown)));
    }
}

fn quoted(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(" ")
}

/// The sorted union of two lists.
fn merged<'n>(theirs: &'n str, ours: &[&'n str]) -> Vec<&'n str> {
    let mut names: Vec<&str> = theirs.split_whitespace().chain(ours.iter().copied()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn line(out: &mut String, text: std::fmt::Arguments<'_>) {
    writeln!(out, "{text}").expect("writing to a string does not fail");
}

fn command_names(spec: &Spec) -> String {
    let mut names = format!("`{}`", spec.name);
    for alias in spec.aliases {
        write!(names, ", `{alias}`").expect("writing to a string does not fail");
    }
    if spec.test_only {
        names.push_str(" (with `--enable-test-commands`)");
    }
    if spec.any_fields {
        names.push('\u{2020}');
    }
    names
}

fn field_names(fields: &[Field]) -> String {
    let name = |field: &Field| match field.support {
        Support::Full => format!("`{}`", field.name),
        Support::Ignored(_) => format!("*{}*", field.name),
        Support::Refused(..) => format!("~~{}~~", field.name),
    };
    fields.iter().map(name).collect::<Vec<_>>().join(" ")
}

fn support(field: &Field) -> &'static str {
    match field.support {
        Support::Full => "supported",
        Support::Ignored(reason) | Support::Refused(_, reason) => reason,
    }
}

/// An operator of a filter or an update, and a valid argument.
type Sample = (&'static str, fn() -> Bson);

fn sample(samples: &[Sample], name: &str) -> Option<Bson> {
    samples.iter().find(|(known, _)| *known == name).map(|(_, argument)| argument())
}

fn filter_knows(name: &str, argument: Bson) -> bool {
    let single = |name: &str, value: Bson| -> Document { [(name.to_owned(), value)].into_iter().collect() };
    let top = single(name, argument.clone());
    let mut operators = single(name, argument);
    if name == "$options" {
        operators.insert("$regex", "a");
    }
    let nested = single("a", Bson::Document(operators));
    let variables = Variables::default().with_scripts(document::script::Scripts::Analysed);
    let parses = |filter: &Document| Filter::parse(DocRef::Tree(filter), &variables).is_ok();
    parses(&top) || parses(&nested)
}

fn update_knows(name: &str, argument: Bson) -> bool {
    let update = match name {
        "$each" | "$position" | "$slice" | "$sort" => {
            let mut push = Document::from_iter([("$each".to_owned(), bson!([1]))]);
            push.insert(name, argument);
            bson!({ "$push": { "a": push } })
        }
        "$" | "$[]" | "$[<identifier>]" => {
            let path = format!("a.{}", name.replace("<identifier>", "x"));
            bson!({ "$set": { path: argument } })
        }
        _ => Bson::Document([(name.to_owned(), bson!({ "a": argument }))].into_iter().collect()),
    };
    let filters = [bson::doc! { "x": 1 }];
    let filters: &[DocRef<'_>] =
        if name == "$[<identifier>]" { &[DocRef::Tree(filters.first().expect("it has one"))] } else { &[] };
    Update::parse(Value::from(&update), filters, &Variables::default()).is_ok()
}

const FILTER_OPERATORS: &[Sample] = &[
    ("$all", || bson!([1])),
    ("$and", || bson!([{ "a": 1 }])),
    ("$bitsAllClear", || bson!(1)),
    ("$bitsAllSet", || bson!(1)),
    ("$bitsAnyClear", || bson!(1)),
    ("$bitsAnySet", || bson!(1)),
    ("$comment", || bson!("why")),
    ("$elemMatch", || bson!({ "$gt": 1 })),
    ("$eq", || bson!(1)),
    ("$exists", || bson!(true)),
    ("$expr", || bson!({ "$eq": ["$a", 1] })),
    ("$geoIntersects", || bson!({ "$geometry": { "type": "Point", "coordinates": [0, 0] } })),
    ("$geoWithin", || bson!({ "$box": [[0, 0], [1, 1]] })),
    ("$gt", || bson!(1)),
    ("$gte", || bson!(1)),
    ("$in", || bson!([1])),
    ("$jsonSchema", || bson!({ "required": ["a"] })),
    ("$lt", || bson!(1)),
    ("$lte", || bson!(1)),
    ("$mod", || bson!([2, 1])),
    ("$ne", || bson!(1)),
    ("$near", || bson!([0, 0])),
    ("$nearSphere", || bson!([0, 0])),
    ("$nin", || bson!([1])),
    ("$nor", || bson!([{ "a": 1 }])),
    ("$not", || bson!({ "$gt": 1 })),
    ("$options", || bson!("i")),
    ("$or", || bson!([{ "a": 1 }])),
    ("$regex", || bson!("a")),
    ("$sampleRate", || bson!(0.5)),
    ("$size", || bson!(1)),
    ("$text", || bson!({ "$search": "a" })),
    ("$type", || bson!("int")),
    ("$where", || bson!("true")),
];

const UPDATE_OPERATORS: &[Sample] = &[
    ("$", || bson!(1)),
    ("$[]", || bson!(1)),
    ("$[<identifier>]", || bson!(1)),
    ("$addToSet", || bson!(1)),
    ("$bit", || bson!({ "or": 1 })),
    ("$currentDate", || bson!(true)),
    ("$each", || bson!([1])),
    ("$inc", || bson!(1)),
    ("$max", || bson!(1)),
    ("$min", || bson!(1)),
    ("$mul", || bson!(1)),
    ("$pop", || bson!(1)),
    ("$position", || bson!(0)),
    ("$pull", || bson!(1)),
    ("$pullAll", || bson!([1])),
    ("$push", || bson!(1)),
    ("$rename", || bson!("b")),
    ("$set", || bson!(1)),
    ("$setOnInsert", || bson!(1)),
    ("$slice", || bson!(1)),
    ("$sort", || bson!(1)),
    ("$unset", || bson!("")),
];

const STAGES: &str = "\
    $addFields $bucket $bucketAuto $changeStream $collStats $count $currentOp $densify $documents $facet \
    $fill $geoNear $graphLookup $group $indexStats $limit $listCatalog $listClusterCatalog $listLocalSessions \
    $listSampledQueries $listSearchIndexes $listSessions $lookup $queryStats $searchMeta $changeStreamSplitLargeEvent \
    $match $merge $out $planCacheStats $project $rankFusion $redact $replaceRoot $replaceWith $sample $score $scoreFusion \
    $search $set \
    $setWindowFields $shardedDataDistribution $skip $sort $sortByCount $unionWith $unset $unwind $vectorSearch";

const ACCUMULATORS: &str = "\
    $accumulator $addToSet $avg $bottom $bottomN $count $first $firstN $last $lastN $max $maxN $median \
    $mergeObjects $min $minN $percentile $push $stdDevPop $stdDevSamp $sum $top $topN";

const WINDOW_FUNCTIONS: &str = "\
    $addToSet $avg $bottom $bottomN $count $covariancePop $covarianceSamp $denseRank $derivative \
    $documentNumber $expMovingAvg $first $firstN $integral $last $lastN $linearFill $locf $max $maxN $median \
    $min $minN $percentile $push $rank $shift $stdDevPop $stdDevSamp $sum $top $topN";

const EXPRESSIONS: &str = "\
    $abs $acos $acosh $add $allElementsTrue $and $anyElementTrue $arrayElemAt $arrayToObject $asin \
    $asinh $atan $atan2 $atanh $avg $binarySize $bitAnd $bitNot $bitOr $bitXor $bsonSize $ceil $cmp \
    $concat $concatArrays $cond $convert $cos $cosh $dateAdd $dateDiff $dateFromParts $dateFromString \
    $dateSubtract $dateToParts $dateToString $dateTrunc $dayOfMonth $dayOfWeek $dayOfYear \
    $degreesToRadians $divide $eq $exp $filter $first $firstN $floor $function $getField $gt $gte $hour \
    $ifNull $in $indexOfArray $indexOfBytes $indexOfCP $isArray $isNumber $isoDayOfWeek $isoWeek \
    $isoWeekYear $last $lastN $let $literal $ln $log $log10 $lt $lte $ltrim $map $max $maxN $median \
    $mergeObjects $meta $millisecond $min $minN $minute $mod $month $multiply $ne $not $objectToArray \
    $or $percentile $pow $radiansToDegrees $rand $range $reduce $regexFind $regexFindAll $regexMatch \
    $replaceAll $replaceOne $reverseArray $round $rtrim $second $setDifference $setEquals \
    $setField $setIntersection $setIsSubset $setUnion $sin $sinh $size $slice $sortArray $split $sqrt \
    $stdDevPop $stdDevSamp $strLenBytes $strLenCP $strcasecmp $substr $substrBytes $substrCP $subtract \
    $sum $switch $tan $tanh $toBool $toDate $toDecimal $toDouble $toHashedIndexKey $toInt $toLong \
    $toLower $toObjectId $toString $toUUID $toUpper $trim $trunc $tsIncrement $tsSecond $type \
    $unsetField $week $year $zip";
