//! Reads a whole input: finds what it is, and then passes on its records.
//!
//! Always holds: each doubt arises while the input is opened, and so before the first record is passed on.

use std::collections::VecDeque;

use bson::RawDocumentBuf;

use crate::buffer::Buffer;
use crate::detect::{self, HEAD_BYTES, Opening};
use crate::doubt::{Doubt, Reading};
use crate::excel::{Package, Sheet, Workbook};
use crate::json::{self, Layout};
use crate::name::FileName;
use crate::options::{Encoding, Format, Quotes, ReadOptions};
use crate::packing::Packing;
use crate::problem::{Error, Problem, Setting};
use crate::record::{Record, Take};
use crate::source::{MEMORY_BYTES_MAX, Source};
use crate::table::{self, Column, Delimited, Dialect, Heading, Survey, Table, Trial};
use crate::warning::{Notice, Warnings};
use crate::{dump, encoding, zip};

/// Most readings that a refusal lists, unless its first doubt alone has more.
const READINGS_MAX: usize = 12;
/// Most bytes of input that are examined again to complete these readings.
const EXPLORED_BYTES_MAX: u64 = 256 << 20;
/// How much of a pipe with JSON is checked before its first record is passed on. It stays in memory.
const PIPE_CHECK_BYTES: usize = MEMORY_BYTES_MAX / 2;

/// An input whose format is known, and for a table also the type of each column.
pub struct Reader {
    input: Input,
    content: Content,
    /// What was found, in the order of the layers.
    findings: Vec<String>,
    warnings: Warnings,
}

/// The layers under a format.
struct Input {
    source: Source,
    packing: Packing,
    /// `None` if neither the input nor the options name it. The text must then be UTF-8.
    encoding: Option<Encoding>,
}

impl Input {
    /// Begins a pass over the text.
    fn text(&mut self) -> Result<Buffer<'_>, Error> {
        Ok(encoding::decode(self.packing.open(&mut self.source)?, self.encoding.unwrap_or(Encoding::UTF_8))?)
    }

    /// Fails if text without a named encoding is not UTF-8, up to about `limit` bytes.
    fn check_encoding(&mut self, limit: usize, options: &ReadOptions) -> Result<(), Error> {
        if self.encoding.is_some() { Ok(()) } else { encoding::require_utf8(self.text()?, limit, options) }
    }

    /// Passes on the records.
    fn pass(&mut self, content: &Content, warnings: &mut Warnings, take: Take<'_>) -> Result<(), Error> {
        match content {
            Content::Nothing => Ok(()),
            Content::Dump => dump::read(self.packing.open(&mut self.source)?, take),
            Content::Json { layout, path } => {
                json::read(self.text()?, *layout, path.as_deref(), take, warnings)
            }
            Content::Delimited { dialect, table } => {
                table.read(&mut Delimited::new(self.text()?, *dialect), take)
            }
            Content::Sheet { workbook, skip_lines, verbatim, table } => {
                table.read(&mut Sheet::open(&mut self.source, workbook, *skip_lines, *verbatim)?, take)
            }
        }
    }
}

enum Content {
    Nothing,
    Dump,
    Json { layout: Layout, path: Option<String> },
    Delimited { dialect: Dialect, table: Table },
    Sheet { workbook: Box<Workbook>, skip_lines: u64, verbatim: bool, table: Table },
}

impl Content {
    /// What this content is not, if some options are only for that.
    fn unused(&self, options: &ReadOptions) -> Option<&'static str> {
        let is_sheet = matches!(self, Content::Sheet { .. });
        let is_delimited = matches!(self, Content::Delimited { .. });
        let is_json = matches!(self, Content::Json { .. });
        let for_tables =
            !(options.types.is_empty() && options.columns.is_empty() && options.missing.is_none())
                || options.skip_lines.is_some()
                || options.header.is_some()
                || options.date_order.is_some()
                || options.only_strings
                || options.decimal_mark.is_some()
                || options.first_year.is_some()
                || options.array_indexes.is_some()
                || options.flat
                || !(options.skip_rows.is_empty()
                    && options.keep_rows.is_empty()
                    && options.column_marks.is_empty())
                || options.verbatim;
        let for_delimited = options.delimiter.is_some() || options.quotes.is_some() || options.row_names;
        let unused = [
            (for_tables && !is_sheet && !is_delimited, "a table"),
            (for_delimited && !is_delimited, "delimited text"),
            ((options.sheet.is_some() || options.merged_cells.is_some()) && !is_sheet, "a workbook"),
            (options.records.is_some() && !is_json, "JSON"),
            (options.encoding.is_some() && !is_delimited && !is_json, "text"),
        ];
        unused.into_iter().find(|(is_unused, _)| *is_unused).map(|(_, what)| what)
    }
}

