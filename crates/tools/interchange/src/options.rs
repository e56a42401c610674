//! What the caller may say about a file. Whatever it leaves open is found from the content.

/// The format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One document a line.
    Jsonl,
    /// An array of documents, or a sequence of documents.
    Json,
    /// Delimited text.
    Csv,
    /// Text that is delimited by tabs.
    Tsv,
    /// A sequence of BSON documents, as `mongodump` writes it.
    Bson,
    /// An Excel workbook.
    Xlsx,
}

impl Format {
    /// All formats by their names.
    pub const NAMES: &[(&str, Format)] = &[
        ("jsonl", Format::Jsonl),
        ("json", Format::Json),
        ("csv", Format::Csv),
        ("tsv", Format::Tsv),
        ("bson", Format::Bson),
        ("xlsx", Format::Xlsx),
    ];

    /// Whether it is CSV or TSV.
    pub fn is_delimited(self) -> bool {
        matches!(self, Format::Csv | Format::Tsv)
    }

    /// Whether it has rows and columns.
    pub fn is_table(self) -> bool {
        self.is_delimited() || self == Format::Xlsx
    }
}

/// How the cells of a column are converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnType {
    /// Each cell has the type that it looks like. This is also the type of a column with JSON in its cells.
    Auto,
    /// Text.
    String,
    /// 32-bit integers.
    Int,
    /// 64-bit integers.
    Long,
    /// Binary floating-point numbers.
    Double,
    /// Decimal floating-point numbers of up to 34 digits.
    Decimal,
    /// True or false.
    Bool,
    /// Points in time. Without a zone they are in UTC.
    Date,
    /// 24 hexadecimal digits, alone or in `ObjectId(...)`.
    ObjectId,
}

impl ColumnType {
    /// All types by their names.
    pub const NAMES: &[(&str, ColumnType)] = &[
        ("string", ColumnType::String),
        ("int", ColumnType::Int),
        ("long", ColumnType::Long),
        ("double", ColumnType::Double),
        ("decimal", ColumnType::Decimal),
        ("bool", ColumnType::Bool),
        ("date", ColumnType::Date),
        ("objectid", ColumnType::ObjectId),
        ("auto", ColumnType::Auto),
    ];

    /// Its name in [`ColumnType::NAMES`].
    pub fn name(self) -> &'static str {
        ColumnType::NAMES.iter().find(|(_, known)| *known == self).map_or("", |(name, _)| name)
    }
}

/// What double quotes mean in delimited text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quotes {
    /// They enclose cells, and a quote in a cell is doubled (RFC 4180).
    Doubled,
    /// They enclose cells, and a quote in a cell follows a backslash.
    Backslash,
    /// They are ordinary characters.
    Plain,
}

impl Quotes {
    /// All conventions by their names.
    pub const NAMES: &[(&str, Quotes)] =
        &[("doubled", Quotes::Doubled), ("backslash", Quotes::Backslash), ("plain", Quotes::Plain)];
}

/// What separates the cells of columns that are aligned with spaces. A tab always does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spacing {
    /// One or more spaces.
    Any,
    /// Two or more spaces, so that a cell can have several words.
    Wide,
}

impl Spacing {
    /// Both spacings by their names.
    pub const NAMES: &[(&str, Spacing)] = &[("spaces", Spacing::Any), ("wide-spaces", Spacing::Wide)];
}

/// The character before the fraction of a number. The other one may separate thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecimalMark {
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
}

impl DecimalMark {
    /// Both marks by their names.
    pub const NAMES: &[(&str, DecimalMark)] = &[("point", DecimalMark::Point), ("comma", DecimalMark::Comma)];
}

/// The meaning of `01/02/03`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    /// The first of February.
    DayFirst,
    /// The second of January.
    MonthFirst,
    /// The third of February 2001.
    YearFirst,
}

impl DateOrder {
    /// All orders by their names.
    pub const NAMES: &[(&str, DateOrder)] =
        &[("dmy", DateOrder::DayFirst), ("mdy", DateOrder::MonthFirst), ("ymd", DateOrder::YearFirst)];
}

