//! The expected terms of the built-in analyzers are those of Lucene 10.1.

use bson::{Bson, bson};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;
use crate::Revision;

#[path = "../../../../foundations/document/tests/support/seed.rs"]
mod seed;

fn built_in(name: &str) -> Analyzer {
    Analyzers::default().get(&format!("lucene.{name}"), "analyzer").expect("it is built in")
}

fn custom(char_filters: Bson, tokenizer: Bson, filters: Bson) -> base::Result<Analyzer> {
    let analyzers = bson!([{ "name": "a", "charFilters": char_filters, "tokenizer": tokenizer, "tokenFilters": filters }]);
    Analyzers::parse(&analyzers)?.get("a", "analyzer")
}

fn filtered(filters: Bson) -> base::Result<Analyzer> {
    custom(bson!([]), bson!({ "type": "regexSplit", "pattern": "," }), filters)
}

fn with_char_filters() -> Analyzer {
    let mapping = bson!({ "type": "mapping", "mappings": { "-": "", "&": " and ", "&&": " é " } });
    let filters = bson!([{ "type": "htmlStrip", "ignoredTags": ["a"] }, mapping, { "type": "icuNormalize" }]);
    custom(filters, bson!({ "type": "standard" }), bson!([])).expect("it is valid")
}

fn terms(analyzer: &Analyzer, text: &str) -> String {
    let mut terms = Vec::new();
    analyzer.analyze(text, &mut |token| terms.push(token.text.to_owned()));
    terms.join("|")
}

fn autocomplete(kind: GramKind, min: usize, max: usize) -> Autocomplete {
    Autocomplete { analyzer: Analyzer::standard(), grams: Grams { kind, min, max }, folds_diacritics: true }
}

fn grams(field: &Autocomplete, text: &str) -> Vec<String> {
    let mut terms = Vec::new();
    field
        .analyze(text, Revision::Second, &Default::default(), &mut |token| terms.push(token.text.to_owned()));
    terms
}

#[test]
fn tokens_have_positions_and_byte_offsets() {
    let english = built_in("english");
    let mut tokens = Vec::new();
    let positions = english.analyze("Zoë's in the meetings of", &mut |token| {
        tokens.push(format!("{} {} {}..{}", token.text, token.position, token.start, token.end));
    });
    assert_eq!(tokens, ["zoë 0 0..6", "meet 3 14..22"]);
    assert_eq!(positions, 5);
}

#[test]
fn built_in_analyzers_make_the_terms_of_lucene() {
    for (name, text, expected) in [
        ("standard", "Wi-Fi, U.S.A. 1,000.5 a@b.com it's _ x_1", "wi|fi|u.s.a|1,000.5|a|b.com|it's|x_1"),
        ("standard", "Ça ΟΔΟΣ 東京タワー ภาษาไทย 👍 ½", "ça|οδοσ|東|京|タワー|ภาษาไทย|👍"),
        ("simple", "R2-D2's café", "r|d|s|café"),
        ("whitespace", "A-b,  c.", "A-b,|c."),
        ("english", "ponies agreed hopping filing happy", "poni|agre|hop|file|happi"),
        ("english", "relational adoption controlling is", "relat|adopt|control"),
        ("cjk", "東京都 の ＰＣ ｶﾞｽ", "東京|京都|の|pc|ガス"),
        ("french", "L'été des chevaux éducatrices", "été|cheval|eduqu"),
        ("german", "Die Häuser der Mueller Straße", "haus|mull|strass"),
        ("italian", "dell'amiche università", "amic|universit"),
        ("portuguese", "as nações animais mulheres", "naca|animal|mulher"),
        ("spanish", "las luces información año", "luz|informacion|año"),
        ("finnish", "taloissa 100", "talo|100"),
        ("russian", "и счётчики", "счетчик"),
        ("turkish", "IŞIK İzmir'de", "ışık|izmir"),
    ] {
        assert_eq!(terms(&built_in(name), text), expected, "{name}");
    }
}

#[test]
fn long_words_are_split_and_long_keywords_are_left_out() {
    assert_eq!(terms(&Analyzer::standard(), &"é".repeat(256)), "é".repeat(255) + "|é");
    assert_eq!(terms(&Analyzer::keyword(), &"a".repeat(MAX_TOKEN_BYTES)).len(), MAX_TOKEN_BYTES);
    assert_eq!(terms(&Analyzer::keyword(), &"a".repeat(MAX_TOKEN_BYTES + 1)), "");
}

