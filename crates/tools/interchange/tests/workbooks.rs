//! Excel workbooks, which the tests assemble from their XML parts.

use interchange::{ColumnType, DecimalMark, MergedCells, RowKind, Setting, Source};

use crate::support::{are, is_refused, options, read, read_source, read_with, readings_with, zip};

const STYLES: &str = r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="dd\.mm\.yyyy\ hh:mm"/>
    <numFmt numFmtId="165" formatCode="00000"/><numFmt numFmtId="166" formatCode="[Red]0.0&quot; days&quot;"/>
    <numFmt numFmtId="167" formatCode="00000\-0000"/><numFmt numFmtId="168" formatCode="000-00-0000;@"/></numFmts>
    <cellStyleXfs><xf numFmtId="14"/></cellStyleXfs>
    <cellXfs><xf numFmtId="0"/><xf numFmtId="14"/><xf numFmtId="164"/><xf numFmtId="165"/><xf numFmtId="166"/><xf numFmtId="21"/>
    <xf numFmtId="167"/><xf numFmtId="168"/></cellXfs>
    </styleSheet>"#;
const STRINGS: &str = r#"<sst><si><t>name</t></si><si/>
    <si><r><t xml:space="preserve">R&amp;D </t></r><r><t>K&#246;ln_x000D_2</t></r><rPh><t>reading</t></rPh></si></sst>"#;

