//! Runs the inputs in `fuzz/corpus/<target>/`. Those whose names begin with `invalid` have no documents.

#[path = "../../../../fuzz/checks/import.rs"]
mod checks;

#[test]
fn every_input_of_the_fuzz_corpus_passes() {
    for target in ["csv", "json", "zip", "xlsx"] {
        let corpus =
            std::fs::read_dir(format!("{}/../../../fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR")));
        for input in corpus.expect("the target has a corpus").map(|entry| entry.expect("listed")) {
            let documents = checks::run(target, &std::fs::read(input.path()).expect("readable"));
            assert_eq!(
                documents == 0,
                input.file_name().to_string_lossy().starts_with("invalid"),
                "{input:?}"
            );
        }
    }
}