/// A kind of row that may not be data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowKind {
    /// It begins with `#` or `//`.
    Comment,
    /// It repeats the header.
    Header,
    /// Its first value is a word such as `Total`.
    Total,
    /// Only the first of its cells has a value.
    Note,
    /// It is hidden or filtered out in a workbook.
    Hidden,
}

impl RowKind {
    /// All kinds by their names.
    pub const NAMES: &[(&str, RowKind)] = &[
        ("comments", RowKind::Comment),
        ("headers", RowKind::Header),
        ("totals", RowKind::Total),
        ("notes", RowKind::Note),
        ("hidden", RowKind::Hidden),
    ];
}

/// Which rows get the value of cells that are merged over several rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergedCells {
    /// Each one.
    Repeat,
    /// Only the first one.
    First,
}

impl MergedCells {
    /// Both choices by their names.
    pub const NAMES: &[(&str, MergedCells)] =
        &[("repeat", MergedCells::Repeat), ("first", MergedCells::First)];
}

/// An encoding of text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(pub(crate) &'static encoding_rs::Encoding);

impl Encoding {
    /// UTF-8.
    pub const UTF_8: Encoding = Encoding(encoding_rs::UTF_8);

    /// The encoding with a label of the WHATWG Encoding Standard, such as `latin1`, `utf-16` or `shift_jis`.
    pub fn named(label: &str) -> Option<Encoding> {
        let find = |label: &str| encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        find(label).or_else(|| find(&label.replace(['-', '_'], ""))).map(Encoding)
    }

    /// Its name in that standard.
    pub fn name(self) -> &'static str {
        self.0.name()
    }
}

/// How to read a file. `None` and the defaults mean "find out".
#[derive(Clone, Debug, Default)]
pub struct ReadOptions {
    /// The format.
    pub format: Option<Format>,
    /// The encoding of text that is not UTF-8. A byte order mark overrides it.
    pub encoding: Option<Encoding>,
    /// JSON: the dotted path of the records in each outermost document. `*` stands for every field, and `.` alone for that document.
    pub records: Option<String>,
    /// The character between cells.
    pub delimiter: Option<u8>,
    /// How many spaces separate cells, if the `delimiter` is a space.
    pub spacing: Option<Spacing>,
    /// The meaning of quotes.
    pub quotes: Option<Quotes>,
    /// The name of the sheet in a workbook.
    pub sheet: Option<String>,
    /// The number of lines above the table.
    pub skip_lines: Option<u64>,
    /// Whether the first row has the names of the columns. With `columns`, the default is that it has not.
    pub header: Option<bool>,
    /// Whether the header lacks a name for the first column.
    pub row_names: bool,
    /// The kinds of rows that are not data.
    pub skip_rows: Vec<RowKind>,
    /// The kinds of rows that are data.
    pub keep_rows: Vec<RowKind>,
    /// What becomes of merged cells.
    pub merged_cells: Option<MergedCells>,
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The columns whose types are given.
    pub types: Vec<(String, ColumnType)>,
    /// Whether all other columns are strings.
    pub only_strings: bool,
    /// The decimal mark of all columns.
    pub decimal_mark: Option<DecimalMark>,
    /// The columns that have a decimal mark of their own.
    pub column_marks: Vec<(String, DecimalMark)>,
    /// The order of day and month in all columns.
    pub date_order: Option<DateOrder>,
    /// The first of the hundred years that two digits can mean.
    pub first_year: Option<u16>,
    /// The texts that stand for a missing value in every column. The default is `NA` and the like, in columns that were found to
    /// have no text, and `\N` without quotes in all columns.
    pub missing: Option<Vec<String>>,
    /// Whether names such as `address.city` are plain names, instead of paths.
    pub flat: bool,
    /// Whether the elements of arrays have names such as `tags.0`, instead of `tags[0]`.
    pub array_indexes: Option<bool>,
    /// Whether cells keep the spaces around them, and an apostrophe before a formula, and whether all results of formulas may be 0.
    pub verbatim: bool,
}
