//! Runs the scripts in `tests/routes`, which print routes and their messages.
//!
//! `cluster` describes a collection and what the node n1 knows. The shards are s1, s2 and so on, and the primaries are dealt out to the
//! nodes in that order. `write` prints a schedule. The other commands print the route of a filter.

use std::error::Error;
use std::fmt::Write;
use std::path::Path;

use base::{Code, CollectionId, Epoch, IndexId, Namespace, ReplicaId, ShardId};
use bson::Bson;
use catalog::{IndexSpec, IndexState, KeyKind, ReplicaPlacement, ShardMap, ShardPlacement};
use cluster::command::{
    CountCommand, ReadSpec, ScanCommand, SeekCommand, UpdateSpec, UpdateStatement, WriteCommand,
    WriteStatement,
};
use cluster::peer::Operation;
use document::{DocBuf, HashRange};
use query::evaluate::Ballot;

use super::writes::{Destination, WriteRoute, schedule};
use super::*;

#[test]
fn routes_agree_with_the_scripts() -> Result<(), Box<dyn Error>> {
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/routes"))? {
        goldenscript::run(&mut Described(Document::new()), entry?.path())?;
    }
    Ok(())
}

/// The argument of the last `cluster`.
struct Described(Document);

impl Described {
    fn number(&self, name: &str, default: u32) -> u32 {
        self.0.get_i32(name).map_or(default, i32::cast_unsigned)
    }

    fn lists(&self, name: &str, shard: &ShardRef) -> bool {
        let number = Bson::Int32(i32::try_from(shard.shard.get()).expect("few shards"));
        self.0.get_array(name).is_ok_and(|shards| shards.contains(&number))
    }

    /// The nodes of a shard's replicas, beginning with the primary's.
    fn nodes_of(&self, shard: ShardId) -> impl Iterator<Item = NodeId> {
        let (nodes, first) = (self.number("nodes", 3), u32::try_from(shard.get() - 1).expect("few shards"));
        (first..first + nodes.min(3)).map(move |at| NodeId(at % nodes + 1))
    }

    fn record(&self) -> Arc<CollectionRecord> {
        let placement = |(shard, hashes)| {
            let place =
                |node| ReplicaPlacement { replica: ReplicaId(shard), node, founder: true, successor: None };
            ShardPlacement::new(
                ShardId(shard),
                hashes,
                self.nodes_of(ShardId(shard)).map(place).collect(),
                Epoch(1),
            )
        };
        let shards =
            (1..).zip(HashRange::WHOLE.split(self.number("shards", 6) as usize)).map(placement).collect();
        let unique = |field: &str| IndexSpec {
            id: IndexId(1),
            name: field.to_owned(),
            key: vec![(field.to_owned(), KeyKind::Ascending)],
            options: IndexSpec::new::<KeyKind>(Vec::new(), true).options,
        };
        let indexes = std::iter::once(IndexSpec::id_index()).chain(self.0.get_str("unique").ok().map(unique));
        let placed = self
            .0
            .get_str("placedBy")
            .ok()
            .map(|path| Vec::from(document::ShardKey::placing_by(path, Epoch(1))));
        Arc::new(CollectionRecord {
            indexes: indexes.map(|index| (index, IndexState::Ready)).collect(),
            next_index: IndexId(2),

            key_choice: placed.clone().map(|key| catalog::KeyChoice { key, ..Default::default() }),
            shard_key: placed.unwrap_or_else(|| vec![self.0.get_str("key").unwrap_or("_id").to_owned()]),
            ..CollectionRecord::new(CollectionId(1), namespace(), ShardMap { epoch: Epoch(1), shards })
        })
    }

