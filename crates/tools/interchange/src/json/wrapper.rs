//! Recognises a document that wraps the records, such as `{"total": 2, "data": [{...}, {...}]}` or a GeoJSON `FeatureCollection`.
//!
//! It looks at the text of an input's first record. That text may be incomplete, because a wrapper may be larger than any document.

use super::cursor::Cursor;
use crate::buffer::Buffer;
use crate::doubt::Doubt;
use crate::options::ReadOptions;
use crate::problem::{Error, Setting, excerpt};
use crate::words::{names_a_list, names_paging};

/// The deepest level and the longest path that are searched.
const DEPTH_MAX: usize = 16;
const PATH_BYTES_MAX: usize = 256;
/// So many documents side by side are rather records than sections, even if their fields differ.
const UNLIKE_RECORDS_MIN: u64 = 8;

/// The most likely place of the records in a document.
#[derive(Default)]
pub(super) struct Wrapper {
    /// As the option has it.
    path: String,
    bytes: u64,
    /// The bytes of all places that may have records.
    all_bytes: u64,
    /// Whether an array has more than one document.
    has_several: bool,
    has_id: bool,
    is_geojson: bool,
    /// The number of top-level fields that do not describe a page.
    other_fields: usize,
    has_paging: bool,
}

impl Wrapper {
    /// `None` if `text` is rather a document of its own.
    pub(super) fn find(text: &[u8]) -> Option<Wrapper> {
        let (mut cursor, mut wrapper) = (Cursor::new(Buffer::new(Box::new(text))), Wrapper::default());
        if !cursor.eat(b'{').ok()? {
            return None;
        }
        // What was found before an error counts. The reader reports the error.
        let _ = wrapper.search(&mut cursor, "", 0);
        let is_most = wrapper.all_bytes * 2 >= cursor.position
            || (wrapper.other_fields == 1 && !wrapper.path.contains('.'));
        (wrapper.bytes > 0
            && !wrapper.has_id
            && (is_most || wrapper.has_several || wrapper.has_paging || names_a_list(&wrapper.path)))
        .then_some(wrapper)
    }

    /// Whether it wraps records even if other documents follow it, as the pages of an API do.
    pub(super) fn is_page(&self) -> bool {
        let is_list = names_a_list(&self.path);
        self.is_geojson
            || (self.has_paging && is_list)
            || (self.other_fields <= 1 && (self.has_paging || is_list))
    }

    /// Whether it has several records, or little else.
    pub(super) fn is_list(&self) -> bool {
        self.has_several || self.path.ends_with('*') || self.other_fields <= 1 || names_a_list(&self.path)
    }

    pub(super) fn setting(&self) -> Setting {
        Setting::Records(self.path.clone())
    }

    pub(super) fn doubt(&self, options: &ReadOptions) -> Doubt {
        let path = excerpt(&self.path);
        Doubt::new(format!("the first document may be a record, or its records may be in {path}"), options)
            .or(format!("the records are in {path}"), |it| it.records = Some(self.path.clone()))
            .or("each outermost document is a record", |it| it.records = Some(".".to_owned()))
    }

    /// Reads the rest of the document whose fields' paths begin with `prefix`, and returns the name of its first field.
    fn search(
        &mut self,
        cursor: &mut Cursor<'_>,
        prefix: &str,
        depth: usize,
    ) -> Result<Option<String>, Error> {
        let (start, mut members) = (cursor.position, Members::default());
        let outcome = self.members(cursor, prefix, depth, &mut members);
        if members.are_records() {
            self.add(format!("{prefix}*"), cursor.position - start);
        }
        outcome.map(|()| members.first_name)
    }

    fn members(
        &mut self,
        cursor: &mut Cursor<'_>,
        prefix: &str,
        depth: usize,
        members: &mut Members,
    ) -> Result<(), Error> {
        while let Some(name) = cursor.member()? {
            let (start, mut first_field) = (cursor.position, None);
            if depth == 0 {
                cursor.peek()?;
                self.note_field(&name, cursor.window());
            }
            if depth < DEPTH_MAX && prefix.len() + name.len() < PATH_BYTES_MAX && cursor.eat(b'{')? {
                first_field = self.search(cursor, &format!("{prefix}{name}."), depth + 1)?;
            } else if cursor.eat(b'[')? {
                let has_records = match cursor.peek()? {
                    b'{' => !is_extended_json(cursor.window()),
                    next => next == b']' && names_a_list(&name),
                };
                let skipped = self.skip_array(cursor, has_records);
                if has_records {
                    self.add(format!("{prefix}{name}"), cursor.position - start);
                }
                skipped?;
            } else {
                cursor.skip(0)?;
            }
            members.add(name, first_field);
        }
        Ok(())
    }

    /// Consumes the rest of an array.
    fn skip_array(&mut self, cursor: &mut Cursor<'_>, has_records: bool) -> Result<(), Error> {
        if has_records && cursor.peek()? == b'{' {
            cursor.skip(0)?;
            self.has_several |= cursor.peek()? == b'{';
        }
        cursor.skip(1)
    }

    /// `value` begins with that of the top-level field `name`.
    fn note_field(&mut self, name: &str, value: &[u8]) {
        let is_paging = names_paging(name);
        self.has_id |= name == "_id";
        self.is_geojson |= name == "type" && value.starts_with(b"\"FeatureCollection\"");
        self.has_paging |= is_paging && !value.starts_with(b"[");
        self.other_fields += usize::from(!is_paging && name != "status");
    }

    fn add(&mut self, path: String, bytes: u64) {
        self.all_bytes += bytes;
        let has_features = self.is_geojson && self.path == "features";
        if bytes > self.bytes && !has_features {
            (self.path, self.bytes) = (path, bytes);
        }
    }
}

/// Finds out whether the members of a document are records under their keys.
#[derive(Default)]
struct Members {
    count: u64,
    first_name: Option<String>,
    /// The first field of the first member, which records of one kind share.
    first_field: Option<String>,
    are_unlike: bool,
    /// Whether a member is no document.
    has_values: bool,
    /// The number of names with a digit.
    numbered: u64,
}

impl Members {
    fn add(&mut self, name: String, first_field: Option<String>) {
        let first_field = first_field.filter(|field| !field.starts_with('$'));
        self.has_values |= first_field.is_none();
        self.are_unlike |= self.count > 0 && first_field != self.first_field;
        self.numbered += u64::from(name.contains(|c: char| c.is_ascii_digit()));
        self.first_name.get_or_insert(name);
        self.first_field = first_field;
        self.count += 1;
    }

    fn are_records(&self) -> bool {
        let fewest = match self.are_unlike {
            true if self.numbered < self.count => UNLIKE_RECORDS_MIN,
            // Two documents of one kind may be the addresses of an order.
            false if self.numbered == 0 => 3,
            _ => 2,
        };
        !self.has_values && self.count >= fewest
    }
}

/// Whether the document at the start of `text` is a value such as `{"$oid": "..."}`.
fn is_extended_json(text: &[u8]) -> bool {
    let rest = text.get(1..).unwrap_or_default().trim_ascii_start();
    rest.starts_with(b"\"$") && !rest.starts_with(b"\"$id\"") && !rest.starts_with(b"\"$type\"")
}
