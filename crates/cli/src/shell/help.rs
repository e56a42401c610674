//! The shell's `help`, generated from the tables that the parser and the completion use.
//!
//! The session prints it.

use super::method::{self, Method, Owner};
use super::words::WORDS;

const OVERVIEW: &str = r#"A statement is a method call or plain words. Enter in an open bracket starts a new line.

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
  help scripts                 arithmetic, variables, conditions, exit codes
  help sh, help rs             methods for shards and replica sets"#;

const SCRIPTS: &str = r#"Statements end with ';' or with their line. They may use this part of JavaScript; for functions and loops, use mongosh.

  db.stats().collections                    fields, [0] and .length of any result; ?. if it may be null
  60 * 60 * 24                              + - * / % **  < <= > >= == != === !==  ! && || ??  a ? b : c
  new Date(Date.now() - 3600 * 1000)        new Date(2024, 0, 1) is in local time; Date.UTC, getTime, getFullYear, ..
  const n = db.users.countDocuments()       also let and var; db = db.getSiblingDB("shop")
  if (n == 0) { quit(2) } else { .. }       quit(CODE) sets the exit code
  try { rs.status() } catch (e) { .. }      e.code, e.codeName, e.message; throw new Error("why")
  print("users:", n)                        printjson, console.log, JSON.stringify, EJSON.stringify
  process.env.NAME                          sleep(MILLISECONDS), passwordPrompt(), Number, String, parseInt
  Math.round(2.5)                           abs, ceil, floor, max, min, pow, random, sqrt, trunc; Object.keys
  "a,b".split(",").includes("a")            at, slice, join, indexOf, startsWith, toFixed, toString, equals, .."#;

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
pub(super) fn text(topic: Option<&str>) -> String {
    match topic {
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
