//! Checks the structure of the workspace: the dependencies between crates, and rules for every source file.
//!
//! A crate may only depend on crates that are before it in `members` of the root manifest, even in its tests. The crates of a
//! layer stand together there, so layers depend one way too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use toml::Table;

const LINES_MAX: usize = 800;
const LONGER_FILE_REASON: &str = "Longer than 800 lines because";

#[test]
fn every_crate_depends_only_on_crates_above_it() {
    let members = members();
    for (position, member) in members.iter().enumerate() {
        let manifest = table(&root().join(member).join("Cargo.toml"));
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let dependencies = manifest.get(section).and_then(|section| section.as_table());
            for dependency in dependencies.into_iter().flat_map(Table::keys) {
                let Some(other) = members.iter().position(|path| path.rsplit('/').next() == Some(dependency))
                else {
                    continue;
                };
                assert!(
                    other < position,
                    "{member}/Cargo.toml [{section}]: {dependency} is not above {member} in the root manifest",
                );
            }
        }
    }
}

#[test]
fn the_architecture_lists_the_crates_layer_by_layer() {
    let members = members();
    let crates: Vec<_> = members.iter().filter_map(|member| member.strip_prefix("crates/")).collect();
    let mut layers: Vec<_> = crates.iter().filter_map(|path| path.split('/').next()).collect();
    layers.dedup();
    assert_eq!(layers.len(), BTreeSet::from_iter(&layers).len(), "a layer is interrupted: {layers:?}");

    let page = std::fs::read_to_string(root().join("ARCHITECTURE.md")).expect("a readable page");
    let rows = page.lines().filter(|line| line.starts_with("| [`"));
    let listed: Vec<_> = rows.filter_map(|row| row.split_once("](crates/")?.1.split(')').next()).collect();
    assert_eq!(listed, crates);
}

#[test]
fn every_package_is_named_after_its_folder_and_embeds_only_its_own_files() {
    for member in members().iter().filter(|member| member.starts_with("crates/")) {
        let folder = root().join(member).canonicalize().expect("a crate's folder");
        let name = format!("psdb-{}", member.rsplit('/').next().expect("a folder"));
        assert_eq!(table(&folder.join("Cargo.toml"))["package"]["name"].as_str(), Some(&*name));
        for path in source_files(&folder.join("src")) {
            let text = std::fs::read_to_string(&path).expect("a readable source file");
            for embedding in
                ["include_bytes!(", "include_str!("].iter().flat_map(|call| text.split(call).skip(1))
            {
                let embedded = path.with_file_name(embedding.split('"').nth(1).expect("a literal path"));
                let embedded = embedded.canonicalize().expect("an embedded file");
                assert!(
                    embedded.starts_with(&folder),
                    "a package of {name} would lack {}",
                    embedded.display()
                );
            }
        }
    }
}

#[test]
fn only_the_conversion_uses_the_library_of_the_first_store() {
    let uses = |member: &String| {
        let manifest = std::fs::read_to_string(root().join(member).join("Cargo.toml"));
        manifest.expect("a readable manifest").contains("lsm-tree")
    };
    assert_eq!(Vec::from_iter(members().into_iter().filter(uses)), ["crates/storage/conversion"]);
}

#[test]
fn a_packaged_build_has_overflow_checks() {
    let manifest = table(&root().join("Cargo.toml"));
    assert_eq!(
        manifest["package"]["name"].as_str(),
        Some("psdb"),
        "only a package's own profiles are packaged"
    );
    assert_eq!(manifest["profile"]["release"]["overflow-checks"].as_bool(), Some(true));
}

#[test]
fn every_source_file_starts_with_its_purpose_and_is_short() {
    for member in members() {
        for path in source_files(&root().join(&member).join("src")) {
            let text = std::fs::read_to_string(&path).expect("a readable source file");
            let name = path.display();
            assert!(text.starts_with("//!"), "{name} does not open with a //! comment");
            let lines = text.lines().count();
            assert!(
                lines <= LINES_MAX || text.contains(LONGER_FILE_REASON),
                "{name} has {lines} lines; split it, or say \"{LONGER_FILE_REASON} ...\" at its top",
            );
        }
    }
}