impl Reader {
    /// Examines the input. That reads all of a table or of a JSON file, and only the start of BSON or of a pipe with JSON.
    pub fn open(source: Source, name: FileName, options: &ReadOptions) -> Result<Reader, Error> {
        let input = Input { source, packing: Packing::Plain, encoding: None };
        let warnings = Warnings::new(options);
        let mut reader = Reader { input, content: Content::Nothing, findings: Vec::new(), warnings };
        reader.content = match reader.examine(name, options) {
            Err(Error::Ambiguous(doubt)) => return Err(reader.explore(name, doubt)),
            examined => examined?,
        };
        reader.findings.extend(reader.input.packing.describe());
        reader.warnings.notice(Notice::UnusedOptions, reader.content.unused(options));
        Ok(reader)
    }

    /// Tries each reading of `doubt`. One that meets another doubt is replaced by the readings of that, and one that fails is left out.
    fn explore(&mut self, name: FileName, mut doubt: Doubt) -> Error {
        let mut open = VecDeque::from(std::mem::take(&mut doubt.readings));
        let (mut bytes, mut failure) = (0, None);
        while let Some(reading) = open.pop_front() {
            bytes += self.input.source.length().unwrap_or(MEMORY_BYTES_MAX as u64);
            let room = READINGS_MAX.saturating_sub(doubt.readings.len() + open.len());
            match (bytes <= EXPLORED_BYTES_MAX).then(|| self.examine(name, &reading.options)) {
                Some(Ok(_)) => doubt.readings.push(Reading { is_complete: true, ..reading }),
                Some(Err(Error::Ambiguous(next))) if next.readings.len() <= room => {
                    for further in next.readings.into_iter().rev() {
                        let meaning = format!("{}; {}", reading.meaning, further.meaning);
                        open.push_front(Reading { meaning, ..further });
                    }
                }
                None | Some(Err(Error::Ambiguous(_))) => doubt.readings.push(reading),
                Some(Err(error @ Error::Io(_))) => return error,
                Some(Err(error)) => failure = failure.or(Some(error)),
            }
        }
        failure.filter(|_| doubt.readings.is_empty()).unwrap_or(doubt.into())
    }

    /// What was found, such as `a table in UTF-8, ";" between cells, the header in line 1`.
    pub fn description(&self) -> String {
        self.findings.join(", ")
    }

    /// The columns of a table.
    pub fn columns(&self) -> Vec<Column> {
        match &self.content {
            Content::Delimited { table, .. } | Content::Sheet { table, .. } => table.columns(),
            _ => Vec::new(),
        }
    }

    /// The warnings so far that were not taken before.
    pub fn take_warnings(&mut self) -> Vec<Problem> {
        self.warnings.take()
    }

    /// The source, for its length and to observe the progress.
    pub fn source(&mut self) -> &mut Source {
        &mut self.input.source
    }

    /// Reads all records without passing them on, and fails unless they can replace other data: if the input cannot be read to its
    /// end, if it has no record (only an empty JSON array says that this is meant), or if its last record or most records are invalid.
    /// That is how a truncated file looks, and one of another format. A stray quote that joins lines fails too, because its one invalid
    /// record may hold most of the rows. If `is_strict`, every record must be valid. A record that `check` refuses is invalid.
    pub fn verify(
        &mut self,
        is_strict: bool,
        mut check: impl FnMut(RawDocumentBuf) -> Result<RawDocumentBuf, Problem>,
    ) -> Result<(), Error> {
        let (mut valid, mut invalid, mut is_last_valid, mut fault) = (0_u64, 0_u64, true, None);
        // The last pass gives the same warnings again.
        let mut warnings = Warnings::new(&ReadOptions::default());
        self.input.pass(&self.content, &mut warnings, &mut |Record { number, document }| {
            let document = document.and_then(&mut check);
            is_last_valid = document.is_ok();
            let joins_lines =
                document.as_ref().is_err_and(|problem| problem.settings.contains(&Setting::Quotes));
            match document {
                Ok(_) => valid += 1,
                Err(problem) => {
                    invalid += 1;
                    fault = Some(Problem { text: format!("record {number}: {}", problem.text), ..problem });
                }
            }
            is_last_valid || !(is_strict || joins_lines)
        })?;
        match (fault, &self.content) {
            (Some(fault), _) if !is_last_valid => Err(fault.into()),
            (Some(fault), _) if invalid > valid => {
                Err(Problem { text: format!("most records are invalid, such as {}", fault.text), ..fault }
                    .into())
            }
            (_, Content::Json { layout: Layout::Array, path: None }) => Ok(()),
            _ if valid == 0 => Err(Error::content("the input has no records")),
            (_, Content::Delimited { table: Table { cut_line: Some(line), .. }, .. }) => Err(Error::content(
                format!("line {line} lacks cells and its line end: the input seems truncated"),
            )),
            _ => Ok(()),
        }
    }

