//! The router's operations as traits, so that callers such as `wire` can be tested with another implementation.
//!
//! Each file has one trait and its implementation for [`crate::Router`], which chooses the role that does the work.
//!
//! The futures are boxed. Each crate that awaits the future of an `async` function compiles it again, and these
//! futures contain the whole router. The methods box them without `async_trait`: its bounds on lifetimes make the compiler prove
//! again for each signature that the router is `Sync`, which was four fifths of the time to check this crate.

/// Declares a part of [`Backend`]. The bodies of its methods are not defaults, but the implementation for [`crate::Router`].
macro_rules! backend_part {
    ($(#[$attribute:meta])* pub trait $part:ident {
        $($(#[$doc:meta])* fn $method:ident $(<$life:lifetime>)? ($($parameter:tt)*) $(-> $result:ty)? $body:block)*
    }) => {
        $(#[$attribute])*
        pub trait $part: Send + Sync + 'static {
            $($(#[$doc])* fn $method $(<$life>)? ($($parameter)*) $(-> $result)?;)*
        }

        impl $part for Router {
            $(fn $method $(<$life>)? ($($parameter)*) $(-> $result)? $body)*
        }
    };
}

mod access;
mod backup;
mod cluster;
mod cursors;
mod definitions;
mod execution;
mod history;
mod monitoring;
mod reads;
mod sharding;
mod transactions;
mod writes;

pub use access::AccessBackend;
pub use backup::BackupBackend;
pub use cluster::ClusterBackend;
pub use cursors::CursorBackend;
pub use definitions::DefinitionBackend;
pub use execution::ExecutionBackend;
pub use history::HistoryBackend;
pub use monitoring::MonitoringBackend;
pub use reads::ReadBackend;
pub use sharding::ShardingBackend;
pub use transactions::TransactionBackend;
pub use writes::WriteBackend;

/// The operations that client commands use. Errors are for the client.
pub trait Backend:
    ExecutionBackend
    + ReadBackend
    + WriteBackend
    + CursorBackend
    + TransactionBackend
    + DefinitionBackend
    + ShardingBackend
    + ClusterBackend
    + AccessBackend
    + BackupBackend
    + HistoryBackend
    + MonitoringBackend
{
}

impl<T> Backend for T where
    T: ExecutionBackend
        + ReadBackend
        + WriteBackend
        + CursorBackend
        + TransactionBackend
        + DefinitionBackend
        + ShardingBackend
        + ClusterBackend
        + AccessBackend
        + BackupBackend
        + HistoryBackend
        + MonitoringBackend
{
}
