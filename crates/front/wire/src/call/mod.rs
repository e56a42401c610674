//! The context of one command: its checked fields, its session, its deadline.
//!
//! `dispatch` creates a [`Call`] for each request, and the command files read it. All fields are declared by the
//! command and have the declared types. Documents taken from a call share the memory of the message.

mod refused_start;
mod spec;
mod stable_api;
pub(crate) mod transaction;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use access::{ActionSet, Authority, Securable, action};
use base::limits::WRITE_BATCH_MAX;
use base::{Code, Error, Interrupt, MonoTime, Namespace, Result, SessionId, Timestamp};
use bson::Bson;
use bytes::Bytes;
use catalog::access::EXTERNAL_DATABASE;
use document::expression::{command_variables, refers_to_system_variables};
use document::filter::has_regex;
use document::value::RawElement;
use document::{ArrayRef, Collation, DocBuf, DocRef, EvalContext, Kind, RawDoc, Value, Variables};
use protocol::message::{Request, Sequence, batch_size_error};
use protocol::value::is_truthy;
use router::command::{Hint, OperationContext, ReadMode, ReadPreference};
use router::offload::Offload;
use router::read_time::{Cutoff, ReadAt};

pub(crate) use self::spec::{Audit, CommandFn, Needs, OpCounter, Spec};
use crate::node::clients::{Client, RunningCommand};
use crate::node::state::WireState;
use crate::request::fields::{
    Accepts, Field, Fields, GENERIC, Unless, collation_of, duplicate_field, field, ignored, missing_field,
    refused, unknown_field, wrong_type,
};
use crate::request::read_preference;
use crate::request::write_concern::{WriteConcern, check_provenance};
use monitoring::usage::LatencyKind;

const MISSING_DATABASE: Code = Code(40_571);

/// A checked command that is ready to run. It is large, so it stays in a box.
pub(crate) struct Call<'a> {
    pub(crate) state: &'a WireState,
    pub(crate) client: &'a Client,
    pub(crate) spec: &'static Spec,
    /// The first field. Its name is the name of the command, its value is usually the collection.
    pub(crate) target: RawElement<'a>,
    /// The command's own fields.
    pub(crate) fields: Fields<'a>,
    /// The fields that every command may have.
    pub(crate) generic: Fields<'a>,
    pub(crate) database: &'a str,
    pub(crate) context: OperationContext,
    pub(crate) write_concern: Option<WriteConcern>,
    /// What the client's users may do. `None` if the server does not check it.
    pub(crate) authority: Option<Arc<Authority>>,
    /// The kind and the detail of its line in the audit log, if it has its own.
    pub(crate) audit_event: OnceLock<Box<(&'static str, bson::Document)>>,
    /// Whether the client accepts several replies to this request.
    pub(crate) exhaust_allowed: bool,
    /// Whether the read concern level is `linearizable`.
    linearizable: bool,
    body: &'a Bytes,
    sequences: &'a [Sequence],
}

/// How the connection controls a request that it executes.
#[derive(Default)]
pub(crate) struct Control {
    /// Cancels the request.
    pub(crate) interrupt: Interrupt,
    /// The account to which the memory of the request is charged.
    pub(crate) account: base::MemoryAccount,
    /// Moves the request to the query threads.
    pub(crate) offload: Offload,
    /// When the request was complete.
    pub(crate) started: MonoTime,
}

/// The authority with which a client runs a command, or `None` if nothing is checked. Fails with `Unauthorized` (13)
/// if the client has to sign in first, and with `ReauthenticationRequired` (391) if it has to sign in again.
fn admit(
    state: &WireState,
    client: &Client,
    spec: &Spec,
    request: &Request,
) -> Result<Option<Arc<Authority>>> {
    if !state.settings.authorization {
        return Ok(None);
    }
    let authority = state.authority(client);
    if authority.needs_new_token(state.clock.as_ref()) && !matches!(spec.needs, Needs::Nothing) {
        refused_start::remember(client, request);
        let message = "the token of this connection has expired, or its key was withdrawn: sign in again";
        return Err(Error::new(Code::REAUTHENTICATION_REQUIRED, message));
    }
    if authority.is_known() || matches!(spec.needs, Needs::Nothing) {
        return Ok(Some(authority));
    }
    Err(Error::new(Code::UNAUTHORIZED, format!("Command {} requires authentication", spec.name)))
}

