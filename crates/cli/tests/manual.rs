//! Runs the commands of a section of the manual as they are printed, one after the other.
//!
//! A test replaces only the example addresses and paths. Invariant: a test fails unless it has run every command of its section.

use std::collections::VecDeque;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::process::{Finished, NodeFiles, NodeProcess};

/// The commands in the `sh` blocks of a section that have not run yet.
pub(crate) struct Section {
    commands: VecDeque<String>,
    replacements: Vec<(String, String)>,
    /// The working directory of the commands.
    directory: TempDir,
}

impl Section {
    /// The section of `docs/operate/RECOVERY.md` with this heading, up to the next heading of any level.
    pub(crate) fn named(heading: &str) -> Section {
        Section::of("docs/operate/RECOVERY.md", heading)
    }

    /// The same in another document of the repository.
    pub(crate) fn of(document: &str, heading: &str) -> Section {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(document);
        let manual = std::fs::read_to_string(path).expect("the manual can be read");
        let commands = commands(&manual, heading);
        assert!(!commands.is_empty(), "the manual has no commands under the heading '{heading}'");
        Section { commands, replacements: Vec::new(), directory: TempDir::new().expect("a directory") }
    }

    /// Replaces an example address or path in the commands from now on. The longest example that matches applies.
    pub(crate) fn replace(&mut self, example: &str, actual: impl AsRef<Path>) -> &mut Section {
        self.replacements.retain(|(known, _)| known != example);
        self.replacements.push((example.to_owned(), actual.as_ref().display().to_string()));
        self.replacements.sort_by_key(|(example, _)| std::cmp::Reverse(example.len()));
        self
    }

    /// The next command, for a test that runs it in its own way.
    pub(crate) fn next_command(&mut self) -> String {
        let printed = self.commands.pop_front().expect("the section has another command");
        let (mut rest, mut command) = (printed.as_str(), String::new());
        while let Some(first) = rest.chars().next() {
            let found = self.replacements.iter().find(|(example, _)| rest.starts_with(example));
            match found {
                Some((_, actual)) => command.push_str(actual),
                None => command.push(first),
            }
            rest = &rest[found.map_or(first.len_utf8(), |(example, _)| example.len())..];
        }
        command
    }

    /// Runs the next command in a shell, with this standard input and these environment variables.
    pub(crate) fn run(&mut self, input: &str, environment: &[(&str, &str)]) -> Finished {
        let programs = Path::new(env!("CARGO_BIN_EXE_psdb")).parent().expect("the program is in a folder");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(self.next_command()).current_dir(self.directory.path());
        shell.env("PATH", path).envs(environment.iter().copied());
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = shell.spawn().expect("the shell starts");
        // A command that reads no input may have ended.
        let _ = child.stdin.take().expect("a pipe").write_all(input.as_bytes());
        let output = child.wait_with_output().expect("the shell ends");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let code = output.status.code().unwrap_or(-1);
        Finished { code, stdout: text(&output.stdout), stderr: text(&output.stderr) }
    }

    /// Runs the next command, which must succeed, and returns its standard output.
    pub(crate) fn ok(&mut self) -> String {
        let printed = self.commands.front().cloned().unwrap_or_default();
        let finished = self.run("", &[]);
        assert_eq!(finished.code, 0, "{printed}: {}{}", finished.stdout, finished.stderr);
        finished.stdout
    }

    /// Runs the next command, which must be `psdb start` with `--data`, on these files. Without `--listen`, the node takes a free port.
    pub(crate) fn start(&mut self, files: &NodeFiles) -> NodeProcess {
        let command = self.next_command();
        let words: Vec<&str> = command.split_whitespace().collect();
        let mut options =
            words.strip_prefix(&["psdb", "start"]).expect("a command that starts a node").to_vec();
        let data = options.iter().position(|word| *word == "--data").expect("it names a directory");
        options.drain(data..data + 2);
        NodeProcess::start_in(files, &options)
    }
}

impl Drop for Section {
    fn drop(&mut self) {
        assert!(std::thread::panicking() || self.commands.is_empty(), "not run: {:?}", self.commands);
    }
}

/// The commands under a heading, without their comments.
fn commands(manual: &str, heading: &str) -> VecDeque<String> {
    let (mut is_inside, mut block, mut commands) = (false, None, VecDeque::new());
    for line in manual.replace("\\\n", " ").lines() {
        match (line.strip_prefix("```"), &block) {
            (Some(language), None) => block = Some(language == "sh"),
            (Some(_), Some(_)) => block = None,
            (None, None) if line.starts_with('#') => {
                is_inside = line.trim_start_matches('#').trim() == heading
            }
            (None, Some(true)) if is_inside => {
                let command = line.split(" # ").next().unwrap_or_default().trim();
                commands
                    .extend((!command.is_empty() && !command.starts_with('#')).then(|| command.to_owned()));
            }
            (None, _) => {}
        }
    }
    commands
}

#[test]
fn a_section_runs_its_own_commands_with_the_examples_replaced() {
    let manual = "# A\n```sh\nfalse\n```\n## B\n```text\nfalse\n```\n```sh\n# first\necho ./d1 ./d10 # why\n\
                  psdb start --data ./d1 \\\n --name first\npsdb status\n```\n## C\n```sh\nfalse\n```\n";
    let directory = TempDir::new().expect("a directory");
    let mut section = Section { commands: commands(manual, "B"), replacements: Vec::new(), directory };
    section.replace("./d1", "./d10").replace("./d10", "ten");
    assert_eq!(section.ok(), "./d10 ten\n");
    let node = section.start(&NodeFiles::new());
    assert!(section.run("", &[("PSDB_URI", &node.uri())]).stdout.contains("first"));
    let mut nodes = Section::of("docs/operate/SCALING.md", "Shrink");
    assert_eq!(nodes.next_command(), "psdb node drain n7 n8 n9");
    nodes.commands.clear();
}
