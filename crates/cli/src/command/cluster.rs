//! A cluster of `psdb start` children on this machine, with one connection string.
//!
//! The demo uses it. Invariant: when [`Cluster::start`] returns, every shard has all of its replicas.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bson::{Document, doc};

use super::availability::documents;
use super::child::{ChildOptions, Server};
use super::distances;
use crate::connection::connect;
use crate::failure::Failure;
use crate::output;

/// How long the nodes may take to form a cluster.
const FORM_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for checking the cluster.
const POLL: Duration = Duration::from_millis(50);

/// The running nodes, in the order of their names.
pub(super) struct Cluster {
    nodes: Vec<Option<Server>>,
    options: Vec<ChildOptions>,
    retired: usize,
}

impl Cluster {
    /// Starts `count` nodes with their data in subdirectories of `directory`. The first one creates the cluster, and
    /// the others join it.
    pub(super) async fn start(directory: &Path, count: u8) -> Result<Cluster, Failure> {
        let mut cluster = Cluster { nodes: Vec::new(), options: Vec::new(), retired: 0 };
        for number in 1..=count {
            let name = format!("n{number}");
            let place = if count == 1 { directory.to_owned() } else { directory.join(&name) };
            cluster.start_node(place, name).await?;
        }
        if count > 1 {
            // A node that an earlier demo has added has replicas too.
            if directory.join(format!("n{}", count + 1)).is_dir() {
                cluster.add().await?;
            }
            let waited = cluster.wait_until_replicated().await?;
            output::say(format!("The cluster is complete after {:.1} s", waited.as_secs_f64()))?;
        }
        Ok(cluster)
    }

    /// Starts two nodes for the copies, and one that is only a witness.
    pub(super) async fn start_with_witness(directory: &Path) -> Result<Cluster, Failure> {
        let mut cluster = Cluster { nodes: Vec::new(), options: Vec::new(), retired: 0 };
        for (name, is_witness) in [("n1", false), ("n2", false), ("w1", true)] {
            let options = ChildOptions::on_free_ports(directory.join(name), name.to_owned())?;
            cluster.start_with(ChildOptions { is_witness, ..options }).await?;
        }
        cluster.wait_until_replicated().await?;
        Ok(cluster)
    }

    /// Starts a node in each of these regions, each a `round_trip` from the others.
    pub(super) async fn start_in_regions(
        directory: &Path,
        regions: &[&str],
        round_trip: Duration,
    ) -> Result<Cluster, Failure> {
        let mut cluster = Cluster { nodes: Vec::new(), options: Vec::new(), retired: 0 };
        for region in regions {
            let mut options = ChildOptions::on_free_ports(directory.join(region), format!("{region}1"))?;
            let public = distances::delay_port(options.peer_port, round_trip / 2).await?;
            // Other nodes add 100 to the advertised port.
            let (advertised, for_clients) =
                (format!("127.0.0.1:{}", public - 100), format!("127.0.0.1:{}", options.port));
            let more = ["--region", region, "--advertise", &advertised, "--advertise-client", &for_clients];
            options.more = more.map(str::to_owned).to_vec();
            cluster.start_with(options).await?;
        }
        cluster.wait_until_replicated().await?;
        Ok(cluster)
    }

    /// The connection string of the first node alone.
    pub(super) fn first_uri(&self, database: &str) -> String {
        format!("mongodb://127.0.0.1:{}/{database}", self.options.first().map_or(0, |first| first.port))
    }

    /// Starts another node, which joins the cluster. Returns its position.
    pub(super) async fn add(&mut self) -> Result<usize, Failure> {
        let beside = self.options.first().and_then(|first| first.directory.parent());
        let beside = beside.ok_or_else(|| Failure::refused("the nodes have no directory in common"))?;
        let name = format!("n{}", self.options.len() + 1);
        self.start_node(beside.join(&name), name).await?;
        Ok(self.options.len() - 1)
    }

    async fn start_node(&mut self, directory: PathBuf, name: String) -> Result<(), Failure> {
        self.start_with(ChildOptions::on_free_ports(directory, name)?).await
    }

    async fn start_with(&mut self, mut options: ChildOptions) -> Result<(), Failure> {
        options.join = self.options.first().map(|first| first.peer_port);
        output::say(format!(
            "Starting {} on 127.0.0.1:{} with its data in {}",
            options.name,
            options.port,
            options.directory.display()
        ))?;
        self.nodes.push(Some(Server::start(options.clone()).await?));
        self.options.push(options);
        Ok(())
    }

    /// Stops a node cleanly and permanently.
    pub(super) async fn retire(&mut self, node: usize) -> Result<(), Failure> {
        self.retired += 1;
        match self.nodes.get_mut(node).and_then(Option::take) {
            Some(server) => server.stop().await,
            None => Err(Failure::refused("the node is not running")),
        }
    }

    /// The number of nodes that were not retired.
    pub(super) fn len(&self) -> usize {
        self.nodes.len() - self.retired
    }

