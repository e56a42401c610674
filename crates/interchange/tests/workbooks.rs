//! Excel workbooks, which the tests assemble from their XML parts.

use interchange::Setting;

use crate::support::{is_refused, options, read, read_with, zip};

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
fn one_sheet_is_read_and_the_others_are_named() {
    let title = r#"<row r="1"><c t="str"><v>Sales</v></c></row>"#.to_owned() + &rows("><v>2</v>");
    let book = workbook("", &[("One", &rows("><v>1</v>")), ("Two", &title)]);
    read("a.xlsx", &book).has("{v: 1}").warns("\"Two\"", Some(Setting::Sheet));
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
