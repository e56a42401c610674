//! Which collections and views a command is about.

/// Patterns of full names, in which `*` stands for any text. One without a dot names whole databases. The default is everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// A name must match one of them, unless there are none.
    pub included: Vec<String>,
    /// A name must match none of them.
    pub excluded: Vec<String>,
}

impl Selection {
    /// Whether it has the collection or view with this full name.
    pub fn has(&self, name: &str) -> bool {
        let matches = |pattern: &String| matches(pattern, name);
        (self.included.is_empty() || self.included.iter().any(matches)) && !self.excluded.iter().any(matches)
    }

    /// An included pattern that matches none of these full names. It is probably mistyped.
    pub fn unmatched(&self, names: &[&str]) -> Option<&str> {
        self.included
            .iter()
            .map(String::as_str)
            .find(|pattern| !names.iter().any(|name| matches(pattern, name)))
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    let (database, collection) = name.split_once('.').unwrap_or((name, ""));
    let (of_database, of_collection) = pattern.split_once('.').unwrap_or((pattern, "*"));
    matches_part(of_database, database) && matches_part(of_collection, collection)
}

fn matches_part(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(first).and_then(|text| text.strip_suffix(last));
    inner
        .and_then(|inner| middle.split('*').try_fold(inner, |left, part| Some(left.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stays_within_its_part_of_the_name() {
        let names = ["shop.orders", "shop.orders.old", "shop2.orders", "a.shop.b", "shop.s"];
        for (pattern, expected) in [
            ("shop", "shop.orders shop.orders.old shop.s"),
            ("shop.orders", "shop.orders"),
            ("*.orders", "shop.orders shop2.orders"),
            ("shop*.*r*s", "shop.orders shop2.orders"),
            ("shop.s*s", ""),
            ("*.b", ""),
        ] {
            let matched = Vec::from_iter(names.into_iter().filter(|name| matches(pattern, name)));
            assert_eq!(matched.join(" "), expected, "{pattern}");
        }
    }
}
