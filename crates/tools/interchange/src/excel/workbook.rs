//! The parts of a workbook that describe its sheets: their names and places, the shared strings, and the styles.

use super::format::{self, NumberFormat};
use super::merged::Span;
use super::package::{PARTS_MAX, Package, kept};
use super::strings::SharedStrings;
use super::xml::{Tag, Xml, attribute, damaged, is_set};
use crate::doubt::Doubt;
use crate::options::ReadOptions;
use crate::problem::{Error, Problem, Setting, excerpt};
use crate::source::Source;
use crate::warning::Warnings;
use crate::zip::Entry;

/// Most sheets that a message names.
const NAMED_MAX: usize = 10;

/// A workbook with one chosen sheet.
pub(crate) struct Workbook {
    pub(crate) sheet_name: String,
    pub(super) sheet: Entry,
    pub(super) properties: Properties,
    pub(super) formats: Vec<NumberFormat>,
    pub(super) strings: SharedStrings,
    /// The sheet's merged cells, which the survey finds.
    pub(super) spans: Vec<Span>,
}

#[derive(Default)]
pub(super) struct Properties {
    /// Whether dates count from 1904.
    pub(super) is_1904: bool,
    /// Whether the writer asks a spreadsheet to compute all formulas.
    pub(super) needs_computing: bool,
}

struct SheetEntry {
    name: String,
    relationship: String,
    is_visible: bool,
}

impl Workbook {
    /// Chooses the sheet that the options name, or else the first visible one with values, unless a later one has a table too.
    pub(crate) fn open(
        source: &mut Source,
        package: &Package<'_>,
        options: &ReadOptions,
        warnings: &mut Warnings,
    ) -> Result<Workbook, Error> {
        let (mut sheets, properties) = sheets(Xml::open(source, package.workbook)?)?;
        let link = |sheet: &SheetEntry| {
            package.links.iter().find(|link| link.id == sheet.relationship && link.kind == "worksheet")
        };
        // The others are charts.
        sheets.retain(|sheet| link(sheet).is_some());
        let part = |sheet: &SheetEntry| package.part(link(sheet).map_or("", |link| &link.path));
        let names =
            sheets.iter().take(NAMED_MAX).map(|sheet| excerpt(&sheet.name)).collect::<Vec<_>>().join(", ");
        let chosen = match &options.sheet {
            Some(wanted) => sheets
                .iter()
                .find(|sheet| sheet.name.to_lowercase() == wanted.to_lowercase())
                .ok_or_else(|| {
                    Error::Options(Problem::new(format!(
                        "there is no sheet {wanted:?}; the workbook has {names}"
                    )))
                })?,
            None => {
                let (mut visible, mut used) = (sheets.iter().filter(|sheet| sheet.is_visible), Vec::new());
                for sheet in visible.clone() {
                    let width =
                        if used.len() < NAMED_MAX { width(Xml::open(source, part(sheet)?)?)? } else { 0 };
                    // A later sheet with one column is a page of notes.
                    if width > usize::from(!used.is_empty()) {
                        used.push(sheet);
                    }
                }
                if used.len() > 1 {
                    let offer = |doubt: Doubt, sheet: &SheetEntry| {
                        doubt.or(format!("the sheet {}", excerpt(&sheet.name)), |it| {
                            it.sheet = Some(sheet.name.clone())
                        })
                    };
                    let doubt = Doubt::new("the workbook has several sheets with values", options);
                    return Err(used.into_iter().fold(doubt, offer).into());
                }
                used.pop().or(visible.next()).ok_or_else(|| damaged("it has no visible sheet"))?
            }
        };
        if sheets.len() > 1 {
            let text = format!("only {} is read of the sheets {names}", excerpt(&chosen.name));
            warnings.advise(Problem::new(text).see(Setting::Sheet));
        }
        let formats =
            package.only("styles").map(|part| format::read(Xml::open(source, part)?)).transpose()?;
        let strings =
            package.only("sharedStrings").map(|part| SharedStrings::read(source, part)).transpose()?;
        Ok(Workbook {
            sheet_name: chosen.name.clone(),
            sheet: part(chosen)?.clone(),
            properties,
            formats: formats.unwrap_or_default(),
            strings: strings.unwrap_or_default(),
            spans: Vec::new(),
        })
    }
}

/// The most values in a row, counted up to 2.
fn width(mut sheet: Xml<'_>) -> Result<usize, Error> {
    let (mut most, mut values) = (0_usize, 0);
    while most < 2
        && let Some(tag) = sheet.next()?
    {
        let Tag::Open(tag) = tag else { continue };
        match tag.local_name().as_ref() {
            b"row" => values = 0,
            b"v" | b"is" => values += 1,
            _ => {}
        }
        most = most.max(values);
    }
    Ok(most)
}

fn sheets(mut xml: Xml<'_>) -> Result<(Vec<SheetEntry>, Properties), Error> {
    let (mut sheets, mut properties) = (Vec::new(), Properties::default());
    while let Some(tag) = xml.next()?.filter(|_| sheets.len() < PARTS_MAX) {
        let Tag::Open(tag) = tag else { continue };
        match tag.local_name().as_ref() {
            b"workbookPr" => properties.is_1904 |= is_set(&tag, b"date1904"),
            b"calcPr" => properties.needs_computing = is_set(&tag, b"fullCalcOnLoad"),
            b"sheet" => sheets.push(SheetEntry {
                name: kept(&attribute(&tag, b"name"))?,
                relationship: kept(&attribute(&tag, b"id"))?,
                is_visible: matches!(&*attribute(&tag, b"state"), "" | "visible"),
            }),
            _ => {}
        }
    }
    Ok((sheets, properties))
}
