//! Character filters edit a text before it is divided. They record their edits, so that tokens get the offsets of the original.

use std::ops::Range;

use unicode_normalization::UnicodeNormalization;
use unicode_segmentation::UnicodeSegmentation;

use super::characters::{INVISIBLE, fold_case, is_lowercase_ascii};

/// After this many edits, or when they have added this many bytes, the rest of a text stays as it is.
const MAX_EDITS: usize = 1_000_000;

/// The elements that can be inside a word. Other tags separate words.
const INLINE_ELEMENTS: &str = "a abbr acronym b bdo big cite code dfn em font i img input kbd label q s samp select small span strike \
                               strong sub sup textarea tt u var";

#[derive(Debug)]
pub(super) enum CharFilter {
    /// Texts with their replacements, in ascending order. The longest match wins.
    Mapping(Vec<(String, String)>),
    HtmlStrip {
        kept_tags: Vec<String>,
    },
    /// NFKC with folded case.
    Normalize,
}

impl CharFilter {
    pub(super) fn apply<'a>(&self, text: &'a str) -> Edited<'a> {
        let mut edited = Edited { original: text, text: String::new(), copied: 0, edits: Vec::new() };
        match self {
            CharFilter::Mapping(mappings) => map(&mut edited, mappings),
            CharFilter::HtmlStrip { kept_tags } => strip_html(&mut edited, kept_tags),
            CharFilter::Normalize => {
                let mut normal = String::new();
                for (at, cluster) in text.grapheme_indices(true).filter(|(_, text)| !is_lowercase_ascii(text))
                {
                    normal.clear();
                    normal
                        .extend(cluster.nfkd().filter(|c| !INVISIBLE.contains(*c)).flat_map(fold_case).nfc());
                    if normal != cluster {
                        edited.replace(at..at + cluster.len(), &normal);
                    }
                }
            }
        }
        edited.text.push_str(&text[edited.copied..]);
        edited
    }
}

/// A text after a filter.
pub(super) struct Edited<'a> {
    original: &'a str,
    pub(super) text: String,
    /// How much of the original `text` stands for.
    copied: usize,
    edits: Vec<Edit>,
}

struct Edit {
    old: Range<usize>,
    new: Range<usize>,
}

impl Edited<'_> {
    fn replace(&mut self, old: Range<usize>, replacement: &str) {
        if self.edits.len() >= MAX_EDITS || self.text.len() >= self.copied + MAX_EDITS {
            return;
        }
        self.text.extend([&self.original[self.copied..old.start], replacement]);
        self.copied = old.end;
        self.edits.push(Edit { old, new: self.text.len() - replacement.len()..self.text.len() });
    }

    /// The part of the original that a part of the edited text came from.
    pub(super) fn origin(&self, Range { start, end }: Range<usize>) -> Range<usize> {
        let last_before = |at| self.edits[..self.edits.partition_point(|edit| edit.new.start < at)].last();
        let start = match last_before(start + 1) {
            Some(edit) if start < edit.new.end => edit.old.start,
            Some(edit) => edit.old.end + (start - edit.new.end),
            None => start,
        };
        let end = last_before(end).map_or(end, |edit| edit.old.end + end.saturating_sub(edit.new.end));
        start..end.max(start)
    }
}

fn map(edited: &mut Edited<'_>, mappings: &[(String, String)]) {
    let (text, mut at) = (edited.original, 0);
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let before = &mappings[..mappings.partition_point(|(from, _)| from.as_str() <= rest)];
        let mut candidates = before.iter().rev().take_while(|(from, _)| from.starts_with(first));
        match candidates.find(|(from, _)| rest.starts_with(from)) {
            Some((from, to)) => {
                edited.replace(at..at + from.len(), to);
                at += from.len();
            }
            None => at += first.len_utf8(),
        }
    }
}

fn strip_html(edited: &mut Edited<'_>, kept_tags: &[String]) {
    let (text, mut at) = (edited.original, 0);
    while let Some(offset) = text[at..].find(['<', '&']) {
        at += offset;
        let mut buffer = [0; 4];
        let decoded = entity(&text[at..]).map(|(length, c)| (length, &*c.encode_utf8(&mut buffer)));
        match decoded.or_else(|| markup(&text[at..], kept_tags)) {
            Some((length, replacement)) => {
                edited.replace(at..at + length, replacement);
                at += length;
            }
            None => at += 1,
        }
    }
}

