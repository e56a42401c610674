//! The methods of a database.

use bson::{Bson, Document, doc};

use super::{
    Action, Arguments, Built, HELP, Method, ask, cluster, collection, converted, data, each, method, run,
    run_admin, scripted, send, users,
};
use crate::request::{self, Answer, Request};
use crate::shell::value::Collection;

pub(super) const METHODS: &[Method] = &[
    method("adminCommand", "({serverStatus: 1})", "run a command on the admin database", |call| {
        run_admin(call.command()?, Document::new())
    }),
    method("aggregate", "([{$documents: [{a: 1}]}])", "run a pipeline that needs no collection", |call| {
        collection::aggregate(call, 1.into())
    }),
    scripted("auth", "(\"ada\", passwordPrompt())", "sign in as a user of this database"),
    method("changeUserPassword", "(\"ada\", passwordPrompt())", "set the password of a user", |call| {
        let command = doc! { "updateUser": call.string("name")?, "pwd": call.string("password")? };
        users::write(call, command)
    }),
    method("createCollection", "(\"users\")", "create an empty collection", |call| {
        create(call.string("name")?, "collection", call.any_options()?)
    }),
    method("createRole", "({role: \"clerk\", privileges: [], roles: [\"read\"]})", "define a role", |call| {
        users::create(call, "role")
    }),
    method(
        "createUser",
        "({user: \"ada\", pwd: passwordPrompt(), roles: [\"read\"]})",
        "create a user",
        |call| users::create(call, "user"),
    ),
    method("createView", "(\"adults\", \"users\", [{$match: {age: {$gte: 18}}}])", "create a view", |call| {
        let name = call.string("name")?;
        let mut options = doc! { "viewOn": call.string("source")?, "pipeline": call.array("pipeline")? };
        options.extend(call.any_options()?);
        create(name, "view", options)
    }),
    method("currentOp", "({secs_running: {$gt: 3}})", "the running operations", |call| {
        let filter = match call.flag() {
            Some(all) => doc! { "$all": all },
            None => call.optional_document("filter")?,
        };
        run_admin(doc! { "currentOp": 1 }, filter)
    }),
    method("dropAllRoles", "()", "remove the roles of this database", |call| {
        users::write(call, doc! { "dropAllRolesFromDatabase": 1 })
    }),
    method("dropAllUsers", "()", "remove the users of this database", |call| {
        users::write(call, doc! { "dropAllUsersFromDatabase": 1 })
    }),
    method("dropDatabase", "()", "delete the database", |_| {
        send(Request::new(doc! { "dropDatabase": 1 }, Answer::Done("dropped the database".into())))
    }),
    method("dropRole", "(\"clerk\")", "remove a role", users::drop),
    method("dropUser", "(\"ada\")", "remove a user", users::drop),
    method("getCollection", "(\"odd name\")", "a collection with an unusual name", |call| {
        let name = call.string("name")?;
        Ok(Action::Collection(Collection { name, ..call.receiver.clone() }))
    }),
    method("getCollectionInfos", "({name: \"users\"})", "the collections with their options", |call| {
        let mut command =
            doc! { "listCollections": 1, "filter": call.optional_document("filter")?, "cursor": {} };
        for name in ["nameOnly", "authorizedCollections"] {
            command.extend(call.flag().map(|flag| (name.to_owned(), Bson::Boolean(flag))));
        }
        command.extend(call.any_options()?);
        send(Request::new(command, Answer::Documents { all: true }))
    }),
    method("getCollectionNames", "()", "list the collections", |_| {
        converted(request::list_collections(), |collections| each(&collections, "name").into())
    }),
    scripted("getMongo", "()", "the connection, with getDB, getDBNames and startSession"),
    method("getName", "()", "the name of this database", |call| data(&call.receiver.database)),
    method("getProfilingStatus", "()", "what the profiler records", |_| {
        run(doc! { "profile": -1 }, Document::new())
    }),
    method("getRole", "(\"read\", {showPrivileges: true})", "describe a role", |call| {
        users::get(call, "rolesInfo", "roles")
    }),
    method("getRoles", "()", "the roles of this database", |call| {
        run(doc! { "rolesInfo": 1 }, call.any_options()?)
    }),
    method("getSiblingDB", "(\"other\")", "another database", |call| {
        Ok(Action::Database(call.string("name")?))
    }),
    method("getUser", "(\"ada\")", "describe a user", |call| users::get(call, "usersInfo", "users")),
    method("getUsers", "()", "the users of this database", |call| {
        run(doc! { "usersInfo": 1 }, call.any_options()?)
    }),
    method("grantPrivilegesToRole", "(\"clerk\", [{..}])", "add privileges to a role", users::change),
    method("grantRolesToRole", "(\"clerk\", [\"read\"])", "let a role inherit others", users::change),
    method("grantRolesToUser", "(\"ada\", [\"read\"])", "give roles to a user", users::change),
    method("hello", "()", "the role of the server", |_| ask("hello")),
    HELP,
    method("hostInfo", "()", "the machine of the server", |_| ask("hostInfo")),
    method("isMaster", "()", "the older form of hello", is_master),
    method("killOp", "(\"n1:42\")", "cancel an operation of currentOp", |call| {
        run_admin(doc! { "killOp": 1, "op": call.value("opid")? }, Document::new())
    }),
    method("listCommands", "()", "the commands of the server", |_| {
        send(Request::admin(doc! { "listCommands": 1 }, Answer::Field("commands")))
    }),
    method("printShardingStatus", "()", "the same as sh.status", cluster::status),
    method("revokePrivilegesFromRole", "(\"clerk\", [{..}])", "take privileges from a role", users::change),
    method(
        "revokeRolesFromRole",
        "(\"clerk\", [\"read\"])",
        "let a role no longer inherit others",
        users::change,
    ),
    method("revokeRolesFromUser", "(\"ada\", [\"read\"])", "take roles from a user", users::change),
    method("runCommand", "({ping: 1})", "run a command on this database", |call| {
        run(call.command()?, Document::new())
    }),
    method("serverBuildInfo", "()", "the server's versions", |_| ask("buildInfo")),
    method("serverCmdLineOpts", "()", "the server's options", |_| ask("getCmdLineOpts")),
    method("serverStatus", "()", "the server's counters", |call| {
        run_admin(doc! { "serverStatus": 1 }, call.any_options()?)
    }),
    method(
        "setProfilingLevel",
        "(1, {slowms: 50})",
        "record nothing (0), slow operations (1) or all (2)",
        |call| run(doc! { "profile": call.value("level")? }, call.number_or_options("slowms")?),
    ),
    method("shutdownServer", "()", "stop a node of 'psdb mongod'", |call| {
        run_admin(doc! { "shutdown": 1 }, call.any_options()?)
    }),
    method("stats", "()", "sizes and counts of the database", |call| {
        run(doc! { "dbStats": 1 }, call.number_or_options("scale")?)
    }),
    method("updateRole", "(\"clerk\", {roles: []})", "change a role", users::update),
    method("updateUser", "(\"ada\", {roles: [\"readWrite\"]})", "change a user", users::update),
    method("version", "()", "the server's version", |_| {
        send(Request::admin(doc! { "buildInfo": 1 }, Answer::Field("version")))
    }),
    method("watch", "()", "a cursor of the changes in this database", |call| {
        collection::watch(call, 1.into())
    }),
];

fn create(name: String, noun: &str, options: Document) -> Built {
    let mut command = doc! { "create": &name };
    command.extend(options);
    send(Request::new(command, Answer::Done(format!("created {noun} {name}"))))
}

/// As in `mongosh`, the reply also has the newer name of its flag.
pub(super) fn is_master(_: &mut Arguments) -> Built {
    converted(Request::admin(doc! { "isMaster": 1 }, Answer::Reply), |mut reply: Bson| {
        if let Some(fields) = reply.as_document_mut() {
            fields.insert("isWritablePrimary", fields.get_bool("ismaster").unwrap_or(false));
        }
        reply
    })
}
