//! Tells the user of a client about commands that take long, so that it can say what it waits for.
//!
//! An observer never delays a command or changes its result.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use document::RawDoc;
use futures::future::BoxFuture;

/// How long a command runs before it counts as slow, including the time to connect and retries.
const SLOW_AFTER: Duration = Duration::from_secs(2);

/// A command that has had no reply for two seconds.
#[derive(Clone, Debug)]
pub struct SlowCommand {
    /// The name of the command.
    pub name: String,
    /// Its database.
    pub database: String,
    /// The text that follows its name, which usually is a collection.
    pub subject: Option<String>,
}

/// A function that is called for each slow command. Its future runs until the command ends.
#[derive(Clone)]
pub struct WaitObserver(pub Arc<dyn Fn(SlowCommand) -> BoxFuture<'static, ()> + Send + Sync>);

impl fmt::Debug for WaitObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WaitObserver")
    }
}

impl PartialEq for WaitObserver {
    fn eq(&self, other: &WaitObserver) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Awaits the `reply` to `command`, and runs the observer beside it if that takes long.
pub(crate) async fn observed<T>(
    observer: Option<&WaitObserver>,
    database: &str,
    command: RawDoc<'_>,
    mut reply: Pin<&mut (dyn Future<Output = T> + Send + '_)>,
) -> T {
    let Some(WaitObserver(observe)) = observer else { return reply.await };
    if let Ok(reply) = tokio::time::timeout(SLOW_AFTER, &mut reply).await {
        return reply;
    }
    let (name, subject) = match command.iter().next() {
        Some((name, value)) => (name.to_owned(), value.as_str().map(str::to_owned)),
        None => Default::default(),
    };
    tokio::select! {
        biased;
        reply = &mut reply => return reply,
        () = observe(SlowCommand { name, database: database.to_owned(), subject }) => {}
    }
    reply.await
}