/// The field with which a client asks for the summary of a command instead of its execution.
pub(crate) const HELP: &str = "help";

/// Fails for an undeclared field, unless the command ignores those. Always fails for a request for help, so that the
/// command does not run. `dispatch` answers it then, and other commands do not pay for a search for the field.
fn check_undeclared(spec: &Spec, element: RawElement<'_>) -> Result<()> {
    let is_accepted = match element.name == HELP.as_bytes() {
        true => !element.decode().is_some_and(|value| is_truthy(&value)),
        false => spec.any_fields,
    };
    match is_accepted {
        true => Ok(()),
        false => Err(unknown_field(spec.name, &String::from_utf8_lossy(element.name))),
    }
}

impl<'a> Call<'a> {
    /// Checks a request against the specification of its command. Fails first if the client must sign in before it runs
    /// this command.
    pub(crate) fn new(
        state: &'a WireState,
        client: &'a Client,
        spec: &'static Spec,
        request: &'a Request,
        default_database: &'a str,
        control: Control,
    ) -> Result<Box<Call<'a>>> {
        let authority = admit(state, client, spec, request)?;
        let mut call =
            Call::read(state, client, spec, request.body.bytes(), request.body.as_raw(), default_database)?;
        call.context.interrupt = control.interrupt;
        call.context.account = control.account;
        call.context.offload = control.offload;
        call.authority = authority;
        call.sequences = &request.sequences;
        call.exhaust_allowed = request.exhaust_allowed;
        call.check_sequences()?;

