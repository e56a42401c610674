//! Lets `server` provide the processes that run JavaScript. Without them, as in the simulator, scripts are refused.

use document::script::ScriptHost;

use super::Router;

impl Router {
    /// Allows scripts, which this host runs.
    pub fn set_script_host(&self, host: &'static dyn ScriptHost) {
        assert!(self.cluster.contexts.script_host.set(host).is_ok(), "a node has one host");
    }
}
