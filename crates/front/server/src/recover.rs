//! `psdb recover`: opens the directories of stopped survivors, plans their recovery, and replaces their data.
//!
//! The crate `recovery` has the rules, and `cli` prints. Invariants: no directory is changed while a member of the cluster answers.
//! Each directory has all of its old data or all of the new, also after kill -9, and the same command then continues with the
//! same plan.

use std::io::{BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::{Entropy, NodeId};
use recovery::{Member, Plan, Purpose, Report, SpareCatalog, Survivor};
use rpc::Security;
use storage::DataDirectory;
use tls::NodeTls;

use crate::certificates::now_s;
use crate::key_source::{KeySource, master_keys};
use crate::node::rebuild::{FENCED_FILE, SUCCESSOR_FILE};
use crate::stopped::{self, StoppedNode};
use crate::{Failure, OsEntropy, address_book};

/// The saved file with the reports of the last plan that the directory began to follow.
const REPORTS: &str = "recovery";
/// How long a member has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Free space that must remain besides the new data.
const SPARE_BYTES: u64 = 64 << 20;

/// A planned recovery. It holds the locks of its directories.
pub struct Recovery {
    plan: Plan,
    reports: Vec<Report>,
    /// The directories that have not followed the plan yet.
    pending: Vec<StoppedNode>,
}

impl Recovery {
    /// Writes the reports of stopped nodes to a file that only its owner can read. Returns whether it has the logs of witnesses.
    pub fn write_report(data: &[PathBuf], keys: Option<&KeySource>, file: &Path) -> Result<bool, Failure> {
        let (_locked, reports) = open_all(data, keys)?;
        let mut options = std::fs::File::options();
        let created = options.write(true).create_new(true).mode(0o600).open(file);
        let written = created.and_then(|file| {
            let mut out = BufWriter::new(&file);
            Report::write(&reports, &mut out).map_err(|fault| std::io::Error::other(fault.message))?;
            out.flush()?;
            file.sync_all().map(|()| reports.iter().any(Report::has_entries))
        });
        written
            .map_err(|error| Failure::Start(format!("cannot create the report {}: {error}", file.display())))
    }

    /// Plans the recovery of the nodes with the directories `data`. If there are survivors on other machines, `files` has the
    /// reports of all survivors. Fails if a member answers.
    pub async fn plan(
        data: &[PathBuf],
        keys: Option<&KeySource>,
        files: &[PathBuf],
    ) -> Result<Recovery, Failure> {
        let (nodes, own) = open_all(data, keys)?;
        let reports = match files {
            [] => interrupted(&nodes, &own)?.unwrap_or_else(|| own.clone()),
            files => files.iter().map(|file| read_reports(file)).collect::<Result<Vec<_>, _>>()?.concat(),
        };
        let plan = Plan::new(&reports, Purpose::Recover, Default::default()).map_err(Failure::Start)?;
        let mut pending = Vec::new();
        for (node, own) in nodes.into_iter().zip(&own).filter(|(_, own)| !plan.was_followed_by(own)) {
            if !reports.iter().any(|report| report.is_same_as(own)) {
                return Err(Failure::Start(format!(
                    "no report describes {} as it is now. Write a new one with --report while the node is stopped, and give \
                     the reports of all survivors, this one included, to each of them",
                    node.directory.path().display()
                )));
            }
            pending.push(node);
        }
        let recovery = Recovery { plan, reports, pending };
        recovery.check_silence().await?;
        Ok(recovery)
    }

    /// What would be done.
    pub fn details(&self) -> &Plan {
        &self.plan
    }

    /// Whether all directories have already followed the plan.
    pub fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// Follows the plan. Returns where the old data of each directory is now.
    pub async fn apply(self) -> Result<Vec<PathBuf>, Failure> {
        let mut replacements = Vec::new();
        for node in &self.pending {
            replacements.push(self.write(node)?);
        }
        // The operator may have taken long to answer, and so may the copies.
        self.check_silence().await?;
        let reports = Report::encode(&self.reports);
        self.pending.iter().try_for_each(|node| node.directory.save(REPORTS, &reports))?;
        let mut kept = Vec::new();
        for (node, replacement) in self.pending.into_iter().zip(replacements) {
            let StoppedNode { mut directory, survivor } = node;
            drop(survivor);
            // The recovered node must not wait to be rebuilt by the nodes that it has given up.
            [FENCED_FILE, SUCCESSOR_FILE].iter().try_for_each(|name| directory.unsave(name))?;
            kept.push(directory.replace(replacement, "psdb recover has replaced this data")?);
            directory.unsave(SpareCatalog::FILE)?;
        }
        Ok(kept)
    }

    fn write(&self, node: &StoppedNode) -> Result<DataDirectory, Failure> {
        let replacement = node.directory.begin_replacement()?;
        let (needed, free) = (self.plan.size_bytes(&node.survivor)? + SPARE_BYTES, replacement.free_bytes()?);
        if free < needed {
            return Err(Failure::Start(format!(
                "recovery keeps the old data and needs {} MiB besides, but the disk of {} has {} MiB free. Make room, or move \
                 the directory to a larger disk",
                needed >> 20,
                node.directory.path().display(),
                free >> 20
            )));
        }
        let (store, log) = (stopped::open_store(&replacement)?, stopped::open_log(&replacement)?);
        self.plan.write(&node.survivor, &store, &log)?;
        log.begin_recording()?;
        Ok(replacement)
    }

    /// Fails if a node that would be given up answers, or another process with the identity of one of the directories.
    async fn check_silence(&self) -> Result<(), Failure> {
        let Some(StoppedNode { survivor: Survivor { cluster_id, .. }, .. }) = self.pending.first() else {
            return Ok(());
        };
        let tls = NodeTls::new(None, now_s()).map_err(|error| Failure::Start(error.to_string()))?;
        let security = Arc::new(Security::new(tls));
        let is_here = |node: NodeId| self.pending.iter().any(|pending| pending.survivor.node == node);
        // Survivors on other machines may have followed the plan, and may run again.
        let is_elsewhere =
            |node: NodeId| !is_here(node) && self.plan.survivors.iter().any(|kept| kept.id == node);
        let members =
            self.plan.given_up.iter().chain(self.plan.survivors.iter().filter(|kept| is_here(kept.id)));
        // A damaged catalog may have lost members.
        let saved =
            self.pending.iter().flat_map(|node| address_book::load(&node.directory).unwrap_or_default());
        let unlisted = saved.filter(|(id, _)| {
            self.plan.given_up.iter().chain(&self.plan.survivors).all(|known| known.id != *id)
        });
        let unlisted = Vec::from_iter(unlisted.map(|(id, peer)| Member {
            id,
            name: catalog::Catalog::unnamed(id),
            peer,
        }));
        let ask = async |member: &Member| {
            let greeting = rpc::greet(&member.peer, &security, ANSWER_TIMEOUT).await.ok()?;
            let node = greeting.node.filter(|_| greeting.cluster_id.as_ref() == Some(cluster_id))?;
            (!is_elsewhere(node)).then(|| format!("{} answers at {}", member.name, member.peer))
        };
        let answers: Vec<String> = futures::future::join_all(members.chain(&unlisted).map(ask))
            .await
            .into_iter()
            .flatten()
            .collect();
        if answers.is_empty() {
            return Ok(());
        }
        Err(Failure::Start(format!(
            "the cluster is not gone: {}. If a majority of its nodes can run, start them: they need no recovery. Otherwise stop \
             every node that is left, and recover them together. Nothing was changed",
            answers.join(", ")
        )))
    }
}

fn open_all(data: &[PathBuf], keys: Option<&KeySource>) -> Result<(Vec<StoppedNode>, Vec<Report>), Failure> {
    let masters = master_keys(keys)?;
    let nodes: Vec<StoppedNode> =
        data.iter().map(|path| StoppedNode::open(path, &masters, None)).collect::<Result<_, _>>()?;
    let reports = nodes.iter().map(|node| node.survivor.report(Purpose::Recover, OsEntropy.next_u64()));
    let reports = reports.collect::<Result<_, _>>()?;
    Ok((nodes, reports))
}

fn read_reports(file: &Path) -> Result<Vec<Report>, Failure> {
    let path = file.to_owned();
    let reports = Report::read(Arc::new(move |offset| {
        let mut file = std::fs::File::open(&path)?;
        // A pipe cannot seek.
        if offset > 0 {
            file.seek(SeekFrom::Start(offset))?;
        }
        Ok(Box::new(BufReader::new(file)) as Box<dyn Read>)
    }));
    reports.map_err(|what| Failure::Start(format!("{} {what}", file.display())))
}

/// The reports of an earlier run of the same command, if it was interrupted, or if no node has served since.
fn interrupted(nodes: &[StoppedNode], own: &[Report]) -> Result<Option<Vec<Report>>, Failure> {
    let Some(node) = nodes.first() else { return Ok(None) };
    let Some(Ok(mut saved)) = node.directory.peek(REPORTS).map(|saved| Report::decode(&saved)) else {
        return Ok(None);
    };
    let Ok(plan) = Plan::new(&saved, Purpose::Recover, Default::default()) else { return Ok(None) };
    let is_pending = |own: &Report| saved.iter().any(|report| report.is_same_as(own));
    let has_pending = own.iter().any(is_pending);
    let continues = match has_pending {
        true => own.iter().all(|own| is_pending(own) || plan.was_followed_by(own)),
        false => own.iter().all(|own| plan.is_latest_change_of(own)),
    };
    if !continues || saved.len() != own.len() {
        return Ok(None);
    }
    // Saved reports lack the entries of witnesses. A directory that has followed the plan has set them aside.
    for (node, own) in nodes.iter().zip(own).filter(|_| has_pending) {
        for report in saved.iter_mut().filter(|report| report.node == own.node && report.has_entries()) {
            match report.is_same_as(own) {
                true => report.use_log(&node.survivor.log),
                false => stopped::logs_set_aside(&node.directory)?.iter().for_each(|log| report.use_log(log)),
            }
        }
    }
    Ok(Some(saved))
}
