//! Reads or writes one sheet of an Excel workbook (`.xlsx`): XML parts in a ZIP archive, as ECMA-376 defines them.

mod xml;
mod package;
mod strings;
mod style;
mod format;
mod merged;
mod workbook;
mod sheet;
mod output;

pub(crate) use output::SheetWriter;
pub(crate) use package::Package;
pub(crate) use sheet::Sheet;
pub(crate) use workbook::Workbook;
