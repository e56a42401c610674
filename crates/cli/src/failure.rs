//! The error type of the command line: a message and an exit code.
//!
//! Every subcommand returns it, and `cli::main` prints it. Exit codes: 0 success; 1 refused or not found; 2 wrong usage
//! (also from clap); 3 no server answered; 130 stopped by a signal.

use std::fmt::Display;

use client::ClientError;

/// A failure that ends a subcommand.
#[derive(Debug)]
pub struct Failure {
    /// The message for standard error. Empty when there is nothing to report, as when the reader closed the output.
    pub message: String,
    /// The exit code.
    pub exit_code: u8,
}

impl Failure {
    /// The server refused the request, or something was not found or invalid.
    pub fn refused(message: impl Display) -> Failure {
        Failure { message: message.to_string(), exit_code: 1 }
    }

    /// The arguments are wrong.
    pub fn usage(message: impl Display) -> Failure {
        Failure { message: message.to_string(), exit_code: 2 }
    }

    /// No server answered.
    pub fn unreachable(message: impl Display) -> Failure {
        Failure { message: message.to_string(), exit_code: 3 }
    }

    /// A signal has stopped the work. The exit code is the one that a shell gives to a process that Ctrl-C has ended.
    pub fn interrupted(message: impl Display) -> Failure {
        Failure { message: message.to_string(), exit_code: 130 }
    }

    /// Puts `context` and ": " before the message, if there is one.
    #[must_use]
    pub fn context(self, context: impl Display) -> Failure {
        if self.message.is_empty() {
            return self;
        }
        Failure { message: format!("{context}: {}", self.message), ..self }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        match error.kind() {
            // The reader has closed the output, as in `psdb find ... | head`.
            std::io::ErrorKind::BrokenPipe => Failure { message: String::new(), exit_code: 0 },
            _ => Failure::refused(error),
        }
    }
}

impl From<server::Failure> for Failure {
    fn from(failure: server::Failure) -> Failure {
        Failure { message: failure.to_string(), exit_code: failure.exit_code() }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        match &error {
            ClientError::Refused(refusal) if refusal.message.ends_with("requires authentication") => {
                Failure::refused(format!("{error}. Sign in with --username NAME"))
            }
            ClientError::Refused(_) => Failure::refused(error),
            ClientError::Invalid(_) => Failure::usage(error),
            // Only if nothing listens at the address.
            ClientError::Unreachable(reason) if reason.contains("Connection refused") => {
                Failure::unreachable(format!("{error}. Is it running? Start one with: psdb start --data DIR"))
            }
            ClientError::Lost(_) | ClientError::Unreachable(_) => Failure::unreachable(error),
        }
    }
}
