//! Checks that `docs/reference/COMPATIBILITY.md` is up to date. `PSDB_UPDATE_DOCS=1` updates it.

use std::path::Path;

/// The beginning of the part that is written by hand.
const HAND_WRITTEN: &str = "\n## Functional suite\n";

#[test]
fn the_compatibility_page_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/COMPATIBILITY.md");
    let page = std::fs::read_to_string(&path).expect("the page is readable");
    let (mut generated, written) = page.split_at(page.find(HAND_WRITTEN).expect("it has this section"));
    let wanted = wire::compatibility::markdown();
    if std::env::var_os("PSDB_UPDATE_DOCS").is_some() {
        std::fs::write(&path, format!("{wanted}{written}")).expect("the page is writable");
        generated = &wanted;
    }
    assert!(
        generated == wanted,
        "docs/reference/COMPATIBILITY.md is out of date: run PSDB_UPDATE_DOCS=1 cargo test -p psdb-wire"
    );
}
