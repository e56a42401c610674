//! Wherever another plausible reading gives other data, a warning names the option that settles it. Ordinary files get none.

use interchange::{ColumnType, DecimalMark, ReadOptions, RowKind, Setting};

use crate::support::{csv, options, read, read_with};

/// Checks that the table has a doubt with this setting, and none when the setting is given.
#[track_caller]
fn is_settled_by(text: &str, setting: Setting) {
    csv(text).warns("", Some(setting.clone()));
    let options = match setting {
        Setting::Header(has_header) => options!(header: Some(has_header)),
        Setting::SkipLines => options!(skip_lines: Some(1)),
        Setting::SkipRows(kind) => options!(skip_rows: vec![kind]),
        Setting::Type(column, kind) => options!(types: vec![(column, kind)]),
        Setting::ColumnMark(column, mark) => options!(column_marks: vec![(column, mark)]),
        Setting::DecimalMark => options!(decimal_mark: Some(DecimalMark::Comma)),
        Setting::Missing => options!(missing: Some(vec!["NULL".to_owned(), "NA".to_owned()])),
        Setting::Delimiter => options!(delimiter: Some(b' ')),
        other => panic!("no options for {other:?}"),
    };
    read_with("a.csv", text, options).is_clean();
}

#[test]
fn ordinary_tables_get_no_warning() {
    for text in [
        "name,city\nAda,Bonn\nBob,Ulm\n",
        "Name,Lieblingsfarbe\nAda,Rot\nBob,Blau\n",
        "First Name,Last Name\nAda,Lovelace\nAlan,Turing\n",
        "given,family\nAda,Lovelace\nAlan,Turing\n",
        "Customer,Vendor\nAda,Acme\nBob,Initech\n",
        "user,visits\nada,3\nbob,4\n",
        "name,type\nid,int\ncity,varchar\n",
        "Spieler,Tore\nAda,3\nBob,4\n",
        "Wer,Wann\nAda,2024-03-05\nBob,2024-03-06\n",
        "Person,Kontakt\nAda,ada@example.com\nBob,bob@example.com\n",
        "Country,ISO,IATA\nPeru,PER,LIM\nChad,TCD,NDJ\n",
        "Country,1/22/20,1/23/20\nPeru,1,2\nChad,3,4\n",
        "Aircraft,ICAO\nBoeing 777,B773\nCessna,C550\n",
        "#,Name\n1,Ada\n2,Bob\n",
        "#name,count\nAda,1\nBob,2\n",
        "colour,count\n#ff0000,1\nred,2\n",
        "title,year\nThe Lord of the Rings,1954\nA Tale of Two Cities,\n",
        "name,price,lat\na,3.50,52.520\nb,4.20,48.137\n",
        "name;price;weight\na;3,50;1,250\nb;4,20;0,500\n",
        "name,price\na,1999.99\nb,12.2024\nc,2019.5\n",
        "Filiale,Q1,Q2\nBonn,1,2\nUlm,3,4\n",
        "name,time,price\na,9.58,10.30\nb,9.69,11.45\n",
        "name,lat,lon\nBerlin,52.521,13.405\nMunich,48.137,11.575\n",
        "Classifier,F1-score\nForest,0.91\nBayes,0.85\n",
        "price,opening_balance,debt_to_equity\n1.45,10.50,1.25\n2.30,11.25,0.4\n5.00,1.00,1\n",
        "name,price_from\na,0.25\nb,1.50\n",
        "name,code\nNamibia,NA\nPeru,PE\n",
    ] {
        csv(text).is_clean();
    }
}

