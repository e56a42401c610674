//! Savoy's light stemmers, which Lucene's analyzers use for five languages. They remove little more than number and gender. Unlike Snowball's,
//! they mostly give a word the same stem with and without its accents.

use unicode_normalization::char::decompose_canonical;

const ACCENTED_VOWELS: &str = "àáâäèéêëìíîïòóôöùúûü";

/// In a word of at least this many characters, one of these suffixes is replaced by this text.
type Rule = (usize, &'static [&'static str], &'static str);

/// Applies the first rule that fits, and returns whether there was one.
fn replace(word: &mut String, rules: &[Rule]) -> bool {
    let length = word.chars().count();
    for (_, suffixes, replacement) in rules.iter().filter(|(min_length, ..)| length >= *min_length) {
        if let Some(rest) = suffixes.iter().find_map(|suffix| word.strip_suffix(suffix)) {
            word.truncate(rest.len());
            word.push_str(replacement);
            return true;
        }
    }
    false
}

/// Removes a suffix that follows one of `letters`.
fn remove_after(word: &mut String, min_length: usize, letters: &str, suffix: &'static str) -> bool {
    let fits = word.strip_suffix(suffix).is_some_and(|rest| rest.ends_with(|c| letters.contains(c)))
        && has_length(word, min_length);
    if fits {
        word.truncate(word.len() - suffix.len());
    }
    fits
}

fn has_length(word: &str, min_length: usize) -> bool {
    word.chars().count() >= min_length
}

fn remove_accents(word: &mut String, letters: &str) {
    let mut end = word.len();
    while let Some((at, c)) = word[..end].char_indices().rfind(|(_, c)| !c.is_ascii() && letters.contains(*c))
    {
        word.remove(at);
        decompose_canonical(c, |part| {
            if part.is_ascii() {
                word.insert(at, part);
            }
        });
        end = at;
    }
}

pub(super) fn spanish(word: &mut String) {
    if has_length(word, 5) {
        remove_accents(word, ACCENTED_VOWELS);
        replace(word, &[(0, &["ces"], "z"), (0, &["as", "es", "os", "a", "e", "o"], "")]);
    }
}

pub(super) fn italian(word: &mut String) {
    if has_length(word, 6) {
        remove_accents(word, ACCENTED_VOWELS);
        replace(word, &[(0, &["he", "hi", "ia", "ie", "ii", "io", "a", "e", "i", "o"], "")]);
    }
}

pub(super) fn german(word: &mut String) {
    const BEFORE_S: &str = "bdfghklmnt";
    remove_accents(word, "àáâäìíîïòóôöùúûü");
    if !replace(word, &[(6, &["ern"], ""), (5, &["em", "en", "er", "es"], ""), (4, &["e"], "")]) {
        remove_after(word, 4, BEFORE_S, "s");
    }
    if !replace(word, &[(6, &["est"], ""), (5, &["en", "er"], "")]) {
        remove_after(word, 5, BEFORE_S, "st");
    }
}

pub(super) fn portuguese(word: &mut String) {
    const PLURALS_AND_ADVERBS: &[Rule] = &[
        (4, &["ns"], "m"),
        (5, &["eis", "éis"], "el"),
        (5, &["ais"], "al"),
        (5, &["óis"], "ol"),
        (5, &["is"], "il"),
        (4, &["ões", "ães"], "ão"),
        (7, &["mente"], ""),
        (4, &["s"], ""),
    ];
    if !has_length(word, 4) {
        return;
    }
    if !remove_after(word, 5, "lrsz", "es") {
        replace(word, PLURALS_AND_ADVERBS);
    }
    replace(word, &[(7, &["ona"], "a"), (5, &["a", "e", "o"], "")]);
    remove_accents(word, ACCENTED_VOWELS);
    remove_accents(word, "ãõç");
}

pub(super) fn french(word: &mut String) {
    const DERIVATIONS: &[Rule] = &[
        (10, &["issement"], "ir"),
        (9, &["issant"], "ir"),
        (8, &["ivement"], "if"),
        (7, &["ement"], "e"),
        (11, &["ficateur"], "fier"),
        (9, &["cateur"], "quer"),
        (8, &["ateur"], "er"),
        (6, &["ième"], ""),
        (8, &["teuse"], "ter"),
        (7, &["teur"], "ter"),
        (6, &["euse"], "eu"),
        (9, &["ère"], "er"),
        (8, &["ive"], "if"),
        (5, &["folle"], "fou"),
        (5, &["molle"], "mou"),
        (10, &["nnelle", "nnel"], "n"),
        (5, &["ète"], "et"),
        (9, &["ique"], ""),
        (9, &["esse"], "e"),
        (8, &["inage"], "in"),
        (13, &["ualisation"], "uel"),
        (10, &["isation"], ""),
        (9, &["ation", "ition"], ""),
    ];
    replace(word, &[(6, &["eaux"], "eau"), (6, &["aux"], "al"), (4, &["x", "s"], "")]);
    replace(word, &[(7, &["trice"], "teur")]);
    replace(word, DERIVATIONS);
    if has_length(word, 5) {
        remove_accents(word, "àáâçèéêîôùû");
        let mut previous = ' ';
        word.retain(|c| std::mem::replace(&mut previous, c) != c || !c.is_alphabetic());
    }
    replace(word, &[(5, &["ie"], "")]);
    replace(word, &[(5, &["er", "r", "e"], "")]);
}
