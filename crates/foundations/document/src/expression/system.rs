//! The system variables whose values depend on the command: `$$NOW`, `$$CLUSTER_TIME` and `$$USER_ROLES`.
//!
//! The node of the client defines them like the variables of `let`, so that they are the same for all statements, shards
//! and batches of a command. Clients cannot define them, because their own names begin with a lowercase letter.

use std::sync::LazyLock;

use base::Timestamp;
use bson::{Bson, doc};
use memchr::memmem::Finder;

use crate::context::{EvalContext, Variables};

const NOW: &str = "NOW";
const CLUSTER_TIME: &str = "CLUSTER_TIME";
const USER_ROLES: &str = "USER_ROLES";

/// Whether an encoded command may refer to one of these variables. Most commands do not, and need not define them.
pub fn refers_to_system_variables(command: &[u8]) -> bool {
    static PREFIX: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"$$"));
    // One search is cheaper than an iterator, which copies the finder.
    PREFIX.find(command).is_some()
        && PREFIX.find_iter(command).filter_map(|position| command.get(position + 2..)).any(|name| {
            [NOW, CLUSTER_TIME, USER_ROLES].iter().any(|known| name.starts_with(known.as_bytes()))
        })
}

impl Variables {
    /// Defines the system variables with the times of `cx`, unless they are defined already. A role is its database and
    /// its name.
    pub fn define_system<'a>(
        &mut self,
        cx: &EvalContext,
        roles: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) {
        if self.contains(NOW) {
            return;
        }
        let Timestamp { seconds: time, counter: increment } = cx.cluster_time;
        self.insert(NOW, Bson::DateTime(cx.now));
        self.insert(CLUSTER_TIME, Bson::Timestamp(bson::Timestamp { time, increment }));
        let describe =
            |(database, name)| doc! { "_id": format!("{database}.{name}"), "role": name, "db": database };
        self.insert(USER_ROLES, roles.into_iter().map(describe).collect());
    }

    /// The variables with which the pipeline of a view is checked, before any user reads it.
    pub fn of_view_definition() -> Variables {
        let mut variables = Variables::default();
        variables.declare(USER_ROLES);
        variables
    }
}
