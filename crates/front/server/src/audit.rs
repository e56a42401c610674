//! Opens the audit log, warns if it fails, and opens it again on SIGHUP and SIGUSR1, so that log rotation can rename it.

use std::sync::Arc;
use std::time::Duration;

use access::audit::AuditLog;
use tokio::signal::unix::{SignalKind, signal};

use crate::Failure;
use crate::options::Settings;
use crate::warnings::Warnings;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Opens the audit log, if there is one.
pub(crate) fn open(settings: &Settings) -> Result<Option<AuditLog>, Failure> {
    let Some(path) = &settings.audit_log else { return Ok(None) };
    let opened = AuditLog::open(path, settings.access.is_audit_required);
    opened.map(Some).map_err(|error| {
        Failure::Options(format!("the audit log {} cannot be written: {error}", path.display()))
    })
}

/// Handles SIGHUP, and SIGUSR1 as `mongod` does, until the task is aborted.
pub(crate) async fn reopen_on_signals(log: AuditLog) {
    let follow = async |kind| match signal(kind) {
        Ok(mut signals) => {
            while signals.recv().await.is_some() {
                log.reopen();
            }
        }
        Err(error) => tracing::warn!(%error, "cannot handle signals: only logRotate rotates the audit log"),
    };
    tokio::join!(follow(SignalKind::hangup()), follow(SignalKind::user_defined1()));
}

/// Keeps a warning while lines cannot be written, and after a rotation has failed.
pub(crate) async fn watch(log: AuditLog, warnings: Arc<Warnings>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if log.is_behind() {
            warnings.set("audit log", "the audit log cannot be written: its disk is full, slow or broken");
        } else {
            warnings.clear("audit log");
        }
        match log.rotation_error() {
            Some(error) => warnings.set("audit rotation", error),
            None => warnings.clear("audit rotation"),
        }
    }
}

/// Waits until all lines are written.
pub(crate) async fn flush(log: AuditLog) {
    // Fails only if the runtime is shutting down.
    let _ = tokio::task::spawn_blocking(move || log.flush()).await;
}
