//! `psdb import` and `psdb export`: their options and messages, and that they destroy nothing when they fail. The rules for the
//! content of files are tested in `interchange`.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use flate2::write::GzEncoder;

use crate::manual::Section;
use crate::process::{NodeFiles, NodeProcess, run};

fn lines(count: u32) -> String {
    (0..count).map(|number| format!("{{\"_id\": {}}}\n", number.wrapping_mul(48_271))).collect()
}

fn count(node: &NodeProcess, namespace: &str) -> String {
    node.ok(&["count", namespace]).trim().to_owned()
}

#[test]
fn import_drops_a_collection_only_for_input_that_can_be_read_to_its_end() {
    let node = NodeProcess::start(&[]);
    assert_eq!(node.run(&["import", "t.c", "--drop"], &lines(4)).code, 0);
    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(lines(600).as_bytes()).expect("compresses");
    let gzip = gzip.finish().expect("compresses");
    let files: [(&str, &[u8]); 8] = [
        ("empty.jsonl", b""),
        ("header.csv", b"a,b\n"),
        ("table.parquet", b"PAR1\x15\x04"),
        ("junk.json", b"\x00\x01 no data"),
        ("cut.json", b"[{\"a\": 1}, {\"a\": 2}"),
        ("cut.csv", b"a,b\n1,2\n3,\"x"),
        ("twice.csv", b"a,a\n1,2\n"),
        ("cut.jsonl.gz", &gzip[..gzip.len() - 4]),
    ];
    let path = |name: &str| node.files().path(name).to_string_lossy().into_owned();
    for (name, content) in files {
        std::fs::write(path(name), content).expect("writes");
        let failed = node.run(&["import", "t.c", "--drop", "--file", &path(name)], "");
        assert!(
            failed.code == 1 && failed.stderr.contains("t.c was not changed"),
            "{name}: {}",
            failed.stderr
        );
    }
    let one_invalid = "{\"a\": 1}\n{\"a\":\n{\"a\": 3}\n";
    assert_eq!(node.run(&["import", "t.c", "--drop"], "{\"a\": 1}\n{\"a\":").code, 1);
    assert_eq!(node.run(&["import", "t.c", "--drop", "--stop-on-error"], one_invalid).code, 1);
    assert_eq!(count(&node, "t.c"), "4");
    assert_eq!(node.run(&["import", "t.c", "--drop"], one_invalid).code, 1);
    assert_eq!(count(&node, "t.c"), "2", "this input was read to its end");

    let cut = ["import", "t.d", "--batch", "250", "--file", &path("cut.jsonl.gz")];
    assert_eq!((node.run(&cut, "").code, count(&node, "t.d").as_str()), (1, "0"));
    let partial = node.run(&[&cut[..], &["--encoding", "utf-8"]].concat(), "");
    assert!(partial.code == 1 && partial.stderr.contains("Inserted 500 documents"), "{}", partial.stderr);
    assert_eq!(count(&node, "t.d"), "500");
}

#[test]
fn records_with_one_key_take_effect_in_their_order() {
    let node = NodeProcess::start(&[]);
    node.shell(&[], "db.c.createIndex({k: 1}, {unique: true, collation: {locale: 'en', strength: 2}})\n");
    node.ok(&["reshard", "test.c", "--shards", "4"]);
    let with = |version: u32| node.ok(&["count", "test.c", &format!("{{v: {version}}}")]).trim().to_owned();
    let thrice =
        |record: &dyn Fn(u32, u32) -> String| (0..90).map(|at| record(at / 3, at % 3)).collect::<String>();
    let ids = thrice(&|key, v| {
        format!("{{_id: {key}{}, k: '{key} {v}', v: {v}}}\n", if v == 1 { ".0" } else { "" })
    });
    let keys = thrice(&|key, v| {
        format!("{{k: {}, v: {v}}}\n", ["'a#'", "'A#'", "['a#']"][v as usize].replace('#', &key.to_string()))
    });
    for (input, batch, total) in [(&ids, "1", "30"), (&keys, "20", "60")] {
        let import = node.run(&["import", "test.c", "--batch", batch], input);
        assert!(import.code == 1 && import.stderr.contains("60 rejected"), "{}", import.stderr);
        assert_eq!(with(0), total, "the first record wins");
    }
    assert_eq!(node.run(&["import", "test.c", "--batch", "2", "--mode", "upsert"], &ids).code, 0);
    assert_eq!(with(2), "30", "the last record replaces the others");
}