    /// Passes on the records until the end, or until `take` returns false. Returns the warnings that were not taken before.
    pub fn read(mut self, take: &mut dyn FnMut(Record) -> bool) -> Result<Vec<Problem>, Error> {
        self.input.source.stop_keeping();
        self.input.pass(&self.content, &mut self.warnings, take)?;
        Ok(self.warnings.take())
    }

    fn examine(&mut self, mut name: FileName, options: &ReadOptions) -> Result<Content, Error> {
        let input = &mut self.input;
        let head = Packing::Plain.open(&mut input.source)?.peek(zip::SIGNATURE.len())?.to_vec();
        input.packing = Packing::of(&head);
        if head.starts_with(zip::SIGNATURE) {
            let entries = zip::entries(&mut input.source)?;
            if let Some(package) = Package::find(&mut input.source, &entries)? {
                return self.sheet(&package, options);
            }
            let entry = detect::only_file(entries)?;
            name = FileName::of(entry.name.as_ref());
            input.packing = Packing::Zip(entry);
        }
        let mut bytes = input.packing.open(&mut input.source)?;
        let head = bytes.peek(HEAD_BYTES)?.to_vec();
        let is_dump = match options.format {
            Some(format) => format == Format::Bson,
            None => dump::is_dump(&mut bytes)?,
        };
        drop(bytes);
        if is_dump {
            self.findings.push("BSON".to_owned());
            return Ok(Content::Dump);
        }
        detect::refuse_signature(&head)?;
        if options.format == Some(Format::Xlsx) {
            return Err(Error::content("the input is not an Excel workbook"));
        }
        input.encoding = encoding::marked(&head).or(options.encoding);
        self.text(name, options)
    }

    /// Tells JSON from a table. The options decide, then the content, and then the name.
    fn text(&mut self, name: FileName, options: &ReadOptions) -> Result<Content, Error> {
        let named = options.format.or(name.format);
        let is_table_asked = options.format.is_some_and(Format::is_delimited) || options.delimiter.is_some();
        let is_table_named =
            is_table_asked || named.is_some_and(Format::is_delimited) || !options.columns.is_empty();
        let mut text = self.input.text()?;
        let layout = match (options.format, detect::opening(&mut text)?) {
            (Some(Format::Csv | Format::Tsv), _) => None,
            (Some(Format::Jsonl), _) => Some(Layout::Lines),
            (None, Opening::Json(_)) if is_table_asked => None,
            (_, Opening::Json(layout)) => Some(layout),
            (_, Opening::Bracket(layout))
                if name.foreign.is_none() && (!is_table_named || options.format.is_some()) =>
            {
                Some(layout)
            }
            (Some(_), _) => Some(Layout::Sequence),
            // What is only comments to JSON may be rows.
            (None, Opening::Nothing)
                if text.window().trim_ascii().is_empty() || named.is_some_and(|it| !it.is_table()) =>
            {
                self.findings.push("nothing".to_owned());
                return Ok(Content::Nothing);
            }
            _ => (!is_table_named && detect::has_json_line(&mut text)?).then_some(Layout::Sequence),
        };
        if let Some(layout) = layout {
            drop(text);
            return self.json(layout, options);
        }
        if !is_table_asked {
            detect::refuse_text(text.peek(HEAD_BYTES)?, name.foreign)?;
        }
        drop(text);
        self.input.check_encoding(usize::MAX, options)?;
        let trial = Trial::best(self.input.text()?, options, named)?;
        if !is_table_named && !trial.is_convincing() {
            let text = match named {
                Some(Format::Bson) => "the input does not begin with a valid BSON document",
                _ => "the input is neither JSON documents nor a table with a delimiter",
            };
            let problem = match trial.sample.last().filter(|row| {
                row.fault.as_ref().is_some_and(|fault| fault.settings.contains(&Setting::Quotes))
            }) {
                Some(row) => Problem::new(format!("{text}, or a quote in line {} has no partner", row.line))
                    .see(Setting::Quotes),
                None => Problem::new(text),
            };
            return Err(problem.see(Setting::Format).into());
        }
        self.delimited(trial, options)
    }

