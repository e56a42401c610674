//! Samples of the commands that do the work of several.

use base::cbor::COUNTER_MAX;
use base::{Epoch, LogIndex, ShardId};
use query::transaction::{RetriedOutcome, RunOutcome, RunPart};
use router::command::{
    CountCommand, DistinctCommand, Found, JointCommand, JointOutcome, JointReply, JointWork, Match,
    RunCommand, RunReply, SeekCommand, SeekReply, WriteCommand, WriteReply,
};
use router::peer::{Operation, OperationReply};

use super::{ballot, everything, fence, index_keys, key, namespace, read, updates};

pub(super) fn operations() -> [Operation; 6] {
    let command = WriteCommand::new(namespace(), updates());
    let found = vec![
        Found { tentative: None, fence: Some(fence()), key: Some(key()), upsert_id: None };
        command.statements.len()
    ];
    let works = [
        JointWork::Count(CountCommand { namespace: namespace(), read: read() }),
        JointWork::Distinct(DistinctCommand { namespace: namespace(), key: "a.b".to_owned(), read: read() }),
        JointWork::Seek { targets: vec![(i32::MAX, read())], ballot: ballot() },
        JointWork::Write { command: command.clone(), found: found.clone() },
        JointWork::SeekOne(SeekCommand {
            namespace: namespace(),
            target: read(),
            statement_id: 1,
            choices: Some(2),
            ballot: ballot(),
        }),
        JointWork::Run(RunCommand { command, found, is_conditional: true, bytes_max: u64::MAX }),
    ];
    works.map(|work| {
        Operation::Joint(Box::new(JointCommand { others: vec![(ShardId(COUNTER_MAX), Epoch(2))], work }))
    })
}

pub(super) fn replies() -> [OperationReply; 9] {
    let outcomes = [
        JointOutcome::Count(9),
        JointOutcome::Values(everything().into_iter().map(|(_, value)| value).collect()),
        JointOutcome::Matches {
            fences: vec![fence()],
            matches: vec![Match { key: None }, Match { key: Some(key()) }],
        },
        JointOutcome::Executed,
        JointOutcome::Outranked(ballot()),
        JointOutcome::Written(WriteReply::default()),
        JointOutcome::Sought(vec![SeekReply::Executed]),
        JointOutcome::Run(RunReply::Evaluated { outcomes: run_outcomes(), new_keys: index_keys() }),
        JointOutcome::Run(RunReply::EndsBefore(3)),
    ];
    let others_applied = || vec![(ShardId(3), LogIndex(COUNTER_MAX))];
    outcomes.map(|outcome| {
        OperationReply::Joint(Box::new(JointReply { others_applied: others_applied(), outcome }))
    })
}

fn run_outcomes() -> Vec<RunOutcome> {
    vec![RunOutcome::Updated(true, false), RunOutcome::Upserted("id".into()), RunOutcome::Deleted(true)]
}

pub(super) fn recorded_run() -> RetriedOutcome {
    RetriedOutcome::Each(vec![RunPart {
        shard: ShardId(3),
        fence: Some(fence()),
        outcomes: (0..).zip(run_outcomes()).collect(),
    }])
}