#[test]
fn a_first_row_of_text_is_the_header_only_with_evidence() {
    for text in [
        "Ada,Bonn\nBob,Ulm\nCy,Rome\n",
        "Ada,Bonn\nBob,Ulm\n",
        "Ada,Bonn\n",
        "apple\nbanana\ncherry\n",
        "Kansas City,Missouri\nBoise,Idaho\nReno,Nevada\n",
        "Johnson City\nMesquite\nTurlock\n",
        "Boise,ID\nReno,NV\nSalem,OR\n",
        "Ada,F\nBob,M\nCy,M\n",
        "de la Cruz,Bonn\nSmith,Ulm\nJones,Rome\n",
        "Tee,A-17\nMate,B-4\n",
        "Manager,Ada\nClerk,Bob\nDriver,Cy\n",
        "Name,Ada\nCity,Bonn\nColour,Red\n",
    ] {
        is_settled_by(text, Setting::Header(false));
    }
    for odd in ["unknown", "n.a.", "?", "<5", "12a", "A1"] {
        csv(&format!("Ada,{odd}\nBob,12\nCy,13\n")).warns("may be data", Some(Setting::Header(false)));
    }
    for text in [
        "\"Kingdom of the Netherlands\",\"NL\",\"NLD\"\n\"Peru\",\"PE\",\"PER\"\n\"Chad\",\"TD\",\"TCD\"\n",
        "Boise,ID,235684\nReno,NV,264165\nSalem,OR,175535\n",
        "Ada,2024-03-05\nBob,2024-03-06\nCy,2024-04-01\n",
        "Ada,ada@example.com\nBob,bob@example.com\nCy,cy@example.com\n",
        "Ada,10:30\nBob,11:00\nCy,9:15\n",
        "Ada,Bonn\nBob,Ulm\nCy,Bonn\n",
        "user1,Ada\nuser2,Bob\nuser3,Cy\n",
        "Item 1,red\nItem 2,blue\nItem 10,green\n",
    ] {
        let outcome = csv(text);
        outcome.warns("as data", Some(Setting::Header(true)));
        assert_eq!(outcome.documents.len(), 3, "{text}");
    }
}

#[test]
fn comments_above_the_table_are_no_header() {
    for comments in
        ["# exported today, by Ada\n", "# a, b, c\n# units: s, m\n", "// by Ada\n", "#version 2\n#a,b\n"]
    {
        csv(&format!("{comments}t,x\n1,2\n3,4\n"))
            .has("{t: 1, x: 2}, {t: 3, x: 4}")
            .warns("is skipped", Some(Setting::SkipLines));
    }
    csv("# by Ada\n#t,x\n1,2\n3,4\n").has("{'#t': 1, x: 2}, {'#t': 3, x: 4}");
    csv("# t,x\n1,2\n3,4\n").warns("may be a comment", Some(Setting::SkipLines));
    let long = format!("{}t,x\n# a,\"b\n1,2\n", "# text\n".repeat(300));
    read_with("-", long, options!(skip_rows: vec![RowKind::Comment])).has("{t: 1, x: 2}").is_clean();
}

#[test]
fn rows_that_may_not_be_data_can_be_skipped_or_kept() {
    for (row, kind) in [
        ("# paused, by Ada", RowKind::Comment),
        ("#Cy,Rome", RowKind::Comment),
        ("name,city", RowKind::Header),
        ("Total,two", RowKind::Total),
        ("TOTAL (2):,two", RowKind::Total),
        ("Subtotal,two", RowKind::Total),
        ("Gesamtsumme,two", RowKind::Total),
        ("ИТОГО,two", RowKind::Total),
        ("Source: census,", RowKind::Note),
        ("\nCensus,", RowKind::Note),
    ] {
        let text = format!("name,city\nAda,Bonn\nBob,Ulm\n{row}\n");
        is_settled_by(&text, Setting::SkipRows(kind));
        read_with("a.csv", &text, options!(skip_rows: vec![kind]))
            .has("{name: 'Ada', city: 'Bonn'}, {name: 'Bob', city: 'Ulm'}");
        let kept = read_with("a.csv", &text, options!(keep_rows: vec![kind]));
        assert!(kept.documents.len() == 3 && kept.warnings.is_empty(), "{kept:?}");
    }
}