#[test]
fn custom_tokenizers() -> base::Result<()> {
    for (tokenizer, text, expected) in [
        (bson!({ "type": "whitespace", "maxTokenLength": 2.0 }), "abc d", "ab|c|d"),
        (bson!({ "type": "edgeGram", "minGram": 2, "maxGram": 3 }), "é bc", "é |é b"),
        (bson!({ "type": "nGram", "minGram": 1, "maxGram": 2 }), "abc", "a|ab|b|bc|c"),
        (bson!({ "type": "regexCaptureGroup", "pattern": r"#(\d*)", "group": 1 }), "#1 # 2 #34", "1|34"),
        (bson!({ "type": "uaxUrlEmail" }), "é a@b.org, http://c.de/f?g h", "é|a@b.org|http://c.de/f?g|h"),
    ] {
        assert_eq!(terms(&custom(bson!([]), tokenizer, bson!([]))?, text), expected);
    }
    Ok(())
}

#[test]
fn custom_token_filters() -> base::Result<()> {
    let regex =
        |matches| bson!({ "type": "regex", "pattern": "(a)", "replacement": r"$1x\$", "matches": matches });
    let edges = bson!({ "type": "edgeGram", "minGram": 2, "maxGram": 3, "termNotInBounds": "include" });
    for (filter, text, expected) in [
        (bson!({ "type": "asciiFolding" }), "Łódź,й", "Lodz|й"),
        (bson!({ "type": "asciiFolding", "originalTokens": "include" }), "é,a", "e|é|a"),
        (bson!({ "type": "icuFolding" }), "Straße,Οδός,Ａ,한", "strasse|οδοσ|a|한"),
        (bson!({ "type": "icuNormalizer", "normalizationForm": "nfkc" }), "ﬁ", "fi"),
        (bson!({ "type": "trim" }), " a , ,b", "a|b"),
        (bson!({ "type": "reverse" }), "aé", "éa"),
        (bson!({ "type": "length", "min": 2, "max": 2 }), "é,éé,abc", "éé"),
        (bson!({ "type": "stopword", "tokens": ["The"] }), "THE,a", "a"),
        (bson!({ "type": "stopword", "tokens": ["The"], "ignoreCase": false }), "The,the", "the"),
        (bson!({ "type": "snowballStemming", "stemmerName": "english" }), "fairly", "fair"),
        (
            bson!({ "type": "shingle", "minShingleSize": 2, "maxShingleSize": 3 }),
            "a,b,c,d",
            "a b|a b c|b c|b c d|c d",
        ),
        (edges, "a,abcd", "a|ab|abc|abcd"),
        (regex("first"), "aba", "ax$ba"),
        (regex("all"), "aba", "ax$bax$"),
    ] {
        assert_eq!(terms(&filtered(bson!([filter]))?, text), expected);
    }
    let letters =
        filtered(bson!([{ "type": "nGram", "minGram": 1, "maxGram": 1 }, { "type": "removeDuplicates" }]))?;
    assert_eq!(terms(&letters, "aba,a"), "a|b|a");
    Ok(())
}

#[test]
fn character_filters_keep_the_offsets_of_the_original() {
    let text = "<p id='>'>Caf&eacute;</p><script>x</script><!-- y --><b>e</b>-mail&#38;Ｂ&& <a> 1 < 2";
    let mut tokens = Vec::new();
    with_char_filters()
        .analyze(text, &mut |token| tokens.push(format!("{}={}", token.text, &text[token.start..token.end])));
    assert_eq!(tokens.join(" "), "café=Caf&eacute; email=e</b>-mail and=&#38; b=Ｂ é=&& a=a 1=1 2=2");
}

#[test]
fn chained_filters_make_a_bounded_number_of_tokens() -> base::Result<()> {
    let grams = bson!({ "type": "nGram", "minGram": 1, "maxGram": 255 });
    let mut count = 0;
    filtered(bson!([grams.clone(), grams]))?.analyze(&"a".repeat(300), &mut |_| count += 1);
    assert_eq!(count, 1_000_300);
    Ok(())
}