        call.fields.check_required(|name| request.sequences.iter().any(|sequence| sequence.name == name))?;
        call.read_generic(control.started)?;
        refused_start::resume(&mut call, request);
        Ok(call)
    }

    /// The command inside an `explain`. `document` is a slice of this call's body.
    pub(crate) fn nested<'n>(&'n self, spec: &'static Spec, document: RawDoc<'n>) -> Result<Box<Call<'n>>> {
        let mut call = Call::read(self.state, self.client, spec, self.body, document, self.database)?;
        call.fields.check_required(|_| false)?;
        call.context = self.context.clone();
        call.authority.clone_from(&self.authority);
        Ok(call)
    }

    fn read(
        state: &'a WireState,
        client: &'a Client,
        spec: &'static Spec,
        body: &'a Bytes,
        document: RawDoc<'a>,
        default_database: &'a str,
    ) -> Result<Box<Call<'a>>> {
        let mut elements = document.iter();
        let target = elements.next_element().ok_or_else(|| Error::failed_to_parse("the command is empty"))?;
        let mut fields = Fields::empty(spec.name, spec.fields);
        let mut generic = Fields::empty(spec.name, GENERIC);
        while let Some(element) = elements.next_element() {
            if element.name == target.name {
                return Err(duplicate_field(spec.name, &String::from_utf8_lossy(element.name)));
            }
            // The names of most common fields begin with `$`, and few others do. Drivers also send a session.
            let is_common = matches!(element.name, [b'$', ..] | b"lsid" | b"txnNumber");
            let (first, second) =
                if is_common { (&mut generic, &mut fields) } else { (&mut fields, &mut generic) };
            if !first.add(element)? && !second.add(element)? {
                check_undeclared(spec, element)?;
            }
        }
        let database = generic.str("$db").unwrap_or(default_database);
        Ok(Box::new(Call {
            state,
            client,
            spec,
            target,
            fields,
            generic,
            database,
            context: OperationContext::default(),
            write_concern: None,
            authority: None,
            audit_event: OnceLock::new(),
            exhaust_allowed: false,
            linearizable: false,
            body,
            sequences: &[],
        }))
    }

    fn check_sequences(&self) -> Result<()> {
        for (position, sequence) in self.sequences.iter().enumerate() {
            let earlier = self.sequences.iter().take(position).any(|other| other.name == sequence.name);
            if !self.fields.declares(&sequence.name) {
                return Err(unknown_field(self.spec.name, &sequence.name));
            }
            if earlier || self.fields.element(&sequence.name).is_some() {
                return Err(duplicate_field(self.spec.name, &sequence.name));
            }
        }
        Ok(())
    }

    fn read_generic(&mut self, started: MonoTime) -> Result<()> {
        if self.database.is_empty() {
            return Err(Error::new(MISSING_DATABASE, "OP_MSG requests require a $db argument"));
        }
        if self.database != EXTERNAL_DATABASE {
            base::namespace::check_database(self.database)?;
        }
        if self.spec.admin_only && self.database != "admin" {
            let message = format!("{} may only be run against the admin database.", self.spec.name);
            return Err(Error::new(Code::UNAUTHORIZED, message));
        }
        self.check_api_version()?;
        if let Some(statement) = self.transaction()? {
            self.context.at = ReadAt::Transaction(statement);
        }
        self.read_concern()?;
        self.read_preference()?;
        self.observe_cluster_time();
        self.write_concern = self.read_write_concern()?;
        self.read_session()?;
        self.context.keeps_sources =
            self.spec.name == "insert" && self.fields.bool("psdbSortedSources") == Some(false);
        self.context.bypasses_validator =
            self.spec.writes && self.fields.bool("bypassDocumentValidation") == Some(true);
        self.context.connection = self.client.id;
        self.context.deadline = self.deadline()?;
        let command =
            RunningCommand { name: self.spec.name, body: self.body.clone(), started, statement: None };
        self.client.begin(self.context.session, &self.context.interrupt, command);
        Ok(())
    }

    fn deadline(&self) -> Result<Option<MonoTime>> {
        let Some(limit_ms) = self.generic.integer("maxTimeMS")? else { return Ok(self.default_deadline()) };
        if let Some(Value::Double(given)) = self.generic.value("maxTimeMS")
            && (given.is_nan() || given.fract() != 0.0)
        {
            return Err(Error::bad_value("maxTimeMS has non-integral value"));
        }
        let limit_ms = u32::try_from(limit_ms).ok().filter(|limit_ms| *limit_ms <= i32::MAX as u32);
        let limit_ms = limit_ms
            .ok_or_else(|| Error::bad_value(format!("maxTimeMS must be between 0 and {}", i32::MAX)))?;
        let limited = limit_ms > 0;
        Ok(limited.then(|| self.state.clock.monotonic() + Duration::from_millis(u64::from(limit_ms))))
    }

    /// The deadline of a read without `maxTimeMS`, if the cluster has a limit for those.
    fn default_deadline(&self) -> Option<MonoTime> {
        const BYPASS: ActionSet = ActionSet::of(action("bypassDefaultMaxTimeMS"));
        let limit = self.state.followed.default_max_time()?;
        let is_limited = self.spec.latency == LatencyKind::Read && self.spec.name != "getMore";
        let is_exempt =
            || self.authority.as_ref().is_some_and(|authority| authority.allows(Securable::Cluster, BYPASS));
        (is_limited && !is_exempt()).then(|| self.state.clock.monotonic() + limit)
    }

    /// Reads from the primary are linearizable, so they satisfy every supported level. Reads from a secondary return
    /// majority-committed data, and are causally consistent if `afterClusterTime` is set. Causal, majority and
    /// linearizable reads get a cutoff, which is their `operationTime`.
    fn read_concern(&mut self) -> Result<()> {
        const FIELDS: &[Field] = &[
            field("afterClusterTime", Accepts::Any),
            refused("afterOpTime", Accepts::Any, Unless::Null, "there is no oplog; use afterClusterTime"),
            field("atClusterTime", Accepts::Any),
            field("level", Accepts::String),
            field("provenance", Accepts::String),
        ];
        let Some(given) = self.common("readConcern") else {
            if self.state.followed.reads_majority() {
                self.want_cutoff(None, true);
                self.context.reads.is_majority = !self.is_in_transaction();
            }
            return Ok(());
        };
        let fields = Fields::read("readConcern", FIELDS, given)?;
        check_provenance(&fields)?;
        if let ReadAt::Transaction(statement) = self.context.at {
            self.context.reads.cutoff =
                read_concern_time(&fields, "afterClusterTime")?.map_or(Cutoff::None, Cutoff::Wanted);
            return self.check_transaction_concern(statement, fields.str("level"));
        }
        if self.spec.name == "getMore" {
            // Drivers repeat the read concern of the session. The cursor keeps its own.
            return Ok(());
        }
        read_concern_time(&fields, "atClusterTime")?;
        match fields.str("level") {
            None | Some("local" | "available" | "majority" | "linearizable") => {}
            Some("snapshot") => self.context.at = self.snapshot(&fields)?,
            Some(other) => {
                return Err(Error::bad_value(format!(
                    "Enumeration value '{other}' for field 'readConcern.level' is not a valid value."
                )));
            }
        }
        if fields.element("atClusterTime").is_some() && fields.str("level") != Some("snapshot") {
            let message = "atClusterTime field can be set only if level is equal to snapshot";
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
        self.check_reads(fields.str("level"))?;
        self.linearizable = fields.str("level") == Some("linearizable");
        let after = read_concern_time(&fields, "afterClusterTime")?;
        if after == Some(Timestamp::default()) {
            let message = "readConcern.afterClusterTime cannot be a null timestamp";
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
        self.context.reads.causal |= after.is_some();
        let is_majority = fields
            .str("level")
            .map_or_else(|| self.state.followed.reads_majority(), |level| level == "majority");
        self.want_cutoff(after, is_majority || self.linearizable);
        self.context.reads.is_majority =
            is_majority || self.linearizable || fields.str("level") == Some("snapshot");
        Ok(())
    }

    /// Only a session gets an `operationTime`, so other majority reads need no cutoff.
    fn want_cutoff(&mut self, after: Option<Timestamp>, is_majority: bool) {
        let is_reported =
            is_majority && self.spec.latency == LatencyKind::Read && self.common("lsid").is_some();
        if (after.is_some() || is_reported) && !self.spec.writes && self.spec.name != "getMore" {
            self.context.reads.cutoff = Cutoff::Wanted(after.unwrap_or_default());
        }
    }

    /// Fails with `InvalidOptions` (72) if the command has a read concern other than `local` but reads nothing.
    fn check_reads(&self, level: Option<&str>) -> Result<()> {
        let name = self.spec.name;
        let reads = self.spec.latency == LatencyKind::Read || name == "explain";
        if reads || matches!(level, None | Some("local")) {
            return Ok(());
        }
        let message = format!(
            "Command {name} does not support this readConcern :: caused by :: read concern not supported"
        );
        Err(Error::new(Code::INVALID_OPTIONS, message))
    }

    /// The write concern. Fails with `InvalidOptions` (72) if the command writes nothing.
    fn read_write_concern(&self) -> Result<Option<WriteConcern>> {
        let Some(given) = self.common("writeConcern") else { return Ok(None) };
        if !self.spec.writes
            && !matches!(self.spec.name, "aggregate" | "enableSharding" | "explain" | "mapReduce")
        {
            return Err(Error::new(Code::INVALID_OPTIONS, "Command does not support writeConcern"));
        }
        WriteConcern::parse(given).map(Some)
    }

    /// The time of a read with read concern `snapshot`. Fails with `InvalidOptions` (72) for a command that cannot read a
    /// snapshot.
    fn snapshot(&self, concern: &Fields<'_>) -> Result<ReadAt> {
        let invalid = |message: String| Err(Error::new(Code::INVALID_OPTIONS, message));
        let time = read_concern_time(concern, "atClusterTime")?;
        if time == Some(Timestamp::default()) {
            return invalid("atClusterTime cannot be a null timestamp".to_owned());
        }
        if time.is_some() && concern.element("afterClusterTime").is_some() {
            let message = "Specifying a timestamp for readConcern snapshot in a causally consistent session is not allowed. \
                           See https://docs.mongodb.com/manual/core/read-isolation-consistency-recency/#causal-consistency";
            return invalid(message.to_owned());
        }
        if !self.spec.reads_snapshots {
            let shown =
                time.map(|time| format!("atClusterTime: Timestamp({}, {}), ", time.seconds, time.counter));
            return invalid(format!(
                "Command {} does not support {{ readConcern: {{ level: \"snapshot\", {}provenance: \"clientSupplied\" }} }} :: \
                 caused by :: read concern {}not supported",
                self.spec.name,
                shown.unwrap_or_default(),
                if self.spec.latency == LatencyKind::Read { "snapshot " } else { "" },
            ));
        }
        Ok(ReadAt::Snapshot(time))
    }

    /// Linearizable reads go to the primary, whatever the read preference says.
    fn read_preference(&mut self) -> Result<()> {
        let Some(given) = self.common("$readPreference") else { return Ok(()) };
        let mut preference = read_preference::parse(given)?;
        if !matches!(preference.mode, ReadMode::Primary | ReadMode::PrimaryPreferred) {
            if self.state.has_shown_replica_set() && !self.client.is_load_balanced() {
                preference.mode = ReadMode::Member;
            } else if self.state.is_mongod() {
                // Drivers would not send it to a single server, but this one says that it is a router.
                preference = ReadPreference::default();
            }
        }
        if !self.linearizable {
            let ReadPreference { causal, is_majority, cutoff, .. } = self.context.reads;
            self.context.reads = ReadPreference { causal, is_majority, cutoff, ..preference };
        }
        Ok(())
    }

    /// The signature is not verified: whoever sends a time, it advances the clock only a little.
    fn observe_cluster_time(&self) {
        let Some(given) = self.common("$clusterTime") else { return };
        if let Some(Value::Timestamp(time)) = given.get("clusterTime") {
            self.state.backend.observe_cluster_time(time);
        }
    }

    /// The time in `$clusterTime`, if it has a signature of PSDB.
    pub(crate) fn gossiped_time(&self) -> Option<(base::Timestamp, protocol::signature::Signature)> {
        let given = self.common("$clusterTime")?;
        let Value::Timestamp(time) = given.get("clusterTime")? else { return None };
        Some((time, protocol::signature::Signature::of(given.get("signature")?)?))
    }

    fn read_session(&mut self) -> Result<()> {
        let invalid = |message: &str| Err(Error::new(Code::INVALID_OPTIONS, message));
        self.context.user = self.authority.as_ref().and_then(|authority| authority.user());
        self.context.user_name = self.authority.as_ref().and_then(|authority| authority.user_name());
        self.context.roles = self.authority.as_ref().map(|authority| Arc::clone(&authority.roles));
        self.context.session = self.common("lsid").map(|given| self.session("lsid", given)).transpose()?;
        if self.is_in_transaction() {
            if let Some(given) = self.common("lsid") {
                self.context.client_session = Some(read_session_id("lsid", given)?.0);
            }
            return Ok(());
        }
        let Some(number) = self.generic.integer("txnNumber")? else { return Ok(()) };
        if self.context.session.is_none() {
            return invalid("Transaction number requires a session ID to also be specified");
        }
        if number < 0 {
            return invalid("Transaction number cannot be negative");
        }
        if !self.spec.retryable {
            let message = format!(
                "txnNumber may only be provided for multi-document transactions and retryable write commands. \
                 autocommit:false was not provided, and {} is not a retryable write command.",
                self.spec.name
            );
            return Err(Error::new(Code::NOT_A_RETRYABLE_WRITE_COMMAND, message));
        }
        self.context.txn_number = Some(number);
        Ok(())
    }

    /// The session of a user that a client calls `{id, uid}`. Without the digest `uid`, it is the client's own user.
    pub(crate) fn session(&self, owner: &'static str, document: RawDoc<'_>) -> Result<SessionId> {
        let (id, digest) = read_session_id(owner, document)?;
        self.authority.as_ref().map_or(Ok(id), |authority| authority.session(id, digest))
    }

    /// The collection that the command is for.
    pub(crate) fn namespace(&self) -> Result<Namespace> {
        self.namespace_of(self.target.decode())
    }

    /// The collection with the given name in the command's database.
    pub(crate) fn namespace_of(&self, name: Option<Value<'_>>) -> Result<Namespace> {
        match name {
            Some(Value::String(collection)) => Namespace::new(self.database, collection),
            other => {
                let kind = other.map_or(Kind(0), |value| value.kind()).name();
                let message = format!("collection name has invalid type {kind}");
                Err(Error::new(Code::INVALID_NAMESPACE, message))
            }
        }
    }

    /// The value of a field that is a document. It is not copied.
    #[inline]
    pub(crate) fn document(&self, name: &str) -> Option<DocBuf> {
        let element = self.fields.element(name).or_else(|| self.generic.element(name))?;
        Some(self.share(element.value))
    }

    /// The value of a common field that is a document. It is not copied.
    #[inline]
    fn common(&self, name: &str) -> Option<RawDoc<'a>> {
        self.generic.element(name).map(|element| RawDoc::new(element.value))
    }

    /// The evaluated variables of `let`, and the system variables if the command refers to one.
    pub(crate) fn variables(&self) -> Result<Option<DocBuf>> {
        self.variables_with(self.document("let"))
    }

    /// The same for a command that has no `let`.
    pub(crate) fn system_variables(&self) -> Result<Option<DocBuf>> {
        self.variables_with(None)
    }

    fn variables_with(&self, given: Option<DocBuf>) -> Result<Option<DocBuf>> {
        let mut documents = self.sequences.iter().flat_map(|sequence| &sequence.documents);
        let needs_system = refers_to_system_variables(self.body)
            || documents.any(|document| refers_to_system_variables(document.bytes()));
        if given.is_none() && !needs_system {
            return Ok(None);
        }
        let mut context = self.eval_context();
        let mut values =
            self.for_parse(Variables::default()).with_scripts(self.state.backend.scripts(&self.context));
        if needs_system {
            context.cluster_time = self.state.new_timestamp();
            values.define_system(&context, self.context.role_names());
        }
        if let Some(given) = given {
            values = command_variables(given.as_doc(), &context.with_variables(values))?;
        }
        values.encode()
    }

    /// A new reservation in the account of this request.
    pub(crate) fn reservation(&self) -> base::Reservation {
        self.state.settings.memory.charging(self.context.account).reservation()
    }

    /// These variables, for a part of the command that is parsed in this crate instead of the router.
    pub(crate) fn for_parse(&self, variables: Variables) -> Variables {
        variables.for_operation(
            self.context.interrupt.clone(),
            self.state.settings.memory.charging(self.context.account),
        )
    }

    /// The context for expressions that are evaluated in this crate instead of the router.
    pub(crate) fn eval_context(&self) -> EvalContext {
        let now = bson::DateTime::from_millis(self.state.clock.wall_ms());
        EvalContext::new(now, base::Timestamp::default())
            .with_interrupt(self.context.interrupt.clone())
            .with_budget(self.state.settings.memory.charging(self.context.account))
    }

    /// A list of documents, which the client sent as a document sequence or as an array. Fails if an element has
    /// another type, or if there are more than [`WRITE_BATCH_MAX`].
    pub(crate) fn documents(&self, name: &str) -> Result<Vec<DocBuf>> {
        if let Some(sequence) = self.sequences.iter().find(|sequence| sequence.name == name) {
            return Ok(sequence.documents.clone());
        }
        let Some(element) = self.fields.element(name) else {
            return Err(missing_field(self.spec.name, name));
        };
        self.documents_of(self.spec.name, name, element)
    }

    /// The number of [`Call::documents`], without checking them.
    pub(crate) fn count_documents(&self, name: &str) -> usize {
        if let Some(sequence) = self.sequences.iter().find(|sequence| sequence.name == name) {
            return sequence.documents.len();
        }
        let array = self.fields.element(name).filter(|array| array.tag == 0x04);
        array.map_or(0, |array| RawDoc::new(array.value).iter().take(WRITE_BATCH_MAX).count())
    }

    /// The documents in an array that is a slice of this call's body.
    pub(crate) fn documents_of(&self, owner: &str, name: &str, array: RawElement<'_>) -> Result<Vec<DocBuf>> {
        let mut documents = Vec::new();
        let mut elements = RawDoc::new(array.value).iter();
        while let Some(element) = elements.next_element() {
            if element.tag != 0x03 {
                let kind = element.decode().map_or(Kind(0), |value| value.kind());
                let position = documents.len();
                return Err(wrong_type(
                    &format!("{owner}.{name}"),
                    &position.to_string(),
                    kind,
                    Accepts::Object,
                ));
            }
            if documents.len() == WRITE_BATCH_MAX {
                return Err(batch_size_error(RawDoc::new(array.value).iter().count()));
            }
            documents.push(self.share(element.value));
        }
        Ok(documents)
    }

    /// The statement ids for retries: `stmtIds`, or ids that count up from `stmtId`.
    pub(crate) fn statement_ids(&self, statements: usize) -> Result<Vec<i32>> {
        let invalid = |message: String| Error::new(Code::INVALID_OPTIONS, message);
        if let Some(array) = self.fields.value("stmtIds").and_then(|value| value.as_array()) {
            let ids: Option<Vec<i32>> = array.iter().map(|value| int32(&value)).collect();
            let ids = ids.ok_or_else(|| {
                Error::type_mismatch(format!(
                    "BSON field '{}.stmtIds' must hold numbers of type int",
                    self.spec.name
                ))
            })?;
            if self.generic.element("stmtId").is_some() {
                return Err(invalid("May not specify both stmtId and stmtIds in write command".to_owned()));
            }
            if ids.len() != statements {
                return Err(invalid(format!(
                    "Number of statement ids must match the number of batch entries. Got {} statement ids but \
                     {statements} operations.",
                    ids.len()
                )));
            }
            return Ok(ids);
        }
        let Some(first) = self.generic.integer("stmtId")? else { return Ok(Vec::new()) };
        let ids: Option<Vec<i32>> =
            (0..statements).map(|offset| i32::try_from(first.checked_add(offset as i64)?).ok()).collect();
        ids.ok_or_else(|| invalid(format!("stmtId {first} is out of range")))
    }

    /// `cursor: {batchSize}`. All commands that return a cursor have it, except `find`.
    pub(crate) fn cursor_batch_size(&self) -> Result<Option<u64>> {
        const FIELDS: &[Field] = &[field("batchSize", Accepts::Integer)];
        match self.fields.element("cursor") {
            Some(cursor) => {
                Fields::read("cursor", FIELDS, RawDoc::new(cursor.value))?.non_negative("batchSize")
            }
            None => Ok(None),
        }
    }

    /// `hint`: an index name or a key pattern. An empty key pattern counts as no hint.
    pub(crate) fn hint(&self) -> Result<Option<Hint>> {
        hint_of(&self.fields)
    }

    /// Whether the command must not use temporary files (`allowDiskUse: false`).
    pub(crate) fn is_memory_only(&self) -> bool {
        self.fields.value("allowDiskUse").is_some_and(|allowed| !is_truthy(&allowed))
    }

    /// `collation`. `None` for the default of the collection.
    pub(crate) fn collation(&self) -> Result<Option<Collation>> {
        collation_of(&self.fields)
    }

    /// A slice of this call's message as a document. See [`share`].
    pub(crate) fn share(&self, value: &[u8]) -> DocBuf {
        share(self.body, value)
    }

    /// The elements of a field that is an array, as owned values.
    pub(crate) fn values(&self, name: &str) -> Vec<Bson> {
        let array = self.fields.value(name).and_then(|value| value.as_array());
        array
            .map(|array: ArrayRef<'_>| array.iter().map(|value| value.to_bson()).collect())
            .unwrap_or_default()
    }

    /// The body of the message. The fields are slices of it.
    pub(crate) fn message(&self) -> &'a Bytes {
        self.body
    }

    /// Whether the command contains a regular expression, so that parsing it may take long.
    pub(crate) fn has_regex(&self) -> bool {
        let mut statements = self.sequences.iter().flat_map(|sequence| &sequence.documents);
        self.fields.has_regex() || statements.any(|statement| has_regex(statement.as_raw()))
    }

    /// The whole command, for commands that accept any field.
    pub(crate) fn body(&self) -> DocRef<'_> {
        DocRef::Raw(RawDoc::new(self.body))
    }
}

