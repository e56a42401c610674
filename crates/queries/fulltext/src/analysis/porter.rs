//! Porter's stemmer for English, in the variant that Lucene has. Snowball's English stemmer is its successor, and gives other stems.
//!
//! Five steps each replace at most one suffix. Most rules require a minimum *measure* of the rest of the word: the number of times
//! that a consonant follows a vowel. Characters outside of ASCII count as consonants, and are never removed.

/// In each list, only the first suffix that matches is considered.
const STEP_2: &[(&str, &str)] = &[
    ("ational", "ate"),
    ("tional", "tion"),
    ("enci", "ence"),
    ("anci", "ance"),
    ("izer", "ize"),
    ("bli", "ble"),
    ("alli", "al"),
    ("entli", "ent"),
    ("eli", "e"),
    ("ousli", "ous"),
    ("ization", "ize"),
    ("ation", "ate"),
    ("ator", "ate"),
    ("alism", "al"),
    ("iveness", "ive"),
    ("fulness", "ful"),
    ("ousness", "ous"),
    ("aliti", "al"),
    ("iviti", "ive"),
    ("biliti", "ble"),
    ("logi", "log"),
];
const STEP_3: &[(&str, &str)] = &[
    ("icate", "ic"),
    ("ative", ""),
    ("alize", "al"),
    ("iciti", "ic"),
    ("ical", "ic"),
    ("ful", ""),
    ("ness", ""),
];
const STEP_4: &[&str] = &[
    "al", "ance", "ence", "er", "ic", "able", "ible", "ant", "ement", "ment", "ent", "ion", "ou", "ism",
    "ate", "iti", "ous", "ive", "ize",
];

/// Reduces a word in lower case to its stem.
pub(super) fn stem(word: &mut String) {
    if word.chars().nth(2).is_none() {
        return;
    }
    remove_inflection(word);
    for rules in [STEP_2, STEP_3] {
        if let Some((rest, replacement)) =
            rules.iter().find_map(|(suffix, to)| Some((without(word, suffix)?, to)))
            && measure(rest) > 0
        {
            word.truncate(rest.len());
            word.push_str(replacement);
        }
    }
    if let Some(rest) = STEP_4.iter().find_map(|suffix| without(word, suffix))
        && measure(rest) > 1
        && (!word.ends_with("ion") || rest.ends_with(['s', 't']))
    {
        word.truncate(rest.len());
    }
    if word.strip_suffix('e').is_some_and(|rest| measure(rest) > 0 && !is_short(rest)) {
        word.pop();
    }
    if word.ends_with("ll") && measure(word) > 1 {
        word.pop();
    }
}

/// Step 1: plurals and participles.
fn remove_inflection(word: &mut String) {
    if word.ends_with("sses") || word.ends_with("ies") {
        word.truncate(word.len() - 2);
    } else if word.ends_with('s') && !word.ends_with("ss") {
        word.pop();
    }
    if let Some(rest) = word.strip_suffix("eed") {
        if measure(rest) > 0 {
            word.pop();
        }
    } else if let Some(rest) = word.strip_suffix("ed").or_else(|| word.strip_suffix("ing"))
        && has_vowel(rest)
    {
        word.truncate(rest.len());
        match word.as_bytes() {
            [.., b'a', b't'] | [.., b'b', b'l'] | [.., b'i', b'z'] => word.push('e'),
            [.., before, last] if before == last && last.is_ascii() && vowels(word).last() == Some(false) => {
                word.truncate(word.len() - usize::from(!b"lsz".contains(last)));
            }
            _ if is_short(word) => word.push('e'),
            _ => {}
        }
    }
    if word.strip_suffix('y').is_some_and(has_vowel) {
        word.pop();
        word.push('i');
    }
}

fn without<'a>(word: &'a str, suffix: &str) -> Option<&'a str> {
    // The last byte rules out most suffixes without a call.
    if word.as_bytes().last() == suffix.as_bytes().last() { word.strip_suffix(suffix) } else { None }
}

/// For each character, whether it is a vowel. A "y" is one after a consonant.
fn vowels(word: &str) -> impl Iterator<Item = bool> {
    word.chars().scan(true, |is_vowel, c| {
        *is_vowel = matches!(c, 'a' | 'e' | 'i' | 'o' | 'u') || (c == 'y' && !*is_vowel);
        Some(*is_vowel)
    })
}

fn has_vowel(word: &str) -> bool {
    vowels(word).any(|is_vowel| is_vowel)
}

fn measure(word: &str) -> usize {
    let mut previous = false;
    vowels(word).filter(|&is_vowel| std::mem::replace(&mut previous, is_vowel) && !is_vowel).count()
}

/// Whether it is one syllable that ends with a consonant, a vowel and a consonant, like "hop". Such a stem keeps a final "e".
fn is_short(word: &str) -> bool {
    let last_three = vowels(word).fold([true; 3], |[_, second, third], next| [second, third, next]);
    last_three == [false, true, false] && !word.ends_with(['w', 'x', 'y']) && measure(word) == 1
}
