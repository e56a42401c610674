//! The locales that a collation can name, as MongoDB lists them in "Collation Locales and Default Parameters".
//!
//! `options` looks up locales here. Invariant: the collation data has rules for every listed variant, because a collator
//! would silently use the standard rules instead.

use base::{Code, Error, Result};

/// A locale whose rules are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Locale {
    /// Its name, without a variant.
    name: &'static str,
    /// Other rules than the standard ones.
    variant: Option<Variant>,
}

/// The name of a variant in MongoDB, and in BCP 47 (`-u-co-`).
pub(super) type Variant = (&'static str, &'static str);

const COMPAT: Variant = ("compat", "compat");
const DICTIONARY: Variant = ("dictionary", "dict");
const PHONEBOOK: Variant = ("phonebook", "phonebk");
const TRADITIONAL: Variant = ("traditional", "trad");
const UNIHAN: Variant = ("unihan", "unihan");
const ZHUYIN: Variant = ("zhuyin", "zhuyin");

/// The locales with their variants, sorted by name.
pub(super) static LOCALES: &[(&str, &[Variant])] = &[
    ("af", &[]),
    ("am", &[]),
    ("ar", &[COMPAT]),
    ("as", &[]),
    ("az", &[]),
    ("be", &[]),
    ("bg", &[]),
    ("bn", &[TRADITIONAL]),
    ("bo", &[]),
    ("bs", &[]),
    ("bs_Cyrl", &[]),
    ("ca", &[]),
    ("chr", &[]),
    ("cs", &[]),
    ("cy", &[]),
    ("da", &[]),
    ("de", &[PHONEBOOK]),
    ("de_AT", &[PHONEBOOK]),
    ("dsb", &[]),
    ("dz", &[]),
    ("ee", &[]),
    ("el", &[]),
    ("en", &[]),
    ("en_US", &[]),
    ("en_US_POSIX", &[]),
    ("eo", &[]),
    ("es", &[TRADITIONAL]),
    ("et", &[]),
    ("fa", &[]),
    ("fa_AF", &[]),
    ("fi", &[TRADITIONAL]),
    ("fil", &[]),
    ("fo", &[]),
    ("fr", &[]),
    ("fr_CA", &[]),
    ("ga", &[]),
    ("gl", &[]),
    ("gu", &[]),
    ("ha", &[]),
    ("he", &[]),
    ("hi", &[]),
    ("hr", &[]),
    ("hsb", &[]),
    ("hu", &[]),
    ("hy", &[]),
    ("id", &[]),
    ("ig", &[]),
    ("is", &[]),
    ("it", &[]),
    ("ja", &[UNIHAN]),
    ("ka", &[]),
    ("kk", &[]),
    ("km", &[]),
    ("kn", &[TRADITIONAL]),
    ("ko", &[UNIHAN]),
    ("kok", &[]),
    ("ky", &[]),
    ("lb", &[]),
    ("ln", &[]),
    ("lo", &[]),
    ("lt", &[]),
    ("lv", &[]),
    ("mk", &[]),
    ("ml", &[]),
    ("mn", &[]),
    ("mr", &[]),
    ("ms", &[]),
    ("mt", &[]),
    ("my", &[]),
    ("nb", &[]),
    ("ne", &[]),
    ("nl", &[]),
    ("nn", &[]),
    ("om", &[]),
    ("or", &[]),
    ("pa", &[]),
    ("pl", &[]),
    ("ps", &[]),
    ("pt", &[]),
    ("ro", &[]),
    ("ru", &[]),
    ("si", &[DICTIONARY]),
    ("sk", &[]),
    ("sl", &[]),
    ("sq", &[]),
    ("sr", &[]),
    ("sr_Latn", &[]),
    ("sv", &[]),
    ("sw", &[]),
    ("ta", &[]),
    ("te", &[]),
    ("th", &[]),
    ("to", &[]),
    ("tr", &[]),
    ("ug", &[]),
    ("uk", &[]),
    ("ur", &[]),
    ("vi", &[TRADITIONAL]),
    ("wae", &[]),
    ("yo", &[]),
    ("zh", &[UNIHAN, ZHUYIN]),
    ("zh_Hant", &[]),
    ("zu", &[]),
];

