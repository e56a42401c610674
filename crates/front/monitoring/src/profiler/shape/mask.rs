//! Takes the values out of a statement. One walk makes either a fingerprint, without allocating, or the masked fields.
//!
//! A value becomes `"?"`, and a regular expression an empty one, or `^x` if an index can serve its prefix.
//! A list of values keeps two elements, which tell one value from several. What only says how a statement works stays (`role`).
//! Always holds: statements that differ only in values have the same fingerprint.

use bson::spec::ElementType;
use bson::{Bson, Document};
use document::RawDoc;
use document::value::{RawElement, RawFields};

use super::is_hidden;
use super::role::Role;
use super::statements::{Content, Statement};

/// About the most bytes of nested fields. Further ones are left out.
const NESTED_BYTES_MAX: usize = 6_144;
/// What a field takes besides its name.
const FIELD_BYTES: usize = 8;
const DEPTH_MAX: u8 = 32;
/// The elements that a list of values keeps.
const LISTED_VALUES: usize = 2;

/// The values that stand for others, in BSON.
pub(super) const ANY_VALUE: &[u8] = b"\x02\0\0\0?\0";
const ANY_REGEX: &[u8] = b"\0\0";
const PREFIX_REGEX: &[u8] = b"^x\0\0";
const PREFIX_PATTERN: &[u8] = b"\x03\0\0\0^x\0";

/// Receives the masked fields.
trait Sink {
    fn masked(&mut self, name: &[u8]);
    fn kept(&mut self, element: RawElement<'_>);
    /// Begins a document or an array.
    fn open(&mut self);
    fn close(&mut self, name: &[u8], is_array: bool);
}

impl Statement<'_> {
    /// Identifies its shape on this node. Never 0.
    #[inline]
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hash = Fingerprint(0);
        hash.add_bytes(self.command.as_bytes());
        hash.add_bytes(self.database.as_bytes());
        hash.add_bytes(self.collection);
        self.walk(hash).0.max(1)
    }

    /// Its fields without their values.
    pub(super) fn masked(&self) -> Document {
        self.walk(Builder::default()).current
    }

    #[inline]
    fn walk<S: Sink>(&self, mut sink: S) -> S {
        match self.content {
            Content::Nothing => sink,
            Content::ById => {
                sink.open();
                sink.masked(b"_id");
                sink.close(b"filter", false);
                sink
            }
            Content::Fields(fields) => self.walk_fields(fields.iter(), sink),
            Content::AfterTarget(fields) => {
                let mut fields = fields.iter();
                fields.next_element();
                self.walk_fields(fields, sink)
            }
        }
    }

    fn walk_fields<S: Sink>(&self, mut fields: RawFields<'_>, sink: S) -> S {
        let mut walk = Walk { sink, bytes_left: NESTED_BYTES_MAX };
        while let Some(field) = fields.next_element() {
            let role = match field.name {
                b"filter" | b"q" => Role::Filter,
                b"txnNumber" | b"autocommit" | b"startTransaction" => continue,
                // Some drivers send these defaults, and others do not.
                b"multi" | b"upsert" if field.value == [0] => continue,
                b"limit" if self.command == "delete" => Role::Structure,
                name if is_hidden(name) => continue,
                name => Role::of_field(name),
            };
            walk.field(field, role, 0);
        }
        walk.sink
    }
}

struct Walk<S> {
    sink: S,
    bytes_left: usize,
}

impl<S: Sink> Walk<S> {
    #[inline(always)]
    fn field(&mut self, field: RawElement<'_>, role: Role, depth: u8) {
        if field.is_document() || field.is_array() {
            self.nested(field, role, depth);
        } else if field.tag == ElementType::RegularExpression as u8 {
            let is_prefix =
                has_prefix(field.value) && !field.value.rsplit(|byte| *byte == 0).nth(1).is_some_and(widens);
            self.sink.kept(RawElement { value: if is_prefix { PREFIX_REGEX } else { ANY_REGEX }, ..field });
        } else if field.name == b"$regex"
            && field.tag == ElementType::String as u8
            && field.value.get(4..).is_some_and(has_prefix)
        {
            self.sink.kept(RawElement { value: PREFIX_PATTERN, ..field });
        } else if role.keeps(field) {
            let field = with_plain_number(field);
            self.bytes_left = self.bytes_left.saturating_sub(field.value.len());
            self.sink.kept(field);
        } else {
            self.sink.masked(field.name);
        }
    }

