//! Names of columns that are paths into documents and arrays, such as `address.city` or `items[0].sku`.

use std::collections::HashMap;

use base::limits::NESTING_MAX;

use crate::options::ReadOptions;

/// One step of a path.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Step<'n> {
    Field(&'n str),
    Element(usize),
}

/// Whether `name` is a path such as `address.city`, and not prose such as `No.`, `Weight (approx. kg)` or `PM2.5`.
pub(crate) fn is_path(name: &str) -> bool {
    (2..=NESTING_MAX).contains(&name.split('.').count())
        && name.split('.').all(is_word)
        && !has_fraction(name)
}

/// The first of the `names` that a reader takes for an element of an array.
pub(crate) fn first_element(names: &[String]) -> Option<&str> {
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let has_element = |path: &Vec<Step<'_>>| path.iter().any(|step| matches!(step, Step::Element(_)));
    names.get(paths(&names, &ReadOptions::default()).iter().position(has_element)?).copied()
}

fn is_word(part: &str) -> bool {
    !part.is_empty()
        && part.trim() == part
        && part.chars().all(|c| c.is_alphanumeric() || " _-$@".contains(c))
}

fn has_fraction(name: &str) -> bool {
    name.as_bytes().windows(3).any(|three| matches!(three, [b'0'..=b'9', b'.', b'0'..=b'9']))
}

/// The path of each name.
///
/// A number is a position only if the header also has position 0 of that array, and enough others to reach it. So `Sales[2024]` and the
/// footnote of `Area[1]` stay names, and no array is longer than the header.
pub(super) fn paths<'n>(names: &[&'n str], options: &ReadOptions) -> Vec<Vec<Step<'n>>> {
    let candidates: Vec<_> = names
        .iter()
        .map(|name| with_elements(name, options.array_indexes == Some(true)).filter(|_| !options.flat))
        .collect();
    // Each prefix of a path gets a number. That of the document is 0.
    let (mut prefixes, mut lengths) = (HashMap::new(), vec![0]);
    for path in candidates.iter().flatten() {
        let mut parent = 0;
        for step in path {
            parent = *prefixes.entry((parent, *step)).or_insert_with(|| {
                lengths[parent] += usize::from(matches!(step, Step::Element(_)));
                lengths.push(0);
                lengths.len() - 1
            });
        }
    }
    let descend = |parent: usize, step: &Step<'n>| match step {
        Step::Element(at)
            if *at >= lengths[parent] || !prefixes.contains_key(&(parent, Step::Element(0))) =>
        {
            None
        }
        _ => prefixes.get(&(parent, *step)).copied(),
    };
    let choose = |(name, candidate): (&&'n str, Option<Vec<Step<'n>>>)| match candidate {
        Some(path) if path.iter().try_fold(0, descend).is_some() => path,
        _ if !options.flat && is_path(name) => name.split('.').map(Step::Field).collect(),
        _ => vec![Step::Field(name)],
    };
    names.iter().zip(candidates).map(choose).collect()
}

/// `None` unless `name` is a path with a position. If `is_dotted`, positions follow a point instead of being in brackets.
fn with_elements(name: &str, is_dotted: bool) -> Option<Vec<Step<'_>>> {
    let element =
        |text: &str| text.parse().ok().filter(|at: &usize| at.to_string() == text).map(Step::Element);
    if name.matches(['.', '[']).count() >= NESTING_MAX
        || if is_dotted { name.contains('[') } else { has_fraction(name) }
    {
        return None;
    }
    let mut path = Vec::new();
    for part in name.split('.') {
        let mut pieces = part.split('[');
        let word = pieces.next().filter(|word| is_word(word))?;
        path.push(element(word).filter(|_| is_dotted && !path.is_empty()).unwrap_or(Step::Field(word)));
        for piece in pieces {
            path.push(element(piece.strip_suffix(']')?)?);
        }
    }
    path.iter().any(|step| matches!(step, Step::Element(_))).then_some(path)
}
