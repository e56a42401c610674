//! `psdb completions`, `psdb man` and the overview in `psdb --help`. All are generated from the table of subcommands.

use crate::failure::Failure;
use crate::output;

/// The headings of the overview, each with its first subcommand.
const GROUPS: [(&str, &str); 7] = [
    ("Run a database", "start"),
    ("Documents", "shell"),
    ("Keys and values", "put"),
    ("Load, save and measure", "backup"),
    ("Administer a cluster", "status"),
    ("Users and roles", "user"),
    ("Help", "completions"),
];

/// Print a script that completes psdb's commands and options in a shell.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    source <(psdb completions bash)\n  \
    psdb completions zsh > ~/.zfunc/_psdb\n  \
    psdb completions fish > ~/.config/fish/completions/psdb.fish")]
pub(super) struct Completions {
    /// The shell.
    shell: clap_complete::Shell,
}

pub(super) fn completions(arguments: &Completions, mut program: clap::Command) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut program, "psdb", &mut script);
    output::say(String::from_utf8_lossy(&script))
}

/// The program with a help that groups its subcommands by task.
pub(super) fn with_overview(program: clap::Command) -> clap::Command {
    let mut overview = String::new();
    for command in program.get_subcommands() {
        let name = command.get_name();
        if let Some((heading, _)) = GROUPS.iter().find(|(_, first)| *first == name) {
            overview.push_str(&format!("\n{heading}:\n"));
        }
        let about = about(command);
        overview.push_str(&format!("  {name:12} {}\n", about.split(". ").next().unwrap_or_default()));
    }
    program.help_template(format!(
        "{{about}}\n\nUsage: {{usage}}\n{overview}\nOptions:\n{{options}}{{after-help}}\n"
    ))
}

/// Prints the help of all subcommands in the format of `man`.
pub(super) fn page(program: clap::Command) -> Result<(), Failure> {
    let mut program = program.disable_help_subcommand(true).term_width(72);
    program.build();
    output::say(format!(".TH PSDB 1\n.SH NAME\npsdb \\- {}", about(&program)))?;
    section("psdb", &mut program)
}

fn section(title: &str, command: &mut clap::Command) -> Result<(), Failure> {
    output::say(format!(".SH {}\n.nf", title.to_uppercase()))?;
    for line in command.render_help().to_string().lines() {
        // `\&` keeps a line that begins with a dot from being a request.
        output::say(format!("\\&{}", line.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq")))?;
    }
    output::say(".fi")?;
    command
        .get_subcommands_mut()
        .try_for_each(|inner| section(&format!("{title} {}", inner.get_name()), inner))
}

fn about(command: &clap::Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}