    fn nested(&mut self, outer: RawElement<'_>, role: Role, depth: u8) {
        let (mut fields, is_array) = (RawDoc::new(outer.value).iter(), outer.is_array());
        let (role, values) = match (role, is_array) {
            _ if depth == DEPTH_MAX => return self.sink.masked(outer.name),
            // Documents that are written have too many forms, and their names may be data.
            (Role::Assigned, false) => return self.sink.masked(outer.name),
            (Role::Update, false) if !matches!(fields.rest(), [_, b'$', ..]) => {
                return self.sink.masked(outer.name);
            }
            (Role::Assigned, true) => (role, 0),
            (_, true) => (role.of_array(outer.name), LISTED_VALUES),
            (_, false) => (role, 0),
        };
        self.sink.open();
        for position in 0.. {
            let Some(mut field) = fields.next_element() else { break };
            let inner = match is_array {
                false => role.of_member(field),
                true if role.includes(field, position, values) => role.of_element(),
                true if role.is_list() => break,
                true => continue,
            };
            if matches!(role, Role::Assignments | Role::Removals) {
                field.name = before_number(field.name);
            }
            let Some(left) = self.bytes_left.checked_sub(field.name.len() + FIELD_BYTES) else { break };
            self.bytes_left = left;
            self.field(field, inner, depth + 1);
        }
        self.sink.close(outer.name, is_array);
    }
}

/// Gives a direction or a flag one type. Drivers write the same `1` as an integer of either size, or as a double.
#[inline]
fn with_plain_number(field: RawElement<'_>) -> RawElement<'_> {
    const PLAIN: [(i32, &[u8]); 3] = [(0, b"\0\0\0\0"), (1, b"\x01\0\0\0"), (-1, b"\xff\xff\xff\xff")];
    let plain = if field.tag == ElementType::Int64 as u8 {
        PLAIN.into_iter().find(|(number, _)| field.value == i64::from(*number).to_le_bytes())
    } else if field.tag == ElementType::Double as u8 {
        PLAIN.into_iter().find(|(number, _)| field.value == f64::from(*number).to_le_bytes())
    } else {
        None
    };
    plain.map_or(field, |(_, value)| RawElement { tag: ElementType::Int32 as u8, name: field.name, value })
}

/// Whether all matches of a pattern begin with the same character.
fn has_prefix(pattern: &[u8]) -> bool {
    matches!(pattern, [b'^', first, next, ..] if !b"\0.[(\\$".contains(first) && !b"?*{".contains(next))
        && !pattern.contains(&b'|')
}

/// Whether the options of a regular expression let it match without its prefix.
fn widens(options: &[u8]) -> bool {
    options.iter().any(|option| b"imx".contains(option))
}

/// `items.` of `items.17.price`: positions, dates and ids in a path are values.
fn before_number(path: &[u8]) -> &[u8] {
    let dot = path.windows(2).position(|pair| matches!(pair, [b'.', b'0'..=b'9']));
    dot.and_then(|dot| path.get(..=dot)).unwrap_or(path)
}

/// A hash by folded multiplication, as in wyhash. Two shapes that collide are only counted as one.
struct Fingerprint(u64);

impl Fingerprint {
    #[inline(always)]
    fn add(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
        self.0 = (product as u64) ^ ((product >> 64) as u64);
    }

    #[inline(always)]
    fn add_bytes(&mut self, bytes: &[u8]) {
        let last = if let Some(last) = bytes.last_chunk::<8>() {
            bytes.as_chunks::<8>().0.iter().for_each(|chunk| self.add(u64::from_le_bytes(*chunk)));
            u64::from_le_bytes(*last)
        } else if let (Some(first), Some(last)) = (bytes.first_chunk::<4>(), bytes.last_chunk::<4>()) {
            (u64::from(u32::from_le_bytes(*first)) << 32) | u64::from(u32::from_le_bytes(*last))
        } else {
            bytes.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte))
        };
        self.add(last);
        self.add(bytes.len() as u64);
    }
}

impl Sink for Fingerprint {
    #[inline(always)]
    fn masked(&mut self, name: &[u8]) {
        self.add_bytes(name);
    }

    fn kept(&mut self, element: RawElement<'_>) {
        self.add(element.tag.into());
        self.add_bytes(element.name);
        self.add_bytes(element.value);
    }

    #[inline(always)]
    fn open(&mut self) {
        self.add(u64::MAX);
    }

    #[inline(always)]
    fn close(&mut self, name: &[u8], is_array: bool) {
        self.add(is_array.into());
        self.add_bytes(name);
    }
}

#[derive(Default)]
struct Builder {
    current: Document,
    outer: Vec<Document>,
}

impl Sink for Builder {
    fn masked(&mut self, name: &[u8]) {
        self.kept(RawElement { tag: ElementType::String as u8, name, value: ANY_VALUE });
    }

    fn kept(&mut self, element: RawElement<'_>) {
        self.current
            .insert(String::from_utf8_lossy(element.name), element.decode().map(|value| value.to_bson()));
    }

    fn open(&mut self) {
        self.outer.push(std::mem::take(&mut self.current));
    }

    fn close(&mut self, name: &[u8], is_array: bool) {
        let inner = std::mem::replace(&mut self.current, self.outer.pop().unwrap_or_default());
        let value = if is_array {
            Bson::Array(inner.into_iter().map(|(_, value)| value).collect())
        } else {
            inner.into()
        };
        self.current.insert(String::from_utf8_lossy(name), value);
    }
}