/// Locales that MongoDB lists, but for which the collation data has no rules.
const LOCALES_WITHOUT_DATA: [&str; 6] = ["haw", "kl", "lkt", "se", "smn", "yi"];

/// Variants that MongoDB lists for some locales, but for which the collation data has no rules.
const VARIANTS_WITHOUT_DATA: [&str; 5] = ["big5han", "gb2312han", "phonetic", "search", "searchjl"];

/// The locales whose collations check the normalization of strings by default.
const NORMALIZED: [&str; 24] = [
    "as", "bn", "bo", "el", "fa", "fa_AF", "gu", "he", "hi", "ig", "km", "kn", "kok", "mr", "my", "or", "pa",
    "ps", "si", "ta", "te", "th", "vi", "yo",
];

impl Locale {
    /// Finds a locale such as `de` or `de@collation=phonebook`. `None` if it is unknown. Fails with `NotImplemented`
    /// (238) if it is known, but there are no rules for its variant.
    pub(super) fn find(text: &str) -> Result<Option<Locale>> {
        let (name, variant) = match text.split_once("@collation=") {
            Some((name, variant)) => (name, Some(variant)),
            None => (text, None),
        };
        if LOCALES_WITHOUT_DATA.contains(&name) {
            let message =
                format!("the collation of the locale '{name}' is not supported: use the locale 'en'");
            return Err(Error::new(Code::NOT_IMPLEMENTED, message));
        }
        let Ok(position) = LOCALES.binary_search_by(|(known, _)| (*known).cmp(name)) else { return Ok(None) };
        let Some(&(name, variants)) = LOCALES.get(position) else { return Ok(None) };
        let Some(variant) = variant else { return Ok(Some(Locale { name, variant: None })) };
        if let Some(known) = variants.iter().find(|(known, _)| *known == variant) {
            return Ok(Some(Locale { name, variant: Some(*known) }));
        }
        if VARIANTS_WITHOUT_DATA.contains(&variant) {
            let message =
                format!("the variant '{variant}' of collations is not supported: use the locale '{name}'");
            return Err(Error::new(Code::NOT_IMPLEMENTED, message));
        }
        Ok(None)
    }

    /// The name as clients write it.
    pub(super) fn name(self) -> String {
        match self.variant {
            Some((variant, _)) => format!("{}@collation={variant}", self.name),
            None => self.name.to_owned(),
        }
    }

    /// The language tag (BCP 47).
    pub(super) fn tag(self) -> String {
        let tag = self.name.replace('_', "-");
        match self.variant {
            Some((_, variant)) => format!("{tag}-u-co-{variant}"),
            None => tag,
        }
    }

    /// Whether upper case sorts first by default.
    pub(super) fn is_upper_first(self) -> bool {
        matches!(self.name, "da" | "mt")
    }

    /// Whether spaces and punctuation are ignored by default.
    pub(super) fn is_shifted(self) -> bool {
        self.name == "th"
    }

    /// Whether accents are compared from the end of a string by default.
    pub(super) fn is_backwards(self) -> bool {
        self.name == "fr_CA"
    }

    /// Whether normalization is on by default.
    pub(super) fn is_normalized(self) -> bool {
        NORMALIZED.contains(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_so_that_a_search_finds_every_locale() {
        assert!(LOCALES.is_sorted_by(|a, b| a.0 < b.0));
    }

    #[test]
    fn a_locale_is_found_by_its_exact_name() {
        let tag = |text: &str| Locale::find(text).expect("supported").map(Locale::tag);
        assert_eq!(tag("en_US").as_deref(), Some("en-US"));
        assert_eq!(tag("de@collation=phonebook").as_deref(), Some("de-u-co-phonebk"));
        for unknown in ["", "EN", "en-US", "english", "de@collation=pinyin", "de@calendar=buddhist"] {
            assert_eq!(tag(unknown), None, "{unknown}");
        }
        for known in ["de@collation=search", "haw"] {
            assert_eq!(Locale::find(known).expect_err("no data").code, Code::NOT_IMPLEMENTED, "{known}");
        }
    }
}