#[test]
fn no_source_file_has_unfinished_work_or_disables_assertions() {
    // Built at run time, so that this file does not contain the words.
    let banned = [
        ["debug_", "assert!"],
        ["debug_", "assert_"],
        ["to", "do!("],
        ["unimple", "mented!("],
        ["TO", "DO"],
        ["FIX", "ME"],
    ];
    for member in members() {
        for path in source_files(&root().join(&member).join("src")) {
            let text = std::fs::read_to_string(&path).expect("a readable source file");
            for word in banned.map(|halves| halves.concat()) {
                assert!(!text.contains(&word), "{} contains {word}", path.display());
            }
        }
    }
}

#[test]
fn no_comment_only_refers_to_that_of_its_module() {
    // Built at run time, so that this file does not contain the words.
    let reference = ["See the module's", "comment"].join(" ");
    for path in source_files(&root().join("crates")) {
        let text = std::fs::read_to_string(&path).expect("a readable source file");
        assert!(!text.contains(&reference), "{} has \"{reference}\": say what the item is", path.display());
    }
}

/// Tests may have bare numbers, because they pin what a client sees.
#[test]
fn every_error_code_is_a_constant_that_is_defined_once() {
    let mut defined = BTreeSet::new();
    for member in members().iter().filter(|member| member.starts_with("crates/")) {
        let folder = root().join(member).join("src");
        for path in source_files(&folder).iter().filter(|path| !path.starts_with(folder.join("tests"))) {
            let text = std::fs::read_to_string(path).expect("a readable source file");
            for line in text.lines().take_while(|line| *line != "mod tests {") {
                let Some(number) = error_code_in(line) else { continue };
                let place = format!("{}: {}", path.display(), line.trim());
                assert!(
                    line.contains(": Code = Code(") || path.ends_with("base/src/error.rs"),
                    "name the code in {place}"
                );
                assert!(defined.insert(number), "another constant has the code in {place}");
            }
        }
    }
    assert!(defined.contains(&11_000) && defined.contains(&15_958), "the definitions were not recognised");
}

/// The number in `Code(15_958)`, or in a row of the tables of `base::error`.
fn error_code_in(line: &str) -> Option<u32> {
    let number = |text: &str| {
        let digits = text.split(|c: char| !c.is_ascii_digit() && c != '_').next()?;
        digits.replace('_', "").parse::<u32>().ok()
    };
    let (name, value) = line.trim().split_once(" = ").unwrap_or_default();
    if name.starts_with(char::is_uppercase) && name == name.to_uppercase() && value.ends_with(';') {
        return number(value);
    }
    line.split("Code(").skip(1).find_map(number)
}

#[test]
fn the_coordinator_reaches_shards_only_through_its_dispatcher() {
    let folder = root().join("crates/cluster/coordinator/src");
    let rules: [(&str, &[&str]); 2] = [
        ("ShardClient", &["dispatch", "coordinator.rs"]),
        // These address nodes, not shards.
        ("PeerRequest", &["read_times.rs", "changes", "statistics/indexes.rs"]),
    ];
    for path in source_files(&folder) {
        let text = std::fs::read_to_string(&path).expect("a readable source file");
        for (name, users) in rules {
            let may_use = users.iter().any(|user| path.starts_with(folder.join(user)));
            assert!(may_use || !text.contains(name), "{} uses {name}, not the dispatcher", path.display());
        }
    }
}

pub(crate) fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The directories of the workspace's crates that have a `src`, in the order of the root manifest.
pub(crate) fn members() -> Vec<String> {
    let manifest = table(&root().join("Cargo.toml"));
    let members = manifest["workspace"]["members"].as_array().expect("members is an array");
    let paths = members.iter().map(|path| path.as_str().expect("a path").to_owned());
    paths.filter(|path| root().join(path).join("src").is_dir()).collect()
}

fn table(path: &Path) -> Table {
    let text = std::fs::read_to_string(path).expect("a readable manifest");
    text.parse().expect("a manifest is TOML")
}

fn source_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).expect("a readable directory") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            files.extend(source_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}