    /// The connection string with all nodes except witnesses, and a database.
    pub(super) fn uri(&self, database: &str) -> String {
        let addresses: Vec<String> = self
            .options
            .iter()
            .filter(|options| !options.is_witness)
            .map(|options| format!("127.0.0.1:{}", options.port))
            .collect();
        format!("mongodb://{}/{database}", addresses.join(","))
    }

    /// Whether a node is only a witness.
    pub(super) fn has_witness(&self) -> bool {
        self.options.iter().any(|options| options.is_witness)
    }

    /// The name of a node.
    pub(super) fn name(&self, node: usize) -> &str {
        self.options.get(node).map_or("?", |options| options.name.as_str())
    }

    /// Kills a node with SIGKILL, like a crash.
    pub(super) async fn kill(&mut self, node: usize) -> Result<(), Failure> {
        match self.nodes.get_mut(node).and_then(Option::take) {
            Some(server) => server.kill().await,
            None => Err(Failure::refused("the node is not running")),
        }
    }

    /// Restarts a killed node.
    pub(super) async fn restart(&mut self, node: usize) -> Result<(), Failure> {
        let options =
            self.options.get(node).cloned().ok_or_else(|| Failure::refused("there is no such node"))?;
        let server = Server::start(options).await?;
        if let Some(place) = self.nodes.get_mut(node) {
            *place = Some(server);
        }
        Ok(())
    }

    /// The node with a primary of the collection's shards.
    pub(super) async fn primary_of(&self, namespace: &str) -> Result<usize, Failure> {
        let deadline = Instant::now() + FORM_TIMEOUT;
        loop {
            let status = self.status().await?;
            let leads = |node: &&Document| replicas(node).any(|replica| is_primary_of(replica, namespace));
            let primary =
                nodes(&status).find(leads).and_then(|node| node.get_str("name").ok().map(str::to_owned));
            let position =
                primary.and_then(|name| self.options.iter().position(|options| options.name == name));
            if let Some(position) = position {
                return Ok(position);
            }
            if Instant::now() > deadline {
                return Err(Failure::refused(format!("{namespace} has no primary")));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until every replica in the catalog exists and has almost caught up with its primary.
    pub(super) async fn wait_until_replicated(&self) -> Result<Duration, Failure> {
        let started = Instant::now();
        loop {
            let status = self.status().await?;
            if is_replicated(&status, self.len()) {
                return Ok(started.elapsed());
            }
            if started.elapsed() > FORM_TIMEOUT {
                return Err(Failure::refused(format!("the cluster did not become complete: {status}")));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Fails when the first running node ends.
    pub(super) async fn watch(&mut self) -> Result<(), Failure> {
        match self.nodes.iter_mut().flatten().next() {
            Some(first) => first.watch().await,
            None => Ok(()),
        }
    }

    /// Stops all nodes cleanly.
    pub(super) async fn stop(self) -> Result<(), Failure> {
        let stopping = self.nodes.into_iter().flatten().map(Server::stop);
        futures::future::join_all(stopping).await.into_iter().fold(Ok(()), Result::and)
    }

    /// The reply to `psdbStatus` from a running node.
    pub(super) async fn status(&self) -> Result<Document, Failure> {
        let running = self.nodes.iter().flatten().next();
        let running = running.ok_or_else(|| Failure::refused("no node is running"))?;
        Ok(connect(&running.uri("admin"))?.run_command("admin", doc! { "psdbStatus": 1 }).await?)
    }
}

fn nodes(status: &Document) -> impl Iterator<Item = &Document> {
    documents(status, "nodes")
}

fn replicas(node: &Document) -> impl Iterator<Item = &Document> {
    documents(node, "replicas")
}

fn is_primary_of(replica: &Document, namespace: &str) -> bool {
    replica.get_str("collection").is_ok_and(|collection| collection == namespace)
        && replica.get_str("role").is_ok_and(|role| role == "primary")
}

/// Whether each shard's primary has as many voters as possible, all of them almost up to date.
fn is_replicated(status: &Document, count: usize) -> bool {
    if nodes(status).count() < count || documents(status, "shards").next().is_none() {
        return false;
    }
    documents(status, "shards").all(|shard| {
        let number = shard.get_i64("shard").unwrap_or_default();
        let primaries = nodes(status).flat_map(replicas).filter(|replica| {
            replica.get_i64("shard").is_ok_and(|found| found == number)
                && replica.get_str("role").is_ok_and(|role| role == "primary")
        });
        let wanted = count.min(3) as u64;
        primaries.into_iter().any(|primary| {
            let committed = primary.get_i64("committed").unwrap_or_default();
            let current = documents(primary, "members").filter(|member| {
                (member.get_bool("votes").unwrap_or(false) || count == 2)
                    && member.get_i64("matched").is_ok_and(|matched| matched + 64 >= committed)
            });
            current.count() as u64 >= wanted
        })
    })
}