/// Returns `value` as a document. Shares the memory of `body` if `value` is a slice of it, and copies it otherwise.
pub(crate) fn share(body: &Bytes, value: &[u8]) -> DocBuf {
    let whole = body.as_ptr_range();
    let part = value.as_ptr_range();
    let within = whole.start <= part.start && part.end <= whole.end;
    DocBuf::from_validated(if within { body.slice_ref(value) } else { Bytes::copy_from_slice(value) })
}

/// Reads `{id: UUID, uid: digest of the user}`. Ignores unknown fields, which MongoDB refuses.
fn read_session_id<'d>(owner: &'static str, document: RawDoc<'d>) -> Result<(SessionId, Option<&'d [u8]>)> {
    const FIELDS: &[Field] = &[
        crate::request::fields::required("id", Accepts::Any),
        ignored("txnNumber", Accepts::Any, "internal"),
        ignored("txnUUID", Accepts::Any, "internal"),
        field("uid", Accepts::Any),
    ];
    // Drivers send nothing but the id, with every command.
    let mut elements = document.iter();
    if let Some(RawElement { tag: 0x05, name: b"id", value: [_, _, _, _, 4, id @ ..] }) =
        elements.next_element()
        && let (Ok(id), [0]) = (id.try_into(), elements.rest())
    {
        return Ok((SessionId(id), None));
    }
    let fields = Fields::read_with(owner, FIELDS, document, |_| Ok(()))?;
    let digest = match fields.value("uid") {
        Some(Value::Binary { bytes, .. }) => Some(bytes),
        _ => None,
    };
    match fields.value("id") {
        Some(Value::Binary { subtype: 4, bytes }) if bytes.len() == 16 => {
            Ok((SessionId(bytes.try_into().expect("the length was checked")), digest))
        }
        Some(Value::Binary { .. }) => {
            Err(Error::new(Code::INVALID_UUID, "uuid must be a 16-byte binary field with UUID (4) subtype"))
        }
        other => {
            let kind = other.map_or(Kind(0), |value| value.kind()).name();
            Err(Error::type_mismatch(format!(
                "BSON field '{owner}.id' is the wrong type '{kind}', expected type 'binData'"
            )))
        }
    }
}

/// A time in a read concern. Fails with `TypeMismatch` (14) for values of other types, and for null.
fn read_concern_time(fields: &Fields<'_>, name: &str) -> Result<Option<Timestamp>> {
    match fields.value(name) {
        None => Ok(None),
        Some(Value::Timestamp(time)) => Ok(Some(time)),
        Some(_) => Err(Error::type_mismatch(format!("readConcern.{name} must be a timestamp"))),
    }
}

fn int32(value: &Value<'_>) -> Option<i32> {
    match value {
        Value::Int32(number) => Some(*number),
        Value::Int64(number) => i32::try_from(*number).ok(),
        _ => None,
    }
}

/// The `hint` among these fields.
pub(crate) fn hint_of(fields: &Fields<'_>) -> Result<Option<Hint>> {
    fields.value("hint").map_or(Ok(None), |hint| Hint::parse(&hint))
}
