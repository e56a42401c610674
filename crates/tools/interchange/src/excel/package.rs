//! Finds the parts of a workbook in its archive. No part has a fixed place: relationships lead from the root to the workbook, and from
//! there to the others (ECMA-376, part 2).

use super::xml::{Tag, Xml, attribute, damaged};
use crate::problem::{Error, excerpt};
use crate::source::Source;
use crate::zip::Entry;

/// Most sheets, and most relationships.
pub(super) const PARTS_MAX: usize = 10_000;
/// Longest name, id or path of a part, all of which stay in memory.
const NAME_BYTES_MAX: usize = 512;
const USUAL_WORKBOOK: &str = "xl/workbook.xml";

/// A link to a part.
pub(super) struct Relationship {
    pub(super) id: String,
    pub(super) kind: String,
    pub(super) path: String,
}

/// An archive that has a workbook.
pub(crate) struct Package<'e> {
    entries: &'e [Entry],
    pub(super) workbook: &'e Entry,
    /// Those of the workbook.
    pub(super) links: Vec<Relationship>,
}

impl<'e> Package<'e> {
    /// `None` for another archive.
    pub(crate) fn find(source: &mut Source, entries: &'e [Entry]) -> Result<Option<Package<'e>>, Error> {
        let links = relationships(source, entries, "").unwrap_or_default();
        let main = links.iter().find(|link| link.kind == "officeDocument");
        let linked = main
            .and_then(|link| part(entries, &link.path).ok())
            .filter(|entry| is_workbook(source, entry).unwrap_or(false));
        let Some(workbook) = linked.or_else(|| part(entries, USUAL_WORKBOOK).ok()) else { return Ok(None) };
        Ok(Some(Package { entries, workbook, links: relationships(source, entries, &workbook.name)? }))
    }

    pub(super) fn part(&self, path: &str) -> Result<&'e Entry, Error> {
        part(self.entries, path)
    }

    /// The workbook's only part of this kind. Some writers omit the link, and rely on the usual name.
    pub(super) fn only(&self, kind: &str) -> Option<&'e Entry> {
        let linked = self.links.iter().find(|link| link.kind == kind);
        let usual = || self.part(&resolve(&self.workbook.name, &format!("{kind}.xml"))).ok();
        linked.and_then(|link| self.part(&link.path).ok()).or_else(usual)
    }
}

/// Texts and slides are packages too.
fn is_workbook(source: &mut Source, entry: &Entry) -> Result<bool, Error> {
    let mut xml = Xml::open(source, entry)?;
    while let Some(tag) = xml.next()? {
        if let Tag::Open(root) = tag {
            return Ok(root.local_name().as_ref() == b"workbook");
        }
    }
    Ok(false)
}

fn part<'e>(entries: &'e [Entry], path: &str) -> Result<&'e Entry, Error> {
    let wanted = comparable(path);
    let found = entries.iter().find(|entry| comparable(&resolve("", &entry.name)) == wanted);
    found.ok_or_else(|| damaged(format!("it lacks {}", excerpt(path))))
}

/// In lower case, and without escapes such as `%20`.
fn comparable(path: &str) -> Vec<u8> {
    let mut pieces = path.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let escape =
            piece.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', piece));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    bytes.to_ascii_lowercase()
}

/// The path from the root to the `target` of a link in the part `origin`.
fn resolve(origin: &str, target: &str) -> String {
    let folder = origin.rsplit_once('/').filter(|_| !target.starts_with(['/', '\\'])).unwrap_or_default().0;
    let mut path = Vec::new();
    for step in folder.split('/').chain(target.split(['/', '\\'])) {
        match step {
            "" | "." => {}
            ".." => drop(path.pop()),
            name => path.push(name),
        }
    }
    path.join("/")
}

pub(super) fn kept(name: &str) -> Result<String, Error> {
    if name.len() > NAME_BYTES_MAX {
        return Err(damaged(format!("the name {} is longer than {NAME_BYTES_MAX} bytes", excerpt(name))));
    }
    Ok(name.to_owned())
}

/// The links of the part `origin`, or of the root if that is empty.
fn relationships(source: &mut Source, entries: &[Entry], origin: &str) -> Result<Vec<Relationship>, Error> {
    let name = origin.rsplit('/').next().unwrap_or_default();
    let mut xml = Xml::open(source, part(entries, &resolve(origin, &format!("_rels/{name}.rels")))?)?;
    let mut links = Vec::new();
    while let Some(tag) = xml.next()?.filter(|_| links.len() < PARTS_MAX) {
        if let Tag::Open(tag) = tag
            && tag.local_name().as_ref() == b"Relationship"
        {
            links.push(Relationship {
                id: kept(&attribute(&tag, b"Id"))?,
                kind: kept(attribute(&tag, b"Type").rsplit('/').next().unwrap_or_default())?,
                path: kept(&resolve(origin, &attribute(&tag, b"Target")))?,
            });
        }
    }
    Ok(links)
}
