//! Delimiters, quotes, headers and names of delimited text.

use interchange::{Format, Quotes, RowKind, Setting, Source};

use crate::support::{are, csv, is_refused, options, read, read_source, read_with, readings, readings_with};

const TEE: &str = "{name: 'Tee', count: 3}";

#[test]
fn ordinary_variants_give_the_documents_of_the_clean_file() {
    for text in [
        "name,count\nTee,3\n",
        "name,count\r\nTee,3",
        "name,count\rTee,3\r",
        "\u{feff}name,count\nTee,3\n\n\n",
        "name;count\r\nTee;3\r\n",
        "name\tcount\nTee\t3\n",
        "name|count\nTee|3\n",
        "sep=;\r\nname;count\r\nTee;3\r\n",
        "\"sep=:\"\nname:count\nTee:3\n",
        "\"name\",\"count\"\n\"Tee\",\"3\"\n",
        "name,count\n\"Tee\",\"3\"\n",
        "name , count\n Tee\u{a0}, 3\n",
        "\"name\", \"count\"\n\"Tee\" , \"3\"\n",
        "name,count,,\r\nTee,3,,\r\n",
        "name,count\nTee,3,,\n",
        "\nname,count\r\n,\r\n   \r\nTee,3\r\n,\r\n",
        "```csv\nname,count\nTee,3\n```\n",
    ] {
        for name in ["a.csv", "UPPER.CSV", "a.tsv", "a.txt", "-", "a.json"] {
            read(name, text).has(TEE).is_clean();
        }
    }
    read_with("-", "name^count\nTee^3\n", options!(delimiter: Some(b'^'))).has(TEE).is_clean();
    read_with("-", "a;b\n1;2\n", options!(delimiter: Some(b','))).has("{'a;b': '1;2'}");
    read_with("-", "a,b\n1,2\n", options!(format: Some(Format::Tsv))).has("{'a,b': 1.2}");
}

#[test]
fn the_delimiter_is_the_one_that_gives_a_regular_table() {
    csv("name;price, net\r\nTee;3,50\r\n").has("{name: 'Tee', 'price, net': 3.5}").is_clean();
    are(readings("a;b,c\n1;x,3\n", "two delimiters").split_off(1), &["{'a;b': '1;x', c: 3}"]);
    csv("name,tags\nAda,a;b;c\nBob,d;e;f\n")
        .has("{name: 'Ada', tags: 'a;b;c'}, {name: 'Bob', tags: 'd;e;f'}")
        .is_clean();
    csv("price\n3,50\n4\n").has("{price: 3.5}, {price: 4.0}").is_clean();
    readings("tags\na;b\nc;d\n", "one column")[0].has("{tags: 'a;b'}, {tags: 'c;d'}");
    csv("name\nSmith, John\nAda\n").has("{name: 'Ada'}").rejects(&[(1, "2 cells, but there are only 1")]);
    csv("[Name],[Age]\nAda,36\n").has("{'[Name]': 'Ada', '[Age]': 36}").is_clean();
}

