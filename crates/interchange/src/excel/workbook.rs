//! The parts of a workbook that describe its sheets: their names and places, the shared strings, and the styles.

use super::style::{self, Style};
use super::xml::{Tag, Xml, attribute, damaged};
use crate::problem::{Error, Problem, Setting, excerpt};
use crate::source::Source;
use crate::zip::Entry;

const WORKBOOK: &str = "xl/workbook.xml";
const RELATIONSHIPS: &str = "xl/_rels/workbook.xml.rels";
/// Cells refer to shared strings in any order, so all of them stay in memory.
const STRINGS_BYTES_MAX: usize = 1 << 30;
/// Most sheets, and most relationships.
const PARTS_MAX: usize = 10_000;
/// Longest name, id or path of a part, all of which stay in memory.
const NAME_BYTES_MAX: usize = 512;
/// Most sheets that a message names.
const NAMED_MAX: usize = 10;

/// A workbook with one chosen sheet.
pub(crate) struct Workbook {
    pub(crate) sheet_name: String,
    pub(super) sheet: Entry,
    pub(super) is_1904: bool,
    pub(super) styles: Vec<Style>,
    /// All shared strings, and the end of each.
    strings: String,
    ends: Vec<usize>,
}

struct SheetEntry {
    name: String,
    relationship: String,
    is_visible: bool,
}

/// A link from the workbook to a part.
struct Relationship {
    id: String,
    kind: String,
    path: String,
}

impl Workbook {
    pub(crate) fn is_in(entries: &[Entry]) -> bool {
        part(entries, WORKBOOK).is_ok()
    }

    /// Chooses the sheet `wanted`, or else the first visible one.
    pub(crate) fn open(
        source: &mut Source,
        entries: &[Entry],
        wanted: Option<&str>,
        warnings: &mut Vec<Problem>,
    ) -> Result<Workbook, Error> {
        let links = relationships(Xml::new(part(entries, RELATIONSHIPS)?.open(source)?))?;
        let (mut sheets, is_1904) = sheets(Xml::new(part(entries, WORKBOOK)?.open(source)?))?;
        let link = |sheet: &SheetEntry| {
            links.iter().find(|link| link.id == sheet.relationship && link.kind == "worksheet")
        };
        // The others are charts.
        sheets.retain(|sheet| link(sheet).is_some());
        let names =
            sheets.iter().take(NAMED_MAX).map(|sheet| excerpt(&sheet.name)).collect::<Vec<_>>().join(", ");
        let chosen = match wanted {
            Some(wanted) => sheets
                .iter()
                .find(|sheet| sheet.name.to_lowercase() == wanted.to_lowercase())
                .ok_or_else(|| {
                    Error::Options(Problem::new(format!(
                        "there is no sheet {wanted:?}; the workbook has {names}"
                    )))
                })?,
            None => sheets
                .iter()
                .find(|sheet| sheet.is_visible)
                .ok_or_else(|| damaged("it has no visible sheet"))?,
        };
        if wanted.is_none() && sheets.len() > 1 {
            let text = format!("only {} is read of the sheets {names}", excerpt(&chosen.name));
            warnings.push(Problem::new(text).see(Setting::Sheet));
        }
        let mut workbook = Workbook {
            sheet_name: chosen.name.clone(),
            sheet: part(entries, link(chosen).map_or("", |link| &link.path))?.clone(),
            is_1904,
            styles: Vec::new(),
            strings: String::new(),
            ends: Vec::new(),
        };
        let linked = |kind: &str| {
            links.iter().find(|link| link.kind == kind).and_then(|link| part(entries, &link.path).ok())
        };
        if let Some(styles) = linked("styles") {
            workbook.styles = style::read(Xml::new(styles.open(source)?))?;
        }
        if let Some(strings) = linked("sharedStrings") {
            workbook.read_strings(Xml::new(strings.open(source)?))?;
        }
        Ok(workbook)
    }

    fn read_strings(&mut self, mut xml: Xml<'_>) -> Result<(), Error> {
        while let Some(tag) = xml.next()? {
            if matches!(tag, Tag::Open(tag) if tag.local_name().as_ref() == b"si") {
                xml.text(true, &mut self.strings)?;
                self.ends.push(self.strings.len());
            }
            if self.strings.len() + size_of_val(self.ends.as_slice()) > STRINGS_BYTES_MAX {
                return Err(Error::content(
                    "the workbook has more than 1 GiB of text; save the sheet as CSV",
                ));
            }
        }
        Ok(())
    }

    pub(super) fn shared_string(&self, position: usize) -> Option<&str> {
        let start = position.checked_sub(1).map_or(Some(&0), |previous| self.ends.get(previous))?;
        self.strings.get(*start..*self.ends.get(position)?)
    }
}

fn part<'e>(entries: &'e [Entry], path: &str) -> Result<&'e Entry, Error> {
    let found = entries.iter().find(|entry| entry.name.eq_ignore_ascii_case(path));
    found.ok_or_else(|| damaged(format!("it lacks {}", excerpt(path))))
}

fn kept(name: &str) -> Result<String, Error> {
    if name.len() > NAME_BYTES_MAX {
        return Err(damaged(format!("the name {} is longer than {NAME_BYTES_MAX} bytes", excerpt(name))));
    }
    Ok(name.to_owned())
}

fn relationships(mut xml: Xml<'_>) -> Result<Vec<Relationship>, Error> {
    let mut links = Vec::new();
    while let Some(tag) = xml.next()?.filter(|_| links.len() < PARTS_MAX) {
        if let Tag::Open(tag) = tag
            && tag.local_name().as_ref() == b"Relationship"
        {
            let target = kept(&attribute(&tag, b"Target"))?;
            links.push(Relationship {
                id: kept(&attribute(&tag, b"Id"))?,
                kind: kept(attribute(&tag, b"Type").rsplit('/').next().unwrap_or_default())?,
                path: target.strip_prefix('/').map_or_else(|| format!("xl/{target}"), str::to_owned),
            });
        }
    }
    Ok(links)
}

/// The sheets, and whether dates count from 1904.
fn sheets(mut xml: Xml<'_>) -> Result<(Vec<SheetEntry>, bool), Error> {
    let (mut sheets, mut is_1904) = (Vec::new(), false);
    while let Some(tag) = xml.next()?.filter(|_| sheets.len() < PARTS_MAX) {
        let Tag::Open(tag) = tag else { continue };
        match tag.local_name().as_ref() {
            b"workbookPr" => is_1904 |= matches!(&*attribute(&tag, b"date1904"), "1" | "true"),
            b"sheet" => sheets.push(SheetEntry {
                name: kept(&attribute(&tag, b"name"))?,
                relationship: kept(&attribute(&tag, b"id"))?,
                is_visible: matches!(&*attribute(&tag, b"state"), "" | "visible"),
            }),
            _ => {}
        }
    }
    Ok((sheets, is_1904))
}