/// The length of the tag, comment or script at the start of a text, and what replaces it.
fn markup(text: &str, kept_tags: &[String]) -> Option<(usize, &'static str)> {
    let length_through = |close: &str| {
        let at = text
            .as_bytes()
            .windows(close.len())
            .position(|bytes| bytes.eq_ignore_ascii_case(close.as_bytes()));
        at.map_or(text.len(), |at| at + close.len())
    };
    let tag = text.strip_prefix('<')?;
    if tag.starts_with("!--") {
        return Some((length_through("-->"), ""));
    }
    let name = tag
        .strip_prefix(['/', '!', '?'])
        .unwrap_or(tag)
        .split(|c: char| !c.is_ascii_alphanumeric())
        .next()?;
    let is = |known: &str| known.eq_ignore_ascii_case(name);
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || kept_tags.iter().any(|kept| is(kept)) {
        return None;
    }
    let length = tag_length(tag)? + 1;
    let has_content = tag.starts_with(name) && !text[..length].ends_with("/>");
    Some(if has_content && is("script") {
        (length_through("</script>"), "\n")
    } else if has_content && is("style") {
        (length_through("</style>"), "\n")
    } else {
        (length, if INLINE_ELEMENTS.split(' ').any(is) { "" } else { "\n" })
    })
}

/// The length up to and including the `>`. The search ends at the next `<`, so that broken markup takes linear time.
fn tag_length(tag: &str) -> Option<usize> {
    let (mut quote, mut previous) = (None, b' ');
    for (at, byte) in tag.bytes().enumerate().take_while(|(_, byte)| *byte != b'<') {
        match (quote, byte) {
            (None, b'>') => return Some(at + 1),
            (None, b'"' | b'\'') if previous == b'=' => quote = Some(byte),
            _ if quote == Some(byte) => quote = None,
            _ => {}
        }
        previous = byte;
    }
    None
}

/// The length and the meaning of the character reference at the start of a text.
fn entity(text: &str) -> Option<(usize, char)> {
    const MAX_NAME_BYTES: usize = 10;
    let rest = text.strip_prefix('&')?;
    let name = &rest[..rest.bytes().take(MAX_NAME_BYTES).position(|byte| byte == b';')?];
    let c = match name.strip_prefix('#') {
        Some(number) => {
            let (digits, radix) = number.strip_prefix(['x', 'X']).map_or((number, 10), |hex| (hex, 16));
            char::from_u32(u32::from_str_radix(digits, radix).ok()?)
        }
        None => named_entity(name),
    };
    Some((name.len() + 2, c?))
}

fn named_entity(name: &str) -> Option<char> {
    /// Each character is followed by its name.
    const NAMES: &str = "&amp,<lt,>gt,\"quot,'apos, nbsp,ßszlig,æaelig,ÆAElig,œoelig,ŒOElig,øoslash,ØOslash,ðeth,ÐETH,þthorn,ÞTHORN,\
                         ©copy,®reg,™trade,°deg,§sect,¶para,·middot,•bull,…hellip,–ndash,—mdash,‘lsquo,’rsquo,“ldquo,”rdquo,„bdquo,\
                         «laquo,»raquo,¡iexcl,¿iquest,€euro,£pound,¥yen,¢cent,×times,±plusmn,µmicro,\u{ad}shy";
    const ACCENTS: &str =
        "\u{300}grave,\u{301}acute,\u{302}circ,\u{303}tilde,\u{308}uml,\u{30a}ring,\u{30c}caron,\u{327}cedil";
    fn split_first(text: &str) -> Option<(char, &str)> {
        let mut chars = text.chars();
        Some((chars.next()?, chars.as_str()))
    }
    let find = |list: &str, name: &str| {
        list.split(',').filter_map(split_first).find(|entry| entry.1 == name).map(|entry| entry.0)
    };
    find(NAMES, name).or_else(|| {
        let (letter, accent) = split_first(name)?;
        unicode_normalization::char::compose(letter, find(ACCENTS, accent)?)
    })
}
