//! Gives a node its pool of processes for JavaScript, if its settings allow scripts.

use std::sync::Arc;

use base::MemoryBudget;
use router::Router;
use script::{Pool, PoolOptions};

use crate::options::Settings;

/// Must be called before the router gets requests. Like the memory budget, the pool is never freed.
pub(crate) fn host(router: &Arc<Router>, settings: &Settings, memory: MemoryBudget) {
    if settings.javascript {
        let pool = Pool::new(PoolOptions { memory, has_users: settings.auth });
        router.set_script_host(Box::leak(Box::new(pool)));
    }
}