    fn print_route(&self, kind: Kind, read: ReadSpec) -> Result<String, Box<dyn Error>> {
        let (route, mut out) =
            (plan(Request::of_read(kind, &self.record(), &read, None)?, self), String::new());
        if route.looks_up {
            out += "look up the keys; without an answer:\n";
        }
        let operation = match kind {
            Kind::Summary => Operation::Count(CountCommand { namespace: namespace(), read }),
            Kind::Probe => Operation::Seek(SeekCommand {
                namespace: namespace(),
                target: read,
                statement_id: 0,
                choices: None,
                ballot: Ballot::FIRST,
            }),
            _ => Operation::Scan(ScanCommand::new(namespace(), Box::new(read))),
        };
        for target in &route.targets {
            let shown = target.describe(route.guarantee, &|node| node.to_string());
            write!(
                out,
                "{} {} on {}",
                shards(target.shards()),
                shown.get_str("replica")?,
                shown.get_str("node").unwrap_or("any node")
            )?;
            if !matches!(kind, Kind::Search | Kind::Join | Kind::WriteMany) {
                write!(out, ": {}", message(&target.call(operation.clone()).operation))?;
            }
            let code = if target.placed.is_some() && target.replica != super::target::Replica::Leased {
                Code::HAS_STRAYS
            } else {
                Code::STALE_CONFIG
            };
            if let Some(detour) = target.detour(kind, &base::Error::new(code, "refused")) {
                let targets =
                    Vec::from_iter(plan(detour, self).targets.iter().map(|target| shards(target.shards())));
                write!(out, "; if refused: {}", targets.join(" "))?;
            }
            out.push('\n');
        }
        if route.wants_leases {
            out += "wants leases\n";
        }
        // The ballots of a write have rules of their own.
        if route.keys.is_some() && kind != Kind::Probe {
            let listed = [0, 1, 2].map(|shards| Some(Listed { keys: shards.min(1), shards }));
            for listed in std::iter::once(None).chain(listed.into_iter().filter(|_| route.looks_up)) {
                let [none, one, two, unknown] =
                    [Some(0), Some(1), Some(2), None].map(|found| route.next(listed, found));
                let listed =
                    listed.map_or("unlisted".to_owned(), |listed| format!("listed in {}", listed.shards));
                writeln!(
                    out,
                    "{listed}, after 0 documents: {none:?}, 1: {one:?}, 2: {two:?}, groups: {unknown:?}"
                )?;
            }
            if route.looks_up && route.guarantee == Guarantee::Transaction {
                let next = route.next(Some(Listed { keys: 0, shards: 1 }), Some(0));
                writeln!(out, "only a shard that it has written, after 0 documents: {next:?}")?;
            }
        }
        Ok(out)
    }

    fn print_schedule(&self, argument: &Document) -> Result<String, Box<dyn Error>> {
        let statements =
            argument.get_array("statements")?.iter().filter_map(Bson::as_document).map(statement).collect();
        let command = WriteCommand {
            ordered: argument.get_bool("ordered").unwrap_or(true),
            ..WriteCommand::new(namespace(), statements)
        };
        let show = |destination: base::Result<Destination>| match destination {
            Ok(Destination::One(shard)) => shard.shard.to_string(),
            Ok(Destination::Several(request)) => {
                format!("{:?} {}", request.kind, shards(request.shards.iter()))
            }
            Err(error) => format!("error {}", error.code.0),
        };
        Ok(
            match schedule(
                &self.record(),
                &Operation::Write(command),
                self.guarantee() == Guarantee::Transaction,
            )? {
                WriteRoute::Whole(destination) => format!("Whole: {}", show(Ok(destination))),
                WriteRoute::Divided(schedule, destinations) => {
                    format!(
                        "{schedule:?}: {}",
                        Vec::from_iter(destinations.map(|(_, destination)| show(destination))).join(", ")
                    )
                }
            },
        )
    }
}

impl Topology for Described {
    fn this_node(&self) -> NodeId {
        NodeId(1)
    }

    fn node_count(&self) -> usize {
        self.number("nodes", 3) as usize
    }