#[test]
fn a_sum_is_noticed_in_any_row() {
    is_settled_by("name,v\na,1\nSubtotal,1\nb,3\n", Setting::SkipRows(RowKind::Total));
    csv("name,v\na,1\nb,3\nTotal,4\nAverage,2\n").warns("a sum", Some(Setting::SkipRows(RowKind::Total)));
    csv("name,v\nTotal Recall,1\nAverage,2\n").is_clean();
}

#[test]
fn the_sum_of_a_group_is_known_by_the_name_of_the_group() {
    for label in [
        "North Total,",
        "NORTH,Subtotal",
        "North Ergebnis,",
        "North - Subtotal,",
        "Total North,",
        "Total for North,",
        ",Kiel Total",
        "North,Kiel Sum",
    ] {
        let text = format!("region,city,v\nNorth,Husum,1\n,Kiel,2\n{label},7\nSouth,Ulm,4\n");
        csv(&text).warns("a sum", Some(Setting::SkipRows(RowKind::Total)));
        let rest = read_with("a.csv", &text, options!(skip_rows: vec![RowKind::Total]));
        assert_eq!(rest.documents.len(), 3, "{label}");
    }
    csv("name,brand,v\nPaste,Shell,1\nFresh Total,Total,5\nOpos,Esso,3\nOpossum,Subtotal care,4\n")
        .is_clean();
}

#[test]
fn a_longer_label_is_that_of_a_sum_if_the_rows_add_up() {
    let skipping = |text| read_with("a.csv", text, options!(skip_rows: vec![RowKind::Total]));
    let text = "name;v\na;0,1\nb;0,2\nSumme Nord;0,3\nTotal Recall;2,5\nSouth total;2,5\nTotal of all;2,8\n";
    skipping(text).has("{name: 'a', v: 0.1}, {name: 'b', v: 0.2}, {name: 'Total Recall', v: 2.5}");
    csv("name,v,zip\na,-1.5,10115\nb,\"2,000.0\",20095\nTotal North,1998.5,\n")
        .warns("a sum", Some(Setting::SkipRows(RowKind::Total)));
    csv("title,year\nGhost,1990\nTotal Recall,1990\n").is_clean();
}

#[test]
fn a_row_whose_label_may_be_a_name_is_not_skipped_silently() {
    for (row, label) in [
        ("Subtotal gastrectomy,x,7", "Subtotal gastrectomy"),
        ("Dim Sum,x,2", "Dim Sum"),
        ("c,Total Bilirubin,7", "Total Bilirubin"),
        ("c,Subtotal,7", "Subtotal"),
    ] {
        let text = format!("name,kind,v\na,Iron,1\nb,Bilirubin,1\n{row}\n");
        read_with("a.csv", &text, options!(skip_rows: vec![RowKind::Total])).warns(label, None);
    }
}

#[test]
fn times_and_versions_prove_no_decimal_point() {
    for (delimiter, name) in [(";", "v"), (",", "time"), ("\t", "version")] {
        let text = format!("city;people;{name}\nTurin;843.839;10.30\nGenoa;558.745;11.45\n");
        let mark = Setting::ColumnMark("people".to_owned(), DecimalMark::Comma);
        let table = csv(&text.replace(';', delimiter));
        assert!(table.warnings.iter().any(|warning| warning.settings.contains(&mark)), "{table:?}");
    }
    is_settled_by("name,Net Long\nGold,215.301\nOil,850\n", Setting::DecimalMark);
}

#[test]
fn a_header_may_lack_the_name_of_the_first_column() {
    let rows = "{column1: 'Ada', height: 170, weight: 60}, {column1: 'Bob', height: 180, weight: 80}";
    let (quoted, bare) = (
        "\"height\",\"weight\"\n\"Ada\",170,60\n\"Bob\",180,80\n",
        "height,weight\nAda,170,60\nBob,180,80\n",
    );
    for text in [quoted.to_owned(), quoted.replace(',', "\t"), bare.replace(',', "\t")] {
        read("-", text).has(rows).warns("one name too few", Some(Setting::RowNames));
    }
    assert!(csv(bare).rejected[0].1.settings.contains(&Setting::RowNames));
    read_with("-", bare, options!(row_names: true)).has(rows).is_clean();
    csv("name,price\nTee,3,50\n").has("");
}

