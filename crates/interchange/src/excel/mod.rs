//! Reads one sheet of an Excel workbook (`.xlsx`): XML parts in a ZIP archive, as ECMA-376 defines them.

mod xml;
mod style;
mod workbook;
mod sheet;

pub(crate) use sheet::Sheet;
pub(crate) use workbook::Workbook;