#[test]
fn new_ids_follow_the_rows() {
    let node = NodeProcess::start(&[]);
    let rows =
        |numbers: std::ops::Range<u32>| numbers.map(|number| format!("{number}\n")).collect::<String>();
    for (numbers, more) in [(0..300, ""), (300..600, ""), (600..700, " --upsert-fields n")] {
        let words = format!("import t.c --batch 7 --format csv --columns n{more}");
        let import = node.run(&words.split(' ').collect::<Vec<_>>(), &rows(numbers));
        assert_eq!(import.code, 0, "{}", import.stderr);
    }
    let sorted = node.ok(&["export", "t.c", "--sort", "{_id: 1}", "--format", "csv", "--columns", "n"]);
    assert_eq!(sorted, format!("n\n{}", rows(0..700)));
}

#[test]
fn a_late_record_of_a_pipe_in_another_encoding_fails_the_import_and_prevents_a_drop() {
    let node = NodeProcess::start(&[]);
    let (file, start) =
        (node.files().path("late"), format!("{{\"a\": \"{}\"}}\n", "x".repeat(1 << 20)).repeat(6));
    std::fs::write(&file, [start.as_bytes(), b"{\"a\": \"Ay\xfee\"}\n{}\n"].concat()).expect("writes");
    for (option, words) in [("", "1 rejected"), ("--drop", "was not changed")] {
        let script = format!("cat \"$1\" | \"$0\" import t.c --uri \"$2\" {option}");
        let arguments = ["-c", &script, env!("CARGO_BIN_EXE_psdb"), &file.to_string_lossy(), &node.uri()]
            .map(str::to_owned);
        let ended = std::process::Command::new("bash").args(arguments).output().expect("runs");
        assert!(
            ended.status.code() == Some(1) && String::from_utf8_lossy(&ended.stderr).contains(words),
            "{ended:?}"
        );
    }
    assert_eq!(count(&node, "t.c"), "7");
}