#[test]
fn errors_name_the_field() {
    for (filter, expected) in [
        (bson!({ "type": "kStemming" }), r#"type" is "kStemming", which is not supported"#),
        (bson!({ "type": "trim", "min": 1 }), r#"min" is not a recognized field"#),
        (bson!({ "type": "nGram", "minGram": 3, "maxGram": 2 }), r#"maxGram" must be an integer"#),
        (bson!({ "type": "regex", "pattern": "(?=a)" }), r#"pattern" is not a supported"#),
        (bson!({ "type": "regex", "pattern": "a", "replacement": "$1" }), r#"replacement" must have"#),
        (bson!({}), r#"type" is required"#),
    ] {
        let error = filtered(bson!([filter])).expect_err("it is wrong").to_string();
        assert!(error.contains(&format!("\"analyzers[0].tokenFilters[0].{expected}")), "{error}");
    }
    for name in ["lucene.nori", "lucene.en", "lucene.none", "mine"] {
        let error = Analyzers::default().get(name, "searchAnalyzer").expect_err("it is unknown").to_string();
        assert!(error.contains(name) && error.contains("searchAnalyzer"), "{error}");
    }
}

#[test]
fn patterns_are_folded_but_not_stemmed() {
    assert_eq!(built_in("german").normalize(r"HÄUSER*\?"), r"hauser*\?");
    assert_eq!(Analyzer::keyword().normalize("Ä*"), "Ä*");
    assert_eq!(with_char_filters().normalize("E-Ma?l"), "ema?l");
}

#[test]
fn autocomplete_runs_across_words() {
    assert_eq!(grams(&autocomplete(GramKind::Edge, 2, 5), "Thé, fox"), ["th", "the", "the f", "fo", "fox"]);
    assert_eq!(
        grams(&autocomplete(GramKind::RightEdge, 2, 5), "the fox"),
        ["he", "the", "ox", "fox", "e fox"]
    );
    assert_eq!(grams(&autocomplete(GramKind::All, 3, 3), "the fox"), ["the", "e f", "fox"]);
    assert_eq!(grams(&autocomplete(GramKind::Edge, 4, 4), "a b c"), ["a", "a b", "b", "b c", "c"]);
    assert_eq!(
        autocomplete(GramKind::Edge, 2, 4).query_words("Élephant ea", Revision::Second),
        ["elep", "ea"]
    );
}

fn texts() -> impl Strategy<Value = String> {
    let pieces =
        "a|B|1|_|.|,|:|;|'| |\n|-|é|я|α|×|’|中|カ|ｶ|ﾞ|한|𠀀|ก|א|👍|İ|\u{301}|\u{ad}|ing|s|<b>|<|&|&amp;";
    prop::collection::vec(select(Vec::from_iter(pieces.split('|'))), 0..24).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(seed::seed()), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_fast_scanner_follows_the_general_rules(text in texts()) {
        let (mut fast, mut general) = (Vec::new(), Vec::new());
        standard::words(&text, 0..text.len(), &mut |word| fast.push(word));
        standard::unicode_words(&text, 0..text.len(), &mut |word| general.push(word));
        prop_assert_eq!(fast, general);
    }

    #[test]
    fn positions_ascend_and_offsets_are_in_the_text(text in texts()) {
        let analyzers = ["simple", "english", "cjk", "french", "german", "portuguese", "turkish"].map(built_in);
        for analyzer in analyzers.into_iter().chain([with_char_filters()]) {
            let mut positions = Vec::new();
            let used = analyzer.analyze(&text, &mut |token| {
                assert!(!token.text.is_empty() && text.get(token.start..token.end).is_some(), "{token:?}");
                positions.push(token.position);
            });
            prop_assert!(positions.is_sorted() && positions.last() < Some(&used));
        }
    }

    #[test]
    fn autocomplete_finds_each_sequence_of_words(words in prop::collection::vec("[a-zé]{1,2}", 3..40), max in 1..9usize) {
        for kind in [GramKind::Edge, GramKind::RightEdge, GramKind::All] {
            let field = autocomplete(kind, 1, max);
            let terms = grams(&field, &words.join(" "));
            for query in words.windows(3) {
                prop_assert!(field.query_phrase(&query.join(" "), Revision::Second).is_some_and(|term| terms.contains(&term)));
            }
        }
    }
}
