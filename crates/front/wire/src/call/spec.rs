//! What a command declares: its fields, what it needs to be allowed, whether it is audited, and the function that runs a [`Call`] of it.

use access::audit_filter::DataAccess;
use access::{Action, Authority};
use base::Result;
use futures::future::BoxFuture;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;

use super::Call;
use crate::request::fields::Field;

/// The specification of a command.
pub(crate) struct Spec {
    /// Its name.
    pub(crate) name: &'static str,
    /// Alternative names that clients use.
    pub(crate) aliases: &'static [&'static str],
    /// What it does, for `listCommands` and the documentation.
    pub(crate) summary: &'static str,
    /// Its fields, without those that every command has.
    pub(crate) fields: &'static [Field],
    /// Whether unknown fields are ignored, as MongoDB does for this command.
    pub(crate) any_fields: bool,
    /// Whether it can only run against the admin database.
    pub(crate) admin_only: bool,
    /// Whether it changes data or metadata.
    pub(crate) writes: bool,
    /// Whether it can have a `txnNumber`.
    pub(crate) retryable: bool,
    /// Whether it can be a statement of a multi-document transaction.
    pub(crate) transactional: bool,
    /// Whether it can have the read concern `snapshot`.
    pub(crate) reads_snapshots: bool,
    /// Whether it belongs to API version 1.
    pub(crate) api_v1: bool,
    /// Whether it exists only if test commands are enabled.
    pub(crate) test_only: bool,
    /// What a client needs to be allowed to run it.
    pub(crate) needs: Needs,
    /// Whether the audit log records it.
    pub(crate) audit: Audit,
    /// The counter in `opcounters` that counts it.
    pub(crate) op_counter: OpCounter,
    /// The latency histogram that it is recorded in.
    pub(crate) latency: LatencyKind,
    /// The function that runs it.
    pub(crate) run: CommandFn,
}

/// The counter in `opcounters` that counts a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpCounter {
    /// `command`
    Command,
    /// `query`
    Query,
    /// `getmore`
    GetMore,
    /// `insert`, `update` or `delete`, once for each statement.
    ByStatement,
}

/// What a command needs to be allowed.
#[derive(Clone, Copy)]
pub(crate) enum Needs {
    /// Not declared: the command is refused to everyone. A test fails if the table has such a command.
    Undeclared,
    /// Nothing. Clients run it before they sign in.
    Nothing,
    /// Only that a user is signed in.
    SignIn,
    /// An action on the cluster.
    Cluster(Action),
    /// An action on the command's database.
    Database(Action),
    /// An action on the collection that the first field names.
    Collection(Action),
    /// An action on the collection whose full name is in the first field.
    FullNamespace(Action),
    /// What this function decides by the arguments. It fails like the command if they are not valid.
    Rule(fn(&Call<'_>, &Authority) -> Result<bool>),
}

/// Whether the audit log records a command that was allowed.
#[derive(Clone, Copy)]
pub(crate) enum Audit {
    /// Not declared: it is always recorded. A test fails if the table has such a command.
    Undeclared,
    /// It shows state, or concerns only its own client. Signing in has events of its own.
    Never,
    /// It administers the cluster, changes a definition, or belongs to a backup.
    Always,
    /// It does so with some arguments.
    When(fn(&Call<'_>) -> bool),
    /// It reads or writes the documents that this function names, and the node's filter decides.
    Data(fn(&Call<'_>) -> Vec<DataAccess>),
}

/// The function that runs a command.
#[derive(Clone, Copy)]
pub(crate) enum CommandFn {
    /// For commands that never wait.
    Sync(fn(&Call<'_>) -> Result<Reply>),
    /// For commands that use the router.
    Async(for<'c, 'a> fn(&'c Call<'a>) -> BoxFuture<'c, Result<Reply>>),
}

impl Spec {
    /// A command that never waits and does not access data.
    pub(crate) const fn sync(
        name: &'static str,
        summary: &'static str,
        run: fn(&Call<'_>) -> Result<Reply>,
    ) -> Spec {
        Spec::new(name, summary, CommandFn::Sync(run))
    }

    /// A command that uses the router.
    pub(crate) const fn asynchronous(
        name: &'static str,
        summary: &'static str,
        run: for<'c, 'a> fn(&'c Call<'a>) -> BoxFuture<'c, Result<Reply>>,
    ) -> Spec {
        Spec::new(name, summary, CommandFn::Async(run))
    }

    const fn new(name: &'static str, summary: &'static str, run: CommandFn) -> Spec {
        Spec {
            name,
            aliases: &[],
            summary,
            fields: &[],
            any_fields: false,
            admin_only: false,
            writes: false,
            retryable: false,
            transactional: false,
            reads_snapshots: false,
            api_v1: false,
            test_only: false,
            needs: Needs::Undeclared,
            audit: Audit::Undeclared,
            op_counter: OpCounter::Command,
            latency: LatencyKind::Command,
            run,
        }
    }

    /// Whether it shows that an application still uses this node (`crate::serving::planned_stop`).
    pub(crate) fn is_work(&self) -> bool {
        matches!(self.latency, LatencyKind::Read | LatencyKind::Write)
            || matches!(self.name, "commitTransaction" | "abortTransaction")
    }
}
