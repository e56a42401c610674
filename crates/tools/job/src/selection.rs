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
        self.included.iter().map(String::as_str).find(|pattern| matches_none(pattern, names))
    }

    /// All patterns that match none of these full names, also the excluded ones.
    pub fn all_unmatched<'s>(&'s self, names: &[&str]) -> impl Iterator<Item = &'s str> {
        self.included
            .iter()
            .chain(&self.excluded)
            .map(String::as_str)
            .filter(|pattern| matches_none(pattern, names))
    }

    /// An excluded pattern that matches none of these full names, with one of the `selected` names that it was probably meant for: it
    /// lacks the database, has another case or spaces around it, or is a list.
    pub fn misspelt_exclusion<'n>(&self, names: &[&str], selected: &[&'n str]) -> Option<(&str, &'n str)> {
        let resembles = |pattern: &str, name: &str| {
            let (pattern, name) = (pattern.to_lowercase(), name.to_lowercase());
            let mut parts = pattern.split([',', ' ']).chain([pattern.as_str()]);
            parts.any(|part| matches(part, &name) || matches(&format!("*.{part}"), &name))
        };
        let mut unmatched = self.excluded.iter().filter(|pattern| matches_none(pattern, names));
        unmatched.find_map(|pattern| {
            Some((pattern.as_str(), *selected.iter().find(|name| resembles(pattern, name))?))
        })
    }
}

fn matches_none(pattern: &str, names: &[&str]) -> bool {
    !names.iter().any(|name| matches(pattern, name))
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
    fn an_exclusion_is_misspelt_if_it_only_resembles_a_name() {
        let names = ["shop.orders", "shop.fs.files", "shop.logs", "logs.old"];
        let meant = |pattern: &str| {
            let selection = Selection { included: Vec::new(), excluded: vec![pattern.to_owned()] };
            selection.misspelt_exclusion(&names, &names).map(|(_, name)| name)
        };
        for pattern in ["orders", "ord*", "Shop.Orders", "a.b, shop.orders", "shop.orders "] {
            assert_eq!(meant(pattern), Some("shop.orders"), "{pattern}");
        }
        assert_eq!(
            ["fs.files", "logs", "shop.orders", "other"].map(meant),
            [Some("shop.fs.files"), None, None, None]
        );
    }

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
