//! The shell's `help`, generated from the tables that the rewriter and the completion use.
//!
//! The session prints it.

use super::Dialect;
use super::method::{self, Method, Owner};
use super::rewrite::WORDS;

const OVERVIEW: &str = r#"A statement is JavaScript, or plain words. Enter in an open bracket starts a new line.

  db.users.insertOne({name: "Ada", born: ISODate("1815-12-10")})
  db.users.find({age: {$gt: 30}}).sort({age: -1}).limit(5)
  db.users.findOne({name: "Ada"}).born.getFullYear()
  find users {age: {$gt: 30}} sort {age: -1} limit 5
  update users {name: "Ada"} {$set: {age: 36}}

  use shop                     switch to another database
  show dbs                     databases and their sizes
  show collections             collections of this database
  show indexes users           indexes of a collection
  show users                   users of this database; also roles and profile
  it                           the next page of the last result
  exit                         leave (or Ctrl-D)

  help words                   statements in plain words
  help methods                 methods of collections and databases
  help cursor                  what can follow find(..)
  help values                  dates, ids, regular expressions, numbers
  help scripts                 loops, files, transactions, exit codes
  help sh, help rs             methods for shards and replica sets"#;

const SCRIPTS: &str = r#"The shell runs JavaScript. A method returns when the server has answered, so it needs no await.

  for (let i = 0; i < 9; i++) db.users.insertOne({name: `user ${i}`})
  db.users.find().forEach(user => print(user.name))

  db = db.getSiblingDB("shop")              connect("mongodb://db2/shop") for another server
  try { rs.status() } catch (e) { .. }      e.code, e.codeName, e.message
  quit(2)                                   ends the script with this exit code
  print("users:", n)                        printjson, console.log, EJSON.stringify
  load("setup.js")                          fs.readFileSync, require("./data.json")
  process.env.NAME                          sleep(MILLISECONDS), passwordPrompt()
  s = db.getMongo().startSession()          s.withTransaction(() => s.getDatabase("shop").users.deleteOne({}))"#;

const MONGOSH_TOPICS: &str = "Commands: use shop, show dbs, show collections, it, exit. More: help methods, help cursor, help sh, help rs";

const VALUES: &str = r#"Documents are JSON. Names without quotes, 'single' quotes, trailing commas and comments are also allowed.

  ObjectId("65f1c0ffee65f1c0ffee65f1")      ObjectId() creates a new one
  ISODate("2024-05-01T12:30:00Z")           ISODate("2024-05-01"), new Date() is now
  /^ada/i                                   RegExp("^ada", "i")
  NumberLong("5")  NumberInt(5)             64-bit and 32-bit integers; 5.0 is a double
  NumberDecimal("9.99")                     decimal, for money
  UUID("...")  BinData(0, "aGk=")           binary
  Timestamp(1714566600, 1)                  BSON timestamp
  MinKey()  MaxKey()                        before and after every other value
  {"$oid": ".."}  {"$date": ".."}           Extended JSON works everywhere"#;

/// The help on `topic`, or the overview.
pub(super) fn text(topic: Option<&str>, dialect: Dialect) -> String {
    match topic {
        None | Some("values" | "words") if dialect == Dialect::Mongosh => {
            format!("{SCRIPTS}\n\n{MONGOSH_TOPICS}")
        }
        None => OVERVIEW.to_owned(),
        Some("values") => VALUES.to_owned(),
        Some("words") => {
            let lines = WORDS.iter().map(|(_, example)| format!("  {example}"));
            lines.collect::<Vec<_>>().join("\n")
        }
        Some("scripts") => SCRIPTS.to_owned(),
        Some("methods") => format!("{}\n{}", list(Owner::Collection), list(Owner::Database)),
        Some("cursor") => list(Owner::Cursor),
        Some("sh") => list(Owner::Sharding),
        Some("rs") => list(Owner::ReplicaSet),
        Some(other) => one(other),
    }
}

/// The help on all methods of an owner.
pub(super) fn list(owner: Owner) -> String {
    Vec::from_iter(owner.methods().iter().map(|method| entry(owner, method))).join("\n")
}

fn entry(owner: Owner, method: &Method) -> String {
    format!("  {}{}{}\n      {}", owner.prefix(), method.name, method.usage, method.about)
}

/// The help on one word, or on the methods of one name.
fn one(name: &str) -> String {
    if let Some((_, example)) = WORDS.iter().find(|(word, _)| *word == name) {
        return format!("  {example}");
    }
    let entries = Owner::ALL.into_iter().filter_map(|owner| Some(entry(owner, method::find(owner, name)?)));
    match Vec::from_iter(entries).join("\n") {
        none if none.is_empty() => format!("no help on {name:?}; 'help' lists the topics"),
        entries => entries,
    }
}
