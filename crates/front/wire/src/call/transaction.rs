//! The fields by which a command belongs to a multi-document transaction, and the labels of its errors.

use base::{Code, Error, Result};
use protocol::reply::is_retryable_write_error;
use router::read_time::{ReadAt, TransactionStatement};

use super::Call;

/// The commands that end a transaction.
const ENDS: [&str; 2] = ["abortTransaction", "commitTransaction"];

impl Call<'_> {
    /// The command's place in a transaction. `None` if it belongs to none. Fails with `InvalidOptions` (72) if its fields
    /// contradict each other, and with `OperationNotSupportedInTransaction` (263).
    pub(crate) fn transaction(&self) -> Result<Option<TransactionStatement>> {
        let invalid = |message: &str| Err(Error::new(Code::INVALID_OPTIONS, message));
        let starts = self.generic.bool("startTransaction");
        let Some(autocommit) = self.generic.bool("autocommit") else {
            return match starts {
                Some(_) => {
                    invalid("'startTransaction' field requires 'autocommit' field to also be specified")
                }
                None => Ok(None),
            };
        };
        let Some(number) = self.generic.integer("txnNumber")? else {
            return invalid("'autocommit' field requires a transaction number to also be specified");
        };
        if self.generic.element("lsid").is_none() {
            return invalid("Transaction number requires a session ID to also be specified");
        }
        if number < 0 {
            return invalid("Transaction number cannot be negative");
        }
        if autocommit {
            return invalid("Specifying autocommit=true is not allowed.");
        }
        if starts == Some(false) {
            return invalid("Specifying startTransaction=false is not allowed.");
        }
        let statement = TransactionStatement { number, starts: starts.is_some() };
        self.check_command(statement)?;
        Ok(Some(statement))
    }

    fn check_command(&self, statement: TransactionStatement) -> Result<()> {
        let unsupported =
            |message: String| Err(Error::new(Code::OPERATION_NOT_SUPPORTED_IN_TRANSACTION, message));
        let name = self.spec.name;
        if ENDS.contains(&name) {
            return match (statement.starts, name) {
                (true, "commitTransaction") => {
                    unsupported("Cannot start a transaction with a commit".to_owned())
                }
                (true, _) => unsupported("Cannot start a transaction with an abort".to_owned()),
                _ => Ok(()),
            };
        }
        if !self.spec.transactional {
            let advice = match name {
                "count" => " Use aggregate with $count.",
                _ => "",
            };
            return unsupported(format!("Cannot run '{name}' in a multi-document transaction.{advice}"));
        }
        if matches!(self.database, "config" | "local") {
            let message =
                format!("Cannot run command against the {} database in a transaction.", self.database);
            return unsupported(message);
        }
        if self.generic.element("writeConcern").is_some() {
            let message = "writeConcern is not allowed within a multi-statement transaction";
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
        Ok(())
    }

    /// Checks the read concern of a command in a transaction. All supported levels read the transaction's snapshot.
    pub(crate) fn check_transaction_concern(
        &self,
        statement: TransactionStatement,
        level: Option<&str>,
    ) -> Result<()> {
        let message = match level {
            _ if !statement.starts => "Only the first command in a transaction may specify a readConcern",
            None | Some("local" | "majority" | "snapshot") => return Ok(()),
            Some(_) => {
                "The readConcern level must be either 'local' (default), 'majority' or 'snapshot' in order to run in a \
                 transaction"
            }
        };
        Err(Error::new(Code::INVALID_OPTIONS, message))
    }

    /// Whether the command belongs to a transaction.
    pub(crate) fn is_in_transaction(&self) -> bool {
        matches!(self.context.at, ReadAt::Transaction(_))
    }
}

/// Whether the command ends a transaction.
pub(crate) fn is_end(call: &Call<'_>) -> bool {
    ENDS.contains(&call.spec.name)
}

/// Whether the command commits a transaction.
pub(crate) fn is_commit(call: &Call<'_>) -> bool {
    call.spec.name == "commitTransaction"
}

/// The label of an error in a transaction, from which drivers derive what to repeat: the whole transaction, or only its end.
pub(crate) fn error_label(command: &str, error: &Error) -> Option<&'static str> {
    let is_end = ENDS.contains(&command);
    let is_lost = is_retryable_write_error(error.code)
        || matches!(error.code, Code::STALE_CONFIG | Code::SOCKET_EXCEPTION);
    // Only fail points produce the second code.
    let is_aborted =
        router::aborts_transaction(error) || error.code == Code::PREPARED_TRANSACTION_IN_PROGRESS;
    match (is_end, is_aborted, is_lost) {
        (_, true, _) | (false, _, true) => Some("TransientTransactionError"),
        // Whether it was committed is unknown.
        (true, _, true) => Some("RetryableWriteError"),
        _ => None,
    }
}
