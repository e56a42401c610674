//! Columns that are aligned with spaces.

use interchange::{Format, Spacing};

use crate::support::{are, csv, is_refused, options, read, read_with, readings, readings_with};

const PEOPLE: &str = "{name: 'Ada', age: 36}, {name: 'Robert', age: 5}";

#[test]
fn padding_is_no_cell() {
    for text in [
        "name    age\nAda      36\nRobert    5\n",
        "  name age \r\n   Ada  36 \r\n  \r\nRobert   5 ",
        "name    age\n------  ---\nAda      36\nRobert    5\n",
        "name   age\n\"Ada\"\t36\nRobert   5\n",
    ] {
        read("-", text).has(PEOPLE).is_clean();
        csv(text).has(PEOPLE).is_clean();
        for spacing in [None, Some(Spacing::Any)] {
            read_with("-", text, options!(delimiter: Some(b' '), spacing: spacing)).has(PEOPLE).is_clean();
        }
    }
    are(
        readings_with("-", "name age\nAda 36\nRobert 5\n", options!(), "spaces"),
        &[PEOPLE, "{'name age': 'Ada 36'}, {'name age': 'Robert 5'}"],
    );
    read("-", "x y\n1 2\n").has("{x: 1, y: 2}").is_clean();
    read_with("-", "Ada    36\nRobert  5\n", options!(columns: vec!["name".into(), "age".into()]))
        .has(PEOPLE)
        .is_clean();
}

#[test]
fn a_cell_may_have_several_words() {
    for text in ["city      n\nNew York  1\nUlm       2\n", "city       n\n\"New York\" 1\nUlm        2\n"] {
        read("-", text).has("{city: 'New York', n: 1}, {city: 'Ulm', n: 2}").is_clean();
    }
    readings_with("-", "full name  n\nAda King   1\n", options!(), "cells or words")[0]
        .has("{'full name': 'Ada King', n: 1}");
}

#[test]
fn a_value_never_moves_to_another_column() {
    let text = format!("a  b  c\n{}4     6\n", "1  2  3\n".repeat(4));
    read("-", text).has(&"{a: 1, b: 2, c: 3},".repeat(4)).rejects(&[(5, "fills 2 of 3")]);
    readings_with("-", "city      state  n\nNew York         1\nUlm       BW     2\n", options!(), "line 2")
        [1]
    .has("{city: 'Ulm', state: 'BW', n: 2}")
    .rejects(&[(1, "fills 2 of 3")]);
    read_with("-", "a b c\n1  3\n 5 6\n", options!(delimiter: Some(b' ')))
        .has("{a: 1, c: 3}, {b: 5, c: 6}")
        .is_clean();
}

#[test]
fn a_comment_may_have_the_names() {
    for top in ["# x y", "#  x  y", "# by Ada\nx  y", "# made by \"Ada today\n# x y"] {
        let rows = "{x: 5, y: 2}, {x: 3, y: 4}";
        read("-", format!("{top}\n5  2\n3  4\n")).has(rows);
        readings_with("-", format!("{top}\n5  2\n# run 2\n3  4\n"), options!(), "a comment")[1].has(rows);
    }
    read("-", "#  name\n1  Ada\n2  Bob\n").has("{'#': 1, name: 'Ada'}, {'#': 2, name: 'Bob'}");
}

#[test]
fn text_is_no_table() {
    for text in ["Dear Ada\nthank you\n", "It was 5 past\nnine.  We left\nat once\n"] {
        is_refused("-", text, options!(), "neither JSON");
    }
    readings("first day\nday  5\nday 12\n", "one column")[0]
        .has("{'first day': 'day  5'}, {'first day': 'day 12'}");
    readings("home address\nHauptstr. 5\n", "one column")[0].has("{'home address': 'Hauptstr. 5'}");
    read_with("-", "a  b\nx  2\n", options!(format: Some(Format::Csv), header: Some(true)))
        .has("{'a  b': 'x  2'}");
}

#[test]
fn spaces_beside_tabs_have_two_readings() {
    let all =
        readings_with("-", "18.5   8\tford\n15.5   4\tfiat\n", options!(header: Some(false)), "more columns");
    assert_eq!(all.iter().map(|reading| reading.columns.len()).collect::<Vec<_>>(), [2, 3]);
}