    fn json(&mut self, layout: Layout, options: &ReadOptions) -> Result<Content, Error> {
        // A pipe may have no end, so it is not copied for this check. The standard of JSON demands UTF-8 anyway.
        let limit = if self.input.source.length().is_some() { usize::MAX } else { PIPE_CHECK_BYTES };
        self.input.check_encoding(limit, options)?;
        if options.records.is_none() && layout != Layout::Lines {
            json::refuse_wrapper(self.input.text()?, layout, options)?;
        }
        self.findings
            .push(if layout == Layout::Array { "a JSON array" } else { "JSON documents" }.to_owned());
        self.findings
            .extend(self.input.encoding.filter(|it| *it != Encoding::UTF_8).map(|it| it.name().to_owned()));
        Ok(Content::Json { layout, path: options.records.clone() })
    }

    fn delimited(&mut self, trial: Trial, options: &ReadOptions) -> Result<Content, Error> {
        let Trial { mut dialect, mut sample, .. } = trial;
        if sample.len() < 2 {
            // The rows are too long for the trial, or the skipped lines are.
            sample = table::sample(&mut Delimited::new(self.input.text()?, dialect))?;
        }
        let heading = Heading::find(&sample, Some(dialect.delimiter), options, &mut self.warnings)?;
        dialect.skip_lines = dialect.skip_lines.max(heading.line - 1);
        let survey = loop {
            let mut rows = Delimited::new(self.input.text()?, dialect);
            let survey = Survey::run(&mut rows, &heading, options);
            match rows.quote_use.better(dialect).filter(|_| options.quotes.is_none()) {
                Some(quotes) => dialect.quotes = quotes,
                None => {
                    rows.quote_use.conclude(options, &mut self.warnings)?;
                    break survey?;
                }
            }
        };
        let table = survey.conclude(&heading, options, Some(dialect.delimiter), &mut self.warnings)?;
        self.findings.push(format!("a table in {}", self.input.encoding.unwrap_or(Encoding::UTF_8).name()));
        self.findings.push(format!("{} between cells", dialect.delimiter_name()));
        match dialect.quotes {
            Quotes::Doubled => {}
            Quotes::Backslash => self.findings.push("a backslash before quotes in cells".to_owned()),
            Quotes::Plain => self.findings.push("quotes as ordinary characters".to_owned()),
        }
        self.findings.push(describe(&heading));
        Ok(Content::Delimited { dialect, table })
    }

    fn sheet(&mut self, package: &Package<'_>, options: &ReadOptions) -> Result<Content, Error> {
        if options.format.is_some_and(|format| format != Format::Xlsx) {
            return Err(Problem::new("the input is an Excel workbook, and not of the given format")
                .see(Setting::Format)
                .into());
        }
        let (source, verbatim) = (&mut self.input.source, options.verbatim);
        let mut workbook = Workbook::open(source, package, options, &mut self.warnings)?;
        let skip_lines = options.skip_lines.unwrap_or_default();
        let sample = table::sample(&mut Sheet::open(source, &workbook, skip_lines, verbatim)?)?;
        let mut heading = Heading::find(&sample, None, options, &mut self.warnings)?;
        if options.columns.is_empty() {
            heading.widen(&sample);
        }
        let skip_lines = skip_lines.max(heading.line - 1);
        let survey = Sheet::survey(source, &mut workbook, skip_lines, &heading, options, &mut self.warnings)?;
        let table = survey.conclude(&heading, options, None, &mut self.warnings)?;
        self.findings.extend([
            format!("the sheet {:?} of an Excel workbook", workbook.sheet_name),
            describe(&heading),
        ]);
        Ok(Content::Sheet { workbook: Box::new(workbook), skip_lines, verbatim, table })
    }
}

fn describe(heading: &Heading) -> String {
    if heading.has_header { format!("the header in line {}", heading.line) } else { "no header".to_owned() }
}
