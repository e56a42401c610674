//! Runs the inputs in `fuzz/corpus/backup/`. Those whose names begin with `invalid` are no intact backups.

#[path = "../../../../fuzz/checks/backup.rs"]
mod checks;

#[test]
fn every_input_of_the_fuzz_corpus_passes() {
    let corpus = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fuzz/corpus/backup"));
    for input in corpus.expect("the target has a corpus").map(|entry| entry.expect("listed")) {
        let documents = checks::run(&std::fs::read(input.path()).expect("readable"));
        assert_eq!(
            documents.is_none(),
            input.file_name().to_string_lossy().starts_with("invalid"),
            "{input:?}"
        );
    }
}