    fn guarantee(&self) -> Guarantee {
        match self.0.get_str("guarantee") {
            Ok("cutoff") => Guarantee::Cutoff,
            Ok("snapshot") => Guarantee::Snapshot,
            Ok("transaction") => Guarantee::Transaction,
            Ok("secondary") => Guarantee::ReadPreference,
            _ => Guarantee::Linearizable,
        }
    }

    fn primary(&self, shard: &ShardRef) -> Option<NodeId> {
        self.nodes_of(shard.shard).next().filter(|_| !self.lists("electing", shard))
    }

    fn has_lease(&self, shard: &ShardRef) -> Option<bool> {
        self.nodes_of(shard.shard).any(|node| node == NodeId(1)).then(|| self.lists("leases", shard))
    }

    fn has_snapshot(&self, shard: &ShardRef) -> bool {
        self.lists("snapshots", shard)
    }

    fn has_written(&self, shard: ShardId) -> bool {
        self.0.get_array("written").is_ok_and(|shards| shards.contains(&Bson::Int32(shard.get() as i32)))
    }

    fn is_new(&self, _: &CollectionRecord) -> bool {
        self.0.contains_key("new")
    }

    fn prefers_directory(&self) -> bool {
        false
    }
}

impl goldenscript::Runner for Described {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &goldenscript::Command,
        _: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let (name, argument) = command.name.split_once(' ').ok_or("a command needs an argument")?;
        let argument = protocol::literal::parse_document(argument).map_err(|error| format!("{error:?}"))?;
        let kind = match name {
            "cluster" => {
                self.0 = argument;
                return Ok(String::new());
            }
            "write" => return self.print_schedule(&argument),
            "find" | "findOne" => Kind::Find,
            "aggregate" => Kind::Aggregate,
            "count" => Kind::Summary,
            "search" => Kind::Search,
            "join" => Kind::Join,
            "updateOne" => Kind::Probe,
            "updateMany" => Kind::WriteMany,
            other => return Err(format!("unknown command {other}").into()),
        };
        self.print_route(kind, read(&argument, name.ends_with("One")))
    }
}

fn namespace() -> Namespace {
    Namespace { database: "shop".to_owned(), collection: "orders".to_owned() }
}

fn encoded(document: &Document) -> DocBuf {
    DocBuf::encode(document).expect("a document")
}

fn read(filter: &Document, is_for_one: bool) -> ReadSpec {
    ReadSpec { limit: is_for_one.then_some(1), ..ReadSpec::matching(encoded(filter)) }
}

/// `{insert: DOCUMENT}`, `{updateOne: FILTER}`, `{upsert: FILTER}` or `{deleteMany: FILTER}`.
fn statement(described: &Document) -> WriteStatement {
    let (name, argument) = described.iter().next().expect("a statement");
    let argument = argument.as_document().expect("a document");
    match name.as_str() {
        "insert" => WriteStatement::Insert(encoded(argument)),
        "deleteMany" => WriteStatement::Delete(Box::new(read(argument, false))),
        _ => WriteStatement::Update(Box::new(UpdateStatement {
            target: read(argument, true),
            update: UpdateSpec::Document(encoded(&doc! { "$inc": { "n": 1 } })),
            upsert: name == "upsert",
            array_filters: Vec::new(),
            constants: None,
            failed_move: None,
            new_id: None,
        })),
    }
}

fn shards<'s>(shards: impl Iterator<Item = &'s ShardRef>) -> String {
    Vec::from_iter(shards.map(|shard| shard.shard.to_string())).join("+")
}

/// The kind of a message, and the number of further shards that it names.
fn message(operation: &Operation) -> String {
    let variant = |debug: String| debug.split('(').next().unwrap_or_default().to_owned();
    match operation {
        Operation::Scan(ScanCommand { others: Some(others), .. }) => {
            format!("Scan with {} more", others.len())
        }
        Operation::Joint(joint) => {
            format!("Joint {} with {} more", variant(format!("{:?}", joint.work)), joint.others.len())
        }
        other => variant(format!("{other:?}")),
    }
}
