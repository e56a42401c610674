//! Parts of sentences that messages of several crates share.

/// A list names at most so many.
const NAMES_MAX: usize = 4;

/// "a, b and c", or "a, b, c and 7 others".
pub fn listed<S: std::borrow::Borrow<str>>(names: &[S]) -> String {
    match names {
        [] | [_] => names.concat(),
        [first @ .., last] if names.len() <= NAMES_MAX => {
            format!("{} and {}", first.join(", "), last.borrow())
        }
        _ => {
            let (first, others) = names.split_at(NAMES_MAX - 1);
            format!("{} and {} others", first.join(", "), others.len())
        }
    }
}