#[test]
fn quotes_never_merge_rows_silently() {
    let titles = "title\tyear\n\"Heroes\t1977\nLow\t1977\n12\" Mix\t1979\n";
    let three =
        r#"{title: '"Heroes', year: 1977}, {title: 'Low', year: 1977}, {title: '12" Mix', year: 1979}"#;
    read_with("-", titles, options!(format: Some(Format::Csv), delimiter: Some(b'\t'))).has(three).is_clean();
    read("a.tsv", titles).has(three).is_clean();
    read_with("a.tsv", titles, options!(quotes: Some(Quotes::Doubled)))
        .rejects(&[(1, "inside a cell of line 4")]);
    csv(&titles.replace('\t', ",")).rejects(&[(1, "a quote of line 2")]);
    are(
        readings("a\tb\n\"x\t1\ny\"\t2\n", "join lines"),
        &[r"{a: 'x\t1\ny', b: 2}", r#"{a: '"x', b: 1}, {a: 'y"', b: 2}"#],
    );
    read("a.tsv", "a\tb\n\"x \"\"y\"\"\"\t1\n\"cut")
        .has(r#"{a: 'x "y"', b: 1}"#)
        .rejects(&[(2, "never closed")]);
    csv("a,b\n\"x,\r\n\"\"y\"\"\",5\" pipe\n").has(r#"{a: 'x,\r\n"y"', b: '5" pipe'}"#).is_clean();
    csv("a,b\n\"say \\\"hi\\\", ok\",1\n").has(r#"{a: 'say "hi", ok', b: 1}"#).is_clean();
    csv("a,b\n\"C:\\\",1\n").has(r"{a: 'C:\\', b: 1}").is_clean();
    csv("a,b\n\"Heroes\" live,1\n")
        .has(r#"{a: '"Heroes" live', b: 1}"#)
        .warns("line 2", Some(Setting::Quotes));
}

#[test]
fn a_stray_quote_after_the_sample_changes_the_convention_of_the_whole_file() {
    let text = format!("a\tb\n\"x\"\t1\n{}\"Heroes\t2\nLow\t3\n", "y\t1\n".repeat(500));
    let outcome = read_source(Source::from_bytes(text.into()), "a.tsv", &options!()).expect("readable");
    assert_eq!((outcome.documents.len(), outcome.documents[0].get_str("a").ok()), (503, Some("\"x\"")));
    assert!(outcome.description.contains("quotes as ordinary characters"));
}

#[test]
fn titles_are_skipped_with_a_warning() {
    for text in [
        "Sales 2025,\r\nname,count\r\nTee,3\r\n",
        "Sales, by name\n\nname;count\nTee;3\n",
        "# exported today\n# by Ada\nname,count\nTee,3\n",
    ] {
        csv(text).has(TEE).warns("is skipped", Some(Setting::SkipLines));
    }
    csv("By,Ada,\nOn,2024-01-01,\n,,\na,b,c\nx,y,z\n").has("{a: 'x', b: 'y', c: 'z'}");
    csv("Sales 2025\n\nprice\n1.5\n2.5\n")
        .has("{price: 1.5}, {price: 2.5}")
        .warns("is skipped", Some(Setting::SkipLines));
    csv("Who,,What,\na,b,c,d\nx,y,1,2\n").has("{a: 'x', b: 'y', c: 1, d: 2}");
    read_with("a.csv", "a,b\nname,count\nTee,3\n", options!(skip_lines: Some(1))).has(TEE).is_clean();
    read_with("a.csv", "a,\nb,c\nd,1\n", options!(skip_lines: Some(0), header: Some(true)))
        .has("{a: 'b', column2: 'c'}, {a: 'd', column2: '1'}");
    csv(",name\nx,Ada\ny,Bob\n").has("{column1: 'x', name: 'Ada'}, {column1: 'y', name: 'Bob'}").is_clean();
    csv("a,b\nAda,1,2\nBob,3\n").has("{a: 'Bob', b: 3}").rejects(&[(1, "3 cells")]);
}

#[test]
fn a_first_row_of_values_is_not_a_header() {
    let rows = "Tee,3\nMate,4\n";
    csv(rows)
        .has("{column1: 'Tee', column2: 3}, {column1: 'Mate', column2: 4}")
        .warns("as data", Some(Setting::Header));
    read_with("a.csv", rows, options!(header: Some(true))).has("{Tee: 'Mate', 3: 4}").is_clean();
    csv("land,2020,2021\nDE,5,6\n").has("{land: 'DE', 2020: 5, 2021: 6}").is_clean();
    let names = || vec!["name".to_owned(), "count".to_owned()];
    read_with("-", "Tee;3\n", options!(columns: names())).has(TEE).is_clean();
    read_with("-", "a,a\nTee,3\n", options!(columns: names(), header: Some(true))).has(TEE).is_clean();
    is_refused("a.csv", "name,phone,phone\nAda,1,2\n", options!(), "occurs twice");
}

#[test]
fn only_paths_are_nested() {
    csv("No.,Weight (approx. kg),PM2.5,a.b,x,a.c.d\n1,5.1,2,3,4,5\n1,,,,,\n")
        .has("{'No.': 1, 'Weight (approx. kg)': 5.1, 'PM2.5': 2, a: {b: 3, c: {d: 5}}, x: 4}, {'No.': 1}")
        .is_clean();
    csv("a,a.b\n1,\n,2\n3,4\n").has("{a: 1}, {a: {b: 2}}").rejects(&[(3, "both a value and a document")]);
    read_with("a.csv", "a,a.b\n3,4\n", options!(flat: true)).has("{a: 3, 'a.b': 4}");
}

#[test]
fn rows_that_may_not_be_data_get_a_warning() {
    csv("a,b\nx,1\ny\n").has("{a: 'x', b: 1}, {a: 'y'}").warns("fewer cells", None);
    csv("a,b\nTotal,1\nx,1\n").warns("like a sum", Some(Setting::SkipRows(RowKind::Total)));
    read_with("a.csv", "a,b\n'@home','+1'\n", options!()).has(r#"{a: "'@home'", b: "'+1'"}"#);
    read_with("a.csv", "a,b\n x ,'=1\n", options!(verbatim: true)).has(r#"{a: ' x ', b: "'=1"}"#);
}

#[test]
fn a_row_with_values_is_never_the_header_silently() {
    csv("1,Ada,90210\n2,Bob,SW1A\n")
        .has("{column1: 1, column2: 'Ada', column3: '90210'}, {column1: 2, column2: 'Bob', column3: 'SW1A'}")
        .warns("as data", Some(Setting::Header));
    csv("1,5\n2,\n").has("{column1: 1, column2: 5}, {column1: 2}").warns("as data", Some(Setting::Header));
    for text in ["Ada,90210\nBob,SW1A\n", "x,7\n1,8\n", "1,Ada\n"] {
        assert_eq!(readings(text, "may be a header").len(), 2);
    }
}

#[test]
fn a_title_is_found_above_text_and_above_years() {
    let (table, ada) = ("\"name\",\"city\"\r\n\"Ada\",\"Bonn\"\r\n", "{name: 'Ada', city: 'Bonn'}");
    for name in ["Selected.X", "Person", "System.Tuple`1[[System.String, mscorlib]]"] {
        read("-", format!("#TYPE {name}\r\n{table}")).has(ada).is_clean();
    }
    csv(&format!("# today\n{table}")).has(ada).warns("is skipped", Some(Setting::SkipLines));
    csv("#TYPE A,b\nx,y\n").has("{'#TYPE A': 'x', b: 'y'}").is_clean();
    for title in ["Population,,", "Population"] {
        csv(&format!("{title}\ncountry,2020,2021\nDE,83,84\n"))
            .has("{country: 'DE', 2020: 83, 2021: 84}")
            .warns("is skipped", Some(Setting::SkipLines));
    }
    let (sizes, header) = ("Sizes,,\nkind,10,20\nA,83,84\n", options!(header: Some(true)));
    readings_with("a.csv", sizes, header, "line 2")[1].has("{kind: 'A', 10: 83, 20: 84}");
}

#[test]
fn the_columns_of_fields_win_over_the_json_of_their_document() {
    csv("_id,a,a.city\n1,,\n2,\"{\"\"city\"\":\"\"Ulm\"\",\"\"n\"\":1}\",Bonn\n")
        .has("{_id: 1}, {_id: 2, a: {city: 'Bonn', n: 1}}")
        .is_clean();
    csv("a,a.b\n[1],2\n").rejects(&[(1, "both a value and a document")]);
}

#[test]
fn a_given_delimiter_means_a_table() {
    read_with("-", "{\"a\":1};x\n{\"a\":2};y\n", options!(delimiter: Some(b';'), header: Some(false)))
        .has("{column1: {a: 1}, column2: 'x'}, {column1: {a: 2}, column2: 'y'}");
}

#[test]
fn short_rows_under_a_wide_header_have_only_their_own_fields() {
    let header: String = (0..1_000).map(|number| format!(",a.c{number}")).collect();
    let text = format!("id{header}\n{}", "1,2\n".repeat(100));
    let outcome = read_source(Source::from_bytes(text.into()), "a.csv", &options!(delimiter: Some(b',')))
        .expect("readable");
    assert_eq!(outcome.documents, vec![bson::doc! { "id": 1, "a": { "c0": 2 } }; 100]);
}

#[test]
fn two_unrelated_quotes_have_two_readings() {
    for rows in
        ["B,\",2\nC,\",3", "\",x,2\n\",y,3", "B,x,\"\r\nD,y\r\nC,y,\"", "B,\"Heroes,2\nD,Low,4\nC,12\",3"]
    {
        for delimiter in [",", ";", "|"] {
            let both = readings(&format!("a,b,c\nA,z,1\n{rows}\n").replace(',', delimiter), "ditto");
            assert_eq!((both[0].documents.len(), both[1].documents.len()), (2, 1 + rows.lines().count()));
        }
    }
    is_refused("-", "a,b,c\nB,\",2\nC,y,3\n", options!(), "a quote in line 2");
    csv("a,b,c\nA,\"Main Street\nLondon, UK\",1\nB,\"\nx\n\",2\n").is_clean();
}

#[test]
fn positions_in_names_give_arrays() {
    csv("t[1],t[0],i[0].s,i[1].s,m[0][0],t\ny,x,k,,1,\ny,,,k,,\n,,,,,[]\nx,,,,,[]\n")
        .has("{t: ['x', 'y'], i: [{s: 'k'}], m: [[1]]}, {t: [null, 'y'], i: [null, {s: 'k'}]}, {t: []}")
        .rejects(&[(4, "both an array")]);
    csv("Area[1],Area[2],w[kg],x[0],x[999999999],x[00]\n1,2,3,4,5,6\n")
        .has("{'Area[1]': 1, 'Area[2]': 2, 'w[kg]': 3, x: [4], 'x[999999999]': 5, 'x[00]': 6}")
        .is_clean();
    read_with("a.csv", "t[0]\nx\n", options!(flat: true)).has("{'t[0]': 'x'}");
    are(readings("t.0,t.1\nx,y\n", "a position"), &["{t: ['x', 'y']}", "{t: {0: 'x', 1: 'y'}}"]);
    read_with("a.csv", "t.0,t.1.0,y.2024\nx,y,z\n", options!(array_indexes: Some(true)))
        .has("{t: ['x', ['y']], y: {2024: 'z'}}")
        .is_clean();
}
