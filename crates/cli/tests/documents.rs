//! Checks that nothing points to a page or a heading that does not exist, and that the manual's index has every page.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

const INDEX: &str = "docs/README.md";

#[test]
fn every_relative_link_has_its_file_and_its_heading() {
    let mut broken = Vec::new();
    for page in files().iter().filter(|file| file.ends_with(".md")) {
        let path = root().join(page);
        for link in links(&read(&path)) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            if !target.exists() || !(anchor.is_empty() || anchors(&read(&target)).contains(anchor)) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "these links lead nowhere: {broken:#?}");
}

#[test]
fn every_path_of_a_page_exists() {
    let mut missing = Vec::new();
    for file in files() {
        for page in page_paths(&read(&root().join(&file))) {
            if !root().join(page).is_file() {
                missing.push(format!("{file}: {page}"));
            }
        }
    }
    assert!(missing.is_empty(), "these pages do not exist: {missing:#?}");
}

#[test]
fn the_index_lists_every_page() {
    let listed: Vec<_> =
        links(&read(&root().join(INDEX))).iter().map(|link| format!("docs/{link}")).collect();
    let mut pages = files();
    pages.retain(|file| file.starts_with("docs/") && file.ends_with(".md"));
    assert!(pages.iter().any(|page| page == INDEX), "git does not list {INDEX}");
    pages.retain(|page| page != INDEX && !page.starts_with("docs/decisions/") && !listed.contains(page));
    assert!(pages.is_empty(), "{INDEX} lacks these pages: {pages:#?}");
}

#[test]
fn every_connection_string_of_a_cluster_has_the_options_for_drivers() {
    let mut pages = files();
    pages.retain(|file| file.starts_with("docs/") || file == "README.md" || file.ends_with("NOTES.txt"));
    let mut count = 0;
    for page in pages {
        // PSDB's own client needs none.
        for line in read(&root().join(&page))
            .lines()
            .filter(|line| !line.contains("--uri") && !line.contains("PSDB_URI"))
        {
            let hosts =
                line.split_once("mongodb://").and_then(|(_, rest)| rest.split(['/', '`', ' ']).next());
            if hosts.is_some_and(|hosts| hosts.contains(',') || line.contains("psdb.hosts")) {
                assert!(line.contains(client::DRIVER_OPTIONS), "{page}: {line}");
                count += 1;
            }
        }
    }
    assert!(count > 0, "no connection string was recognised");
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The repository's files, with new ones. Git knows which to ignore, such as builds and installed packages.
fn files() -> Vec<String> {
    let arguments = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let output = Command::new("git").args(arguments).current_dir(root()).output().expect("git runs");
    assert!(output.status.success(), "git has failed: {}", String::from_utf8_lossy(&output.stderr));
    let listed = String::from_utf8_lossy(&output.stdout);
    listed.split('\0').filter(|file| root().join(file).is_file()).map(str::to_owned).collect()
}

/// The text of a file. A binary file has none.
fn read(path: &Path) -> String {
    String::from_utf8(std::fs::read(path).expect("a readable file")).unwrap_or_default()
}

/// The lines of Markdown outside its blocks of code.
fn prose(markdown: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    markdown.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The targets of the relative links and pictures.
fn links(markdown: &str) -> Vec<String> {
    let lines: Vec<_> = prose(markdown).collect();
    let text = lines.join("\n");
    let paragraphs = text.split("\n\n");
    let without_code: String = paragraphs.flat_map(|paragraph| paragraph.split('`').step_by(2)).collect();
    let targets = without_code.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains(':')).map(str::to_owned).collect()
}

/// The anchors of the headings, as GitHub makes them. A repeated heading gets a number.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in prose(markdown).filter(|line| line.starts_with('#')) {
        let mut name = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
        let (mut anchor, mut repeats) = (name.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    anchors
}

/// The paths of Markdown files under `docs`, wherever a text has them.
fn page_paths(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("docs/").filter_map(|(start, _)| {
        let mut words =
            text[start..].split(|letter: char| !letter.is_alphanumeric() && !"/-_.".contains(letter));
        words.next().map(|path| path.trim_end_matches('.')).filter(|path| path.ends_with(".md"))
    })
}