#[test]
fn a_formula_that_is_only_text_gives_that_text() {
    csv("name,zip\na,=\"01234\"\nb,\"=\"\"90210\"\"\"\nc,=\"\"\n")
        .has("{name: 'a', zip: '01234'}, {name: 'b', zip: '90210'}, {name: 'c'}")
        .is_clean();
    csv("name,v\na,=\"x\"&\"y\"\n").has(r#"{name: 'a', v: '="x"&"y"'}"#);
    read_with("a.csv", "name,v\na,=\"1\"\n", options!(verbatim: true)).has(r#"{name: 'a', v: '="1"'}"#);
    is_settled_by("name,zip\na,=\"90210\"\nb,10115\n", Setting::Type("zip".to_owned(), ColumnType::String));
}

#[test]
fn periods_times_and_versions_never_become_numbers_silently() {
    let months = "name;v\na;1.2024\nb;10.2024\nc;11.2020\n";
    csv(months).has("{name: 'a', v: '1.2024'}, {name: 'b', v: '10.2024'}, {name: 'c', v: '11.2020'}");
    is_settled_by(months, Setting::Type("v".to_owned(), ColumnType::Double));
    for (name, first, second) in [
        ("v", "2024.10", "2024.11"),
        ("v", "1.9", "1.10"),
        ("appVersion", "1.10", "1.11"),
        ("icd9", "250.1", "401.9"),
        ("month", "10.24", "11.20"),
        ("time", "10.30", "11.45"),
        ("time", "10.3", "11.45"),
        ("Startzeit", "20.30", "16.45"),
        ("hora_inicio", "20.30", "16.45"),
        ("shift_start", "20.30", "16.45"),
        ("check_in", "20.30", "16.45"),
        ("v", "20.30", "16.45\nc,9.00"),
        ("start_at", "20.30", "16.45"),
        ("Departure", "9.15", "23.59"),
        ("day", "5.3", "24.12"),
        ("v", "10.2024", "11.2020\nc,12.9999"),
        ("v", "2024.11", "2024.12\nc,9999.12"),
    ] {
        let text = format!("name,{name}\na,{first}\nb,{second}\n");
        is_settled_by(&text, Setting::Type(name.to_owned(), ColumnType::String));
    }
}

#[test]
fn each_column_may_have_its_own_decimal_mark() {
    let text = "name;price;lat\na;3,50;52.520\nb;4,20;48.137\n";
    is_settled_by(text, Setting::ColumnMark("lat".to_owned(), DecimalMark::Point));
    let own = options!(column_marks: vec![("lat".to_owned(), DecimalMark::Point)]);
    read_with("a.csv", text, ReadOptions { decimal_mark: Some(DecimalMark::Comma), ..own })
        .has("{name: 'a', price: 3.5, lat: 52.52}, {name: 'b', price: 4.2, lat: 48.137}");
    let stock = Setting::ColumnMark("stock".to_owned(), DecimalMark::Comma);
    is_settled_by("lat;stock\n52.52;1.200\n48.1;3.400\n", stock);
    is_settled_by("name\tstock\na\t1.200\nb\t3.400\n", Setting::DecimalMark);
    is_settled_by("city,people\nTurin,843.839\n", Setting::DecimalMark);
    is_settled_by("name\tstock\na\t1.234\nb\t3.456\nc\t850\n", Setting::DecimalMark);
}

#[test]
fn one_column_may_mix_both_decimal_marks() {
    is_settled_by("name;v\na;3,50\nb;52.520\n", Setting::DecimalMark);
    csv("name;v\na;3.5\nb;1,250\n").warns("two decimal marks", Some(Setting::DecimalMark));
    csv("name;v\na;3,50\nb;52.520\nc;1.234,50\n").is_clean();
}

#[test]
fn text_that_may_be_no_value_or_several_gets_a_warning() {
    is_settled_by("name,city\nAda,Bonn\nBob,NULL\n", Setting::Missing);
    csv("city,age\nBonn,NA\nNA,36\n").warns("\"city\" has text", Some(Setting::Missing));
    is_settled_by("name age\nAda 36\nBob 41\n", Setting::Delimiter);
}

#[test]
fn a_comment_that_does_not_fit_the_table_is_skipped_with_a_warning() {
    let rows = "{t: 1, x: 2}, {t: 3, x: 4}";
    for comment in [
        "# paused",
        "#paused",
        "#",
        "#-----",
        "// paused",
        "  # paused",
        "# paused,",
        "# paused, by Ada",
        "# a, b, c",
    ] {
        let text = format!("t,x\n{comment}\n1,2\n{comment}\n3,4\n{comment}");
        read("-", &text).has(rows).warns("line 2 and 2 more", Some(Setting::KeepRows(RowKind::Comment)));
        let kept = read_with("a.csv", &text, options!(keep_rows: vec![RowKind::Comment]));
        assert_eq!(kept.documents.len() + kept.rejected.len(), 5, "{comment}");
    }
    read("-", format!("{}t;x\n1;2\n3;4\n", "# text\n".repeat(300)))
        .has(rows)
        .warns("line 301", Some(Setting::SkipLines));
    read_with("-", "# text\n1;2\n3;4\n", options!(columns: vec!["t".into(), "x".into()]))
        .has(rows)
        .warns("is skipped", Some(Setting::SkipLines));
}

#[test]
fn a_row_of_data_may_begin_like_a_comment() {
    for text in [
        "id,n\n1,2\n#12,3\n",
        "id,n\n1,2\n#12\n",
        "id,name\n1,Ada\n# 12,Bob\n",
        "id,n\n1,2\n#N/A\n",
        "id,n\n1,2\n\"# text\"\n",
        "colour,n\n111,2\n#fff\n",
        "tag,n\nrust,2\n#go\n",
        "name,n\ndoors,4\n# of seats,\n",
        "name,n\ndoors,4\n# of seats,many\n",
        "name,n,note\ndoors,4,x\n# of seats,5\n",
        "title\nIntro\n# Heading\n",
    ] {
        assert_eq!(csv(text).documents.len(), 2, "{text}");
    }
}

#[test]
fn the_advice_for_a_placeholder_keeps_every_row_and_type() {
    for mark in ["?", ".", "--", "n.a.", "unknown", "x", "no data"] {
        let text = format!("a,b,c\n1.5,NA,?\n{mark},2,?\n2.5,3,4\n");
        let mut options = options!();
        for setting in &csv(&text).warnings[0].settings {
            match setting.clone() {
                Setting::MissingTexts(texts) => options.missing = Some(texts),
                Setting::Type(column, kind) => options.types.push((column, kind)),
                other => panic!("{other:?} does not help"),
            }
        }
        read_with("a.csv", &text, options).has("{a: 1.5}, {b: 2}, {a: 2.5, b: 3, c: 4}").is_clean();
    }
    csv("name,n\na,?\nb,?\nc,1\n").warns("is text", Some(Setting::MissingTexts(vec!["?".into()])));
    csv("name,city\nAda,?\nBob,Ulm\n").is_clean();
}

#[test]
fn the_comments_above_a_table_end_at_its_header() {
    for comments in ["# see, \"Notes on\n# units\"\n".to_owned(), "#some text\n".repeat(250)] {
        csv(&format!("{comments}t,x\n1,2\n3,4\n")).has("{t: 1, x: 2}, {t: 3, x: 4}");
    }
    assert_eq!(csv("#,name\n#12,Ada\n#13,Bob\n14,Cy\n15,Di\n").documents.len(), 4);
}
