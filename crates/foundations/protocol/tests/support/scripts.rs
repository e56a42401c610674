//! Runs golden scripts. The tests of `client` and `wire` use it, too.

use std::path::Path;

/// Runs every script in `tests/scripts/<area>` with a fresh runner.
pub(crate) fn run_scripts<R: goldenscript::Runner>(area: &str, new_runner: impl Fn() -> R) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts").join(area);
    let entries = std::fs::read_dir(&directory).expect("the area has a directory");
    let mut scripts: Vec<_> = entries.map(|entry| entry.expect("readable").path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty(), "no scripts in {}", directory.display());
    for script in scripts {
        goldenscript::run(&mut new_runner(), &script)
            .unwrap_or_else(|error| panic!("{}: {error}", script.display()));
    }
}