#[test]
fn an_ambiguous_file_changes_nothing_and_each_printed_command_works() {
    let node = NodeProcess::start(&[]);
    let file = node.files().path("it's $HOME.csv");
    let late = format!("name;n\n{}x;1.250\n", "x;1\n".repeat(5_000));
    let files: [(&[u8], &str); 12] = [
        (late.as_bytes(), r#""n":1.25}"#),
        (b"price;-a 'b'\n3,50;52.520\n", r#""-a 'b'":52.52}"#),
        (b"id,name\n1,Ay\xfee\n", "Ayşe"),
        (br#"{"total": 1, "data": {"my items": [{"a": 1}]}}"#, r#","a":1}"#),
        (b"#name,n\nAda,1\n# new,2\nBob,3\n", r##""#name":"# new""##),
        (b"Ada,\nBob,Ulm\nCy,Rome\n", r#""column1":"Ada""#),
        (b"a\tb\nx\t1\t2\n", r#""column3":2"#),
        (b"a,\"app\nversion\"\nx,1.10\n", r#""1.10""#),
        (b"a;b,c\n1;x,3\n", r#""b,c":"x,3""#),
        (b"name age\nAda 36\n", r#""age":36"#),
        (b"a,b,c\nB,\",2\nC,\",3\n", r#""c":2"#),
        (b"t.0,t.1\nx,y\n", r#"["x","y"]"#),
    ];
    for (content, wanted) in files {
        std::fs::write(&file, content).expect("writes");
        let before = node.ok(&["count", "t.c"]);
        let refused = run(
            &["import", "--drop", "--uri", &node.uri(), "--file", &file.to_string_lossy(), "--", "t.c"],
            "",
        );
        assert_eq!((refused.code, node.ok(&["count", "t.c"])), (1, before), "{}", refused.stderr);
        let mut results = Vec::new();
        for command in
            refused.stderr.lines().filter(|line| line.starts_with("  ") && !line.starts_with("  #"))
        {
            let ended = std::process::Command::new("bash").args(["-c", command]).output().expect("runs");
            // A damaged record is all that the reading as UTF-8 finds.
            assert!(ended.status.success() || command.contains("utf-8"), "{command}: {ended:?}");
            results.push(node.ok(&["export", "t.c"]));
        }
        assert!(
            results.len() > 1 && results.iter().any(|it| it.contains(wanted)),
            "{wanted}: {}",
            refused.stderr
        );
    }
    assert_eq!(
        run(&["import", "t.c", "--dry-run", "--skip-rows", "notes", "--keep-rows", "notes"], "").code,
        2
    );
}

#[test]
fn upserts_and_merges_find_documents_by_chosen_fields() {
    let node = NodeProcess::start(&[]);
    let import = |options: &str, input: &str, code, words: &str| {
        let ended =
            node.run(&["import", "t.c"].into_iter().chain(options.split(' ')).collect::<Vec<_>>(), input);
        assert!(ended.code == code && ended.stderr.contains(words), "{options}: {}", ended.stderr);
    };
    let documents = || node.ok(&["export", "t.c"]).replace('"', "").replace('\n', " ");
    import(
        "--upsert-fields k,s.n",
        "_id,k,s.n,old\n1,a,1,x\n2,a,2,x\n3,a,,x\n",
        0,
        "no index begins with k or s.n",
    );
    import("--upsert-fields k,s.n", "k,s.n,v\na,1,5\na,1,5\n", 0, "0 new, 1 changed, 1 unchanged");
    import("--mode merge --upsert-fields k,s.n", "k,s.n,PM2.5,v\na,2,$k,\na,,,7\n", 0, "2 changed");
    let three = "{_id:1,k:a,s:{n:1},v:5} {_id:2,k:a,s:{n:2},old:x,PM2.5:$k} {_id:3,k:a,old:x,v:7} ";
    assert_eq!(documents(), three);

    import("--mode merge", "k,v\na,1\n", 2, "no column \"_id\"");
    import("--mode insert --upsert-fields k", "", 2, "needs --mode");
    import("--upsert-fields s,s.n", "", 2, "overlaps");
    import("--upsert-fields k --stop-on-error", "{_id: 9, k: 'a'}\n{_id: 8}\n", 1, "record 1:");
    for (path, input) in [
        ("PM2.5", "k,PM2.5\na,1\n"),
        ("i[0].n", "k,i[0].n\na,1\n"),
        ("i.n", "{k: 'a', i: [{n: 1}]}\n"),
        ("i", "{k: 'a', i: [1, 2]}\n"),
    ] {
        for option in ["", " --dry-run", " --drop"] {
            import(&format!("--upsert-fields k,{path}{option}"), input, 1, "cannot be in a key");
        }
    }
    import("--upsert-fields _id.a --drop", "", 2, "the whole _id");
    import("--drop", "{_id: [1]}\n", 1, "cannot be of type array");
    import("--upsert-fields k,typo --drop", "{k: 'a'}\n", 1, "no record has \"typo\"");
    import("--upsert-fields k,typo --dry-run", "{k: 'a'}\n", 0, "without typo match");
    import(
        "--mode merge --upsert-fields k,typo",
        "{k: 'a'}\n",
        0,
        "without typo match documents without it: 1",
    );
    assert_eq!(documents(), three);

    import(
        "--upsert-fields k",
        "{_id: 4, k: {$gt: ''}}\n{_id: 5, k: /a/}\n{_id: 6}\n",
        0,
        "without k are inserted: 1",
    );
    assert!(documents().starts_with(three) && count(&node, "t.c") == "6");
}

#[test]
fn export_replaces_a_file_only_when_it_succeeds() {
    let node = NodeProcess::start(&[]);
    assert_eq!(node.run(&["import", "t.c"], &lines(1_500)).code, 0);
    let (file, link) = (node.files().path("old.jsonl"), node.files().path("link.jsonl"));
    std::fs::write(&file, "old").expect("writes");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).expect("is ours");
    std::os::unix::fs::symlink(&file, &link).expect("links");
    let export =
        |more: &[&str]| node.run(&[&["export", "--file", &link.to_string_lossy()], more].concat(), "");
    let fails_late = format!("{{$expr: {{$divide: [1, {{$subtract: ['$_id', {}]}}]}}}}", 1_499 * 48_271);
    for failing in [&["t.missing"][..], &["t.c", "--filter", &fails_late]] {
        assert_eq!(export(failing).code, 1, "{failing:?}");
        assert_eq!(std::fs::read_to_string(&file).expect("reads"), "old");
    }
    assert_eq!(export(&["t.c"]).code, 0);
    assert_eq!(std::fs::read_to_string(&file).expect("reads").lines().count(), 1_500);
    assert_eq!(file.metadata().expect("exists").permissions().mode() & 0o777, 0o640);
    let named = |name: &str| node.files().path(name).to_string_lossy().into_owned();
    assert_eq!(node.run(&["export", "t.c", "--file", &named("out.xlsm")], "").code, 2);
    assert!(!node.files().path("out.xlsm").exists());
    assert_eq!(node.run(&["export", "t.c", "--file", &named("out.xlsx")], "").code, 0);
    let import = node.run(&["import", "t.book", "--file", &named("out.xlsx")], "");
    assert!(import.stderr.contains("  _id: int\n1,500 documents in"), "{}", import.stderr);
    let table = node.run(&["export", "t.c", "--file", &named("OUT.CSV.GZ")], "");
    assert!(table.code == 0 && table.stderr.contains("lose some types"), "{}", table.stderr);
    let import = node.run(&["import", "t.copy", "--file", &named("OUT.CSV.GZ")], "");
    assert!(import.stderr.contains("gzip\n  _id: int\n1,500 documents in"), "{}", import.stderr);
    node.shell(&[], "db.createCollection('empty')\n");
    assert_eq!(export(&["test.empty"]).code, 0);
    assert_eq!(std::fs::read_to_string(&file).expect("reads"), "");
}

#[test]
fn an_export_that_has_lost_its_snapshot_follows_no_index() {
    let node = NodeProcess::start(&["--enable-test-commands"]);
    let documents: String = (0..1_100).map(|id| format!("{{_id: {id}, n: {}}}\n", -id)).collect();
    assert_eq!(node.run(&["import", "test.c"], &documents).code, 0);
    let failure = "{configureFailPoint: 'failCommand', mode: {times: 1}, data: {failCommands: ['getMore'], errorCode: 246}}";
    node.shell(&[], &format!("db.c.createIndex({{n: 1}})\ndb.adminCommand({failure})\n"));
    let rows =
        node.ok(&["export", "test.c", "--filter", "{n: {$lte: 0}}", "--format", "csv", "--columns", "_id"]);
    let ids: Vec<u32> = rows.lines().filter_map(|line| line.parse().ok()).collect();
    assert_eq!(ids, (100..1_100).rev().chain(0..100).collect::<Vec<_>>());
}

#[test]
fn the_commands_of_the_manual_restore_a_collection() {
    let node = NodeProcess::start(&[]);
    assert_eq!(node.run(&["import", "shop.orders"], &lines(3)).code, 0);
    let (mut section, uri) = (Section::named("An import or an export fails"), node.uri());
    assert_eq!(section.run("", &[("PSDB_URI", &uri)]).code, 0);
    assert_eq!(node.run(&["import", "shop.orders"], "{}").code, 0);
    assert_eq!(section.run("", &[("PSDB_URI", &uri)]).code, 0);
    assert_eq!(count(&node, "shop.orders"), "3");
}

#[test]
fn a_dry_run_says_what_it_has_found_and_needs_no_server() {
    let dry_run = |options: &[&str], input| run(&[&["import", "t.c", "--dry-run"], options].concat(), input);
    let input = "Sales;;\nday;price, net;count\n01/02/2024;3,50;NA\n02/02/2024;4;5\n";
    let found = dry_run(&[], input);
    assert_eq!(found.code, 0, "{}", found.stderr);
    assert!(found.stdout.starts_with("{\"day\":\"01/02/2024\",\"price, net\":3.5}\n"), "{}", found.stdout);
    for words in
        ["\";\" between cells", "  count: int\n", "see --types day:date", "see --skip-lines", "see --missing"]
    {
        assert!(found.stderr.contains(words), "{words}: {}", found.stderr);
    }
    let types = ["--types", "price, net:decimal,day:date"];
    let ambiguous = dry_run(&types, input);
    assert!(ambiguous.code == 1 && ambiguous.stderr.contains("--date-order mdy"), "{}", ambiguous.stderr);
    let given = dry_run(
        &[&types[..], &["--date-order", "mdy", "--skip-lines", "1", "--missing", "-,NA"]].concat(),
        input,
    );
    let first = r#"{"day":{"$date":"2024-01-02T00:00:00Z"},"price, net":{"$numberDecimal":"3.50"}}"#;
    assert!(
        given.stdout.starts_with(first) && !given.stderr.contains("warning"),
        "{}{}",
        given.stdout,
        given.stderr
    );
    assert_eq!(dry_run(&["--types", "other:int"], input).code, 2);
    assert_eq!(dry_run(&["--types", "day:int"], input).code, 1);
}

#[test]
fn a_configuration_without_settings_gets_a_warning() {
    let files = NodeFiles::new();
    let file = files.path("psdb.toml");
    for (text, is_empty) in
        [("", true), ("# later\n\n", true), ("[cluster]\nreplication_factor = 1\n", false)]
    {
        std::fs::write(&file, text).expect("writes");
        let checked = run(&["config", "check", &file.to_string_lossy()], "");
        assert_eq!((checked.code, checked.stderr.contains("is empty")), (0, is_empty), "{}", checked.stderr);
    }
}