/// A workbook with these sheets, whose rows are XML.
fn workbook(properties: &str, sheets: &[(&str, &str)]) -> Vec<u8> {
    let link = |id: &str, kind: &str, path: &str| {
        format!(r#"<Relationship Id="{id}" Type="x/{kind}" Target="{path}"/>"#)
    };
    let (mut list, mut links) =
        (String::new(), link("a", "styles", "styles.xml") + &link("b", "sharedStrings", "/xl/strings.xml"));
    let mut parts = vec![
        ("xl/styles.xml".to_owned(), STYLES.to_owned()),
        ("xl/strings.xml".to_owned(), STRINGS.to_owned()),
    ];
    for (name, rows) in sheets {
        list += &format!(r#"<x:sheet name="{name}" sheetId="1" r:id="{name}"/>"#);
        links += &link(name, "worksheet", &format!("{name}.xml"));
        parts.push((
            format!("xl/{name}.xml"),
            format!("<worksheet><sheetData>{rows}</sheetData></worksheet>"),
        ));
    }
    parts.push((
        "xl/workbook.xml".to_owned(),
        format!("<x:workbook><x:workbookPr {properties}/>{list}</x:workbook>"),
    ));
    parts.push(("xl/_rels/workbook.xml.rels".to_owned(), format!("<Relationships>{links}</Relationships>")));
    zip(&parts.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect::<Vec<_>>(), false)
}

/// The header `name` and `v`, and a row with one cell for `v`.
fn rows(cell: &str) -> String {
    let header = r#"<c t="s"><v>0</v></c><c t="inlineStr"><is><t>v</t></is></c>"#;
    format!(r#"<row r="2">{header}</row><row r="3"/><row r="7"><c r="B7" {cell}</c></row>"#)
}

#[test]
fn cells_keep_their_types() {
    for (cell, value) in [
        ("><v>5</v>", "5"),
        ("><v>1.1000000000000001</v>", "1.1"),
        ("><v>1.234</v>", "1.234"),
        ("><v>1E+3</v>", "1000"),
        ("><f>1+1</f><v>2</v>", "2"),
        (r#"t="b"><v>1</v>"#, "true"),
        (r#"t="s"><v>2</v>"#, r"'R&D Köln\r2'"),
        (r#"t="str"><v>123</v>"#, "'123'"),
        (r#"s="1"><v>45356</v>"#, "ISODate('2024-03-05')"),
        (r#"s="1"><v>1</v>"#, "ISODate('1900-01-01')"),
        (r#"s="2"><v>45356.416666666664</v>"#, "ISODate('2024-03-05T10:00:00Z')"),
        (r#"t="d"><v>2024-03-05T10:00:00</v>"#, "ISODate('2024-03-05T10:00:00Z')"),
        (r#"t="d"><v>2024-03-05T11:00:00+01:00</v>"#, "ISODate('2024-03-05T10:00:00Z')"),
        (r#"t="b"><v>FALSE</v>"#, "false"),
        (r#"t="str"><v>_xD83D__xDE00_</v>"#, "'\u{1f600}'"),
        (r#"s="3"><v>1234</v>"#, "'01234'"),
        (r#"s="6"><v>12345678</v>"#, "'012345678'"),
        (r#"s="7"><v>1234567</v>"#, "'001234567'"),
        (r#"s="4"><v>2.5</v>"#, "2.5"),
        (r#"s="5"><v>0.75</v>"#, "'18:00:00'"),
    ] {
        read("-", workbook("", &[("One", &rows(cell))])).has(&format!("{{v: {value}}}")).is_clean();
    }
    read("-", workbook("date1904=\"1\"", &[("One", &rows("s=\"1\"><v>0</v>"))]))
        .has("{v: ISODate('1904-01-01')}");
    read("-", workbook("", &[("One", &rows("><f>1+1</f><v/>"))])).warns("no stored result", None);
}

#[test]
fn each_sheet_with_values_is_a_reading() {
    let title = r#"<row r="1"><c t="str"><v>Sales</v></c></row>"#.to_owned() + &rows("><v>2</v>");
    let book = workbook("", &[("One", &rows("><v>1</v>")), ("Two", &title)]);
    are(readings_with("a.xlsx", &book, options!(), "several sheets"), &["{v: 1}", "{v: 2}"]);
    read(
        "a.xlsx",
        workbook("", &[("One", ""), ("Two", &rows("><v>1</v>")), ("Notes", &grid(&["Source", "Date"]))]),
    )
    .has("{v: 1}")
    .warns("Notes", Some(Setting::Sheet));
    read_with("a.xlsx", &book, options!(sheet: Some("two".to_owned())))
        .has("{v: 2}")
        .warns("Sales", Some(Setting::SkipLines));
    is_refused("a.xlsx", &book, options!(sheet: Some("Three".to_owned())), "there is no sheet");
}

#[test]
fn a_damaged_workbook_is_refused() {
    is_refused("a.xlsx", workbook("", &[("One", &rows("t=\"s\"><v>9</v>"))]), options!(), "damaged");
    is_refused("a.xlsx", workbook("", &[("One", "<row><c>")]), options!(), "damaged");
    let book = workbook("", &[("One", &rows("><v>1</v>"))]);
    is_refused("a.xlsx", &book[..book.len() / 2], options!(), "truncated");
}

#[test]
fn huge_tags_and_names_are_refused() {
    let tag = format!("<{}/>", "x".repeat(70_000));
    is_refused("a.xlsx", workbook("", &[("One", &tag)]), options!(), "a tag is longer");
    is_refused("a.xlsx", workbook("", &[(&"x".repeat(600), "")]), options!(), "longer than 512");
}

#[test]
fn empty_cells_keep_their_place() {
    let far = r#"<row><c r="XFD1"/></row>"#.repeat(2);
    let sheet = rows("><v>1</v>") + &far + "<row><c/><c><v>2</v></c></row>";
    read("a.xlsx", workbook("", &[("One", &sheet)])).has("{v: 1}, {v: 2}").is_clean();
}

/// A workbook with one sheet, whose second style has the format `code`. Its links omit the styles and the strings.
fn book(sheet: &str, code: &str, strings: &str) -> Vec<u8> {
    let code = code.replace('"', "&quot;").replace('<', "&lt;");
    let styles = format!(
        r#"<s><numFmt numFmtId="164" formatCode="{code}"/><cellXfs><xf/><xf numFmtId="164"/></cellXfs></s>"#
    );
    let parts = [
        ("xl/workbook.xml", r#"<workbook><sheet name="S" id="1"/><calcPr fullCalcOnLoad="1"/></workbook>"#),
        ("xl/_rels/workbook.xml.rels", r#"<Relationship Id="1" Type="x/worksheet" Target="sheet.xml"/>"#),
        ("xl/sheet.xml", &format!("<worksheet>{sheet}</worksheet>")),
        ("xl/styles.xml", &styles),
        ("xl/sharedStrings.xml", strings),
    ];
    zip(&parts, false)
}

/// Rows with `|` between their cells. Words are text cells, and so is what follows an apostrophe.
fn grid(rows: &[&str]) -> String {
    let cell = |text: &str| match text.parse::<f64>() {
        Ok(_) => format!(r#"<c s="1"><v>{text}</v></c>"#),
        Err(_) => format!(r#"<c t="str"><v>{}</v></c>"#, text.trim_start_matches('\'')),
    };
    rows.iter()
        .flat_map(|row| ["<row>".into(), row.split('|').map(cell).collect::<String>(), "</row>".into()])
        .collect()
}

#[test]
fn a_format_loses_neither_a_date_nor_a_zero() {
    let moment = "ISODate('2024-03-05T10:30:00Z')";
    for (code, number, value) in [
        ("h:mm AM/PM", "45356.4375", moment),
        ("mm:ss.0", "45356.4375", moment),
        ("yyyy-mm-dd hh:mm:ss.000", "45356.4375", moment),
        (r#"[=0]"";d/m/yy"#, "45356.4375", moment),
        ("h:mm", "1.25", "'30:00:00'"),
        (r#"d "days" h:mm"#, "1.5", "'36:00:00'"),
        ("dd:hh:mm", "2.25", "'54:00:00'"),
        ("ddd hh:mm", "45356.4375", moment),
        ("[h]:mm", "500", "'12000:00:00'"),
        ("[h]:mm", "-0.5", "'-12:00:00'"),
        (r###"0#" "##" "##"###, "61234", "'061234'"),
        (r#""0"General"#, "61234", "'061234'"),
        (r"\(\0##\) ###", "61234", "'061234'"),
        ("000.000.000-00", "1234567890", "'01234567890'"),
        ("[<=99999]00000;00000-0000", "1234", "'01234'"),
        ("[<=99999]00000;00000-0000", "12345678", "'012345678'"),
        ("#,##0.00 USD", "5", "5"),
        ("0###/######", "475123456", "'0475123456'"),
        ("0 ###/###", "5", "5"),
        ("[$-411]aaa", "45356.4375", moment),
        ("ggge", "45356.4375", moment),
        ("USD 0", "5", "5"),
        ("Standaard", "5", "5"),
        ("Padrão", "5", "5"),
        ("Yleinen", "5", "5"),
        ("0 mm", "5", "5"),
        ("# ##0", "5", "5"),
        ("00.0", "5", "5"),
    ] {
        read("-", book(&grid(&["v", number]), code, "")).has(&format!("{{v: {value}}}")).is_clean();
    }
}

#[test]
fn a_date_on_day_zero_gets_a_warning() {
    for number in ["0", "0.5"] {
        read("-", book(&grid(&["v", number]), "m/d/yy h:mm", "")).warns("day 0", None);
    }
}

#[test]
fn only_text_cells_have_the_decimal_mark_of_a_country() {
    let column = |text: &str| book(&grid(&["v", "1.234", text]), "General", "");
    let (comma, double) = (Some(DecimalMark::Comma), || vec![("v".to_owned(), ColumnType::Double)]);
    for text in ["1.200", "1,200", "19,99"] {
        read("-", column(&format!("'{text}")))
            .has(&format!("{{v: '1.234'}}, {{v: '{text}'}}"))
            .warns("text cells among", Some(Setting::DecimalMark));
    }
    read("-", column("'5"))
        .has("{v: 1.234}, {v: 5.0}")
        .warns("converted", Some(Setting::Type("v".to_owned(), ColumnType::String)));
    read_with("-", column("'1.200"), options!(types: double(), decimal_mark: comma))
        .has("{v: 1.234}, {v: 1200.0}")
        .is_clean();
    read_with("-", column("'19,99 €"), options!(types: double())).has("{v: 1.234}, {v: 19.99}").is_clean();
    are(
        readings_with("-", column("'1.200"), options!(types: double()), "1.200"),
        &["{v: 1.234}, {v: 1.2}", "{v: 1.234}, {v: 1200.0}"],
    );
}

#[test]
fn merged_cells_are_repeated_downwards() {
    let merged = |rows: &[&str], ranges: &[&str]| {
        let ranges: Vec<_> = ranges.iter().map(|range| format!(r#"<mergeCell ref="{range}"/>"#)).collect();
        read("-", book(&(grid(rows) + &ranges.concat()), "General", ""))
    };
    merged(&["a|b|c", "x|1|1.5", "|2", "", "|3", "|4"], &["C2:C3", "A2:A5"])
        .has("{a: 'x', b: 1, c: 1.5}, {a: 'x', b: 2, c: 1.5}, {a: 'x', b: 3}, {b: 4}")
        .warns("repeated", Some(Setting::MergedCells));
    merged(&["a|b", "x|1", "y"], &["A3:XFD1048576"])
        .has("{a: 'x', b: 1}, {a: 'y'}")
        .warns("first column", None);
    let two_rows = book(&(grid(&["a|b", "|c", "x|1"]) + r#"<mergeCell ref="A1:A2"/>"#), "General", "");
    readings_with("-", two_rows, options!(), "header has merged")[1].has("{column1: 'x', c: 1}");
    assert_eq!(merged(&["Title", "a|b", "x|1"], &["A1:B1"]).has("{a: 'x', b: 1}").warnings.len(), 1);
}

#[test]
fn options_settle_hidden_rows_merged_cells_and_ids() {
    let hidden = book(&(grid(&["v", "1"]) + r#"<row hidden="1"><c><v>2</v></c></row>"#), "", "");
    are(readings_with("-", &hidden, options!(), "hidden"), &["{v: 1}, {v: 2}", "{v: 1}"]);
    read_with("-", &hidden, options!(skip_rows: vec![RowKind::Hidden])).has("{v: 1}").is_clean();
    let merged = book(&(grid(&["a|b", "x|1", "|2"]) + r#"<mergeCell ref="A2:A3"/>"#), "General", "");
    read_with("-", merged, options!(merged_cells: Some(MergedCells::First)))
        .has("{a: 'x', b: 1}, {b: 2}")
        .is_clean();
    read("-", book(&grid(&["#|name|notes", "1|Ada"]), "General", "")).has("{'#': 1, name: 'Ada'}").is_clean();
    read("-", book(&grid(&["_id", "a07f1f77bcf86cd799439011"]), "", ""))
        .warns("ObjectId", Some(Setting::Type("_id".to_owned(), ColumnType::ObjectId)));
}

#[test]
fn a_formula_that_was_never_computed_gives_no_value() {
    let with = |cell: &str| book(&format!("{}<row>{cell}</row>", grid(&["v"])), "", "");
    read("-", with(r#"<c t="str"><f>A1</f></c>"#)).warns("no stored result", None);
    let zero = with("<c><f>1+1</f><v>0</v></c>");
    are(readings_with("-", zero, options!(), "never have been computed"), &["{v: 0}"]);
}

#[test]
fn parts_are_where_their_links_say() {
    for (workbook, links, target, sheet) in [
        ("book.xml", "_rels/book.xml.rels", "/s.xml", "s.xml"),
        ("/a/b.xml", "/a/_rels/b.xml.rels", "../c/./My%20Sheet.xml", "/c/my sheet.xml"),
        ("xl/workbook2.xml", "xl/_rels/workbook2.xml.rels", "c\\s.xml", "xl/c/s.xml"),
    ] {
        let link = |kind, target| format!(r#"<Relationship Id="1" Type="x/{kind}" Target="{target}"/>"#);
        let parts = [
            (workbook, r#"<workbook><sheet name="S" id="1"/></workbook>"#),
            ("_rels/.rels", &link("officeDocument", workbook)),
            (links, &link("worksheet", target)),
            (sheet, &grid(&["v", "1"])),
        ];
        read("-", zip(&parts, false)).has("{v: 1}").is_clean();
    }
}

#[test]
fn a_part_is_refused_by_its_stated_length_and_held_to_it() {
    for (name, length, words) in [
        ("xl/sharedStrings.xml", (1_u32 << 30) + 1, "more than 1 GiB of text"),
        ("xl/sheet.xml", (256 << 20) + 1, "100 times"),
        ("xl/sharedStrings.xml", 20, "damaged"),
    ] {
        let mut bytes = book(&grid(&["v", "1"]), "", STRINGS);
        let at = memchr::memmem::rfind(&bytes, name.as_bytes()).expect("in the directory") - 22;
        bytes[at..at + 4].copy_from_slice(&length.to_le_bytes());
        is_refused("-", bytes, options!(), words);
    }
}

#[test]
fn long_shared_texts_leave_the_memory_and_are_not_repeated_without_end() {
    let long = format!("<si><t>{}</t></si>", "x".repeat(1 << 20)).repeat(33);
    let strings = format!("<sst><si><t>first</t></si>{long}<si><t>last</t></si></sst>");
    let row = |position: u32| format!(r#"<row><c t="s"><v>{position}</v></c></row>"#);
    let read = |sheet: String, strings| {
        read_source(
            Source::from_bytes(book(&sheet, "", strings)),
            "-",
            &options!(only_strings: true, header: Some(true), keep_rows: vec![RowKind::Header]),
        )
    };
    read(row(0) + &row(34) + &row(0), &strings).expect("readable").has("{first: 'last'}, {first: 'first'}");
    let error = read(grid(&["v"]) + &row(0).repeat(1_100), &long[..long.len() / 33]).err();
    assert!(format!("{error:?}").contains("1000 times"), "{error:?}");
}
