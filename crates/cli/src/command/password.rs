//! Asks for a password: on the terminal without echo, or on standard input. Never in the arguments, which everyone on the
//! machine can see.

use std::io::{BufRead, IsTerminal, Stdin};

use access::passwords;

use crate::connection::ask_secret;
use crate::failure::Failure;
use crate::output;

/// How the password is given.
#[derive(clap::Args)]
pub(super) struct Source {
    /// Read the password from the first line of standard input. Otherwise the terminal asks for it.
    #[arg(long)]
    password_stdin: bool,
}

impl Source {
    /// The new password of a user.
    pub(super) fn read(&self, user: &str) -> Result<String, Failure> {
        let password = match (self.password_stdin, std::io::stdin().is_terminal()) {
            (true, _) => read_line(std::io::stdin())?,
            (false, true) => ask_twice(user)?,
            (false, false) => {
                let message = "there is no terminal to ask for the password; give it on standard input with --password-stdin";
                return Err(Failure::usage(message));
            }
        };
        if password.is_empty() {
            return Err(Failure::usage("the password is empty"));
        }
        if passwords::is_trivial(user, &password) {
            output::warn(format!("psdb: warning: {}", passwords::TRIVIAL_WARNING));
        }
        Ok(password)
    }
}

fn ask_twice(user: &str) -> Result<String, Failure> {
    let password = ask_secret(&format!("New password for {user}: "))?;
    match ask_secret("The same again: ")? == password {
        true => Ok(password),
        false => Err(Failure::usage("the passwords differ")),
    }
}

fn read_line(input: Stdin) -> Result<String, Failure> {
    let mut line = String::new();
    input.lock().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
