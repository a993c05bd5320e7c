//! The write commands of a server and their arguments, from its own `COMMAND DOCS`.

use redis::{Connection, Value};
use testkit::programs::redis;

use crate::servers::{Server, field, list, run, text};

/// A write command. The name of a subcommand has two words.
pub struct Syntax {
    pub name: String,
    pub group: String,
    pub blocks: bool,
    pub arguments: Vec<Argument>,
}

pub struct Argument {
    pub name: String,
    pub kind: String,
    pub token: Option<String>,
    pub flags: Vec<String>,
    pub parts: Vec<Self>,
}

impl Argument {
    pub fn is(&self, flag: &str) -> bool {
        self.flags.iter().any(|it| it == flag)
    }

    /// Returns its token and those of its parts.
    pub fn tokens(&self) -> Vec<&str> {
        let inner = self.parts.iter().flat_map(Self::tokens);
        self.token.as_deref().into_iter().chain(inner).collect()
    }
}

/// Redis 6 cannot describe its commands. Redis 7 says since when each of them and each option exists.
pub fn of(server: &mut Connection) -> Vec<Syntax> {
    if redis::cmd("COMMAND")
        .arg("DOCS")
        .arg("GET")
        .exec(server)
        .is_ok()
    {
        return described_by(server, false);
    }
    let newer = Server::start(&redis("distribution"), &[]);
    described_by(&mut newer.connect(), true)
}

fn described_by(server: &mut Connection, is_before_7: bool) -> Vec<Syntax> {
    let is_old = |doc: &Value| {
        // The description of this option lacks its version.
        field(doc, "token").is_none_or(|it| text(it) != "ENTRIESREAD")
            && field(doc, "since").is_none_or(|it| text(it).as_str() < "7")
    };
    let exists = |doc: &Value| !is_before_7 || is_old(doc);
    let all = run(server, "COMMAND");
    let subcommands = list(&all).iter().flat_map(|it| list(&list(it)[9]));
    let mut found = Vec::new();
    for command in list(&all).iter().chain(subcommands).map(list) {
        let (name, flags) = (text(&command[0]), list(&command[2]));
        let has = |flag| flags.iter().any(|it| text(it) == flag);
        let docs = run(server, &format!("COMMAND DOCS {name}"));
        let doc = &list(&docs)[1];
        if has("write") && exists(doc) {
            found.push(Syntax {
                name: name.replace('|', " ").to_uppercase(),
                group: text(field(doc, "group").unwrap()),
                blocks: has("blocking"),
                arguments: arguments(doc, &exists),
            });
        }
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    found
}

fn arguments(doc: &Value, exists: &dyn Fn(&Value) -> bool) -> Vec<Argument> {
    let all = field(doc, "arguments").map(list).unwrap_or_default();
    let argument = |doc: &Value| Argument {
        name: text(field(doc, "name").unwrap()).replace('_', "-"),
        kind: text(field(doc, "type").unwrap()),
        token: field(doc, "token").map(text),
        flags: field(doc, "flags")
            .map(list)
            .unwrap_or_default()
            .iter()
            .map(text)
            .collect(),
        parts: arguments(doc, exists),
    };
    all.iter().filter(|it| exists(it)).map(argument).collect()
}
