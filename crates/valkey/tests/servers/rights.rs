//! What the users of programs may do, and the settings that people may give, on real servers.

use std::{collections::BTreeSet, fs, net::SocketAddr, time::Duration};

use testkit::{
    programs::{newest_valkey, repository},
    valkey_cluster::Cluster,
    wire::{Reply, Wire},
};
use valkey::{
    InternalUser, Password,
    configuration::{ALLOWED, FurtherSettings, declared_user_with_channels},
    limits::LEASE_KEY,
};

fn log_in(cluster: &Cluster, user: &str) -> Wire {
    let address = SocketAddr::new(cluster.address(0), cluster.nodes[0].server.port());
    let password = cluster.credentials.password(InternalUser::CharmedOperator);
    Wire::connect(address, user, password.expose(), Duration::from_secs(10)).unwrap()
}

/// Declares a user with the operator's password.
async fn declare(cluster: &Cluster, [name, role, keys, channels]: [&str; 4]) {
    let password: &Password = cluster.credentials.password(InternalUser::CharmedOperator);
    let line = declared_user_with_channels(name, &[password.sha256_hex()], role, keys, channels);
    cluster
        .server(0)
        .await
        .set_users(&line.unwrap())
        .await
        .unwrap();
}

async fn newest() -> Cluster {
    let mut cluster = Cluster::empty_of(newest_valkey());
    let node = cluster.add_node();
    cluster.start_server(node, None);
    cluster.server(node).await;
    cluster
}

#[tokio::test]
async fn everyday_commands_work_and_other_peoples_names_stay_closed() {
    let cluster = Cluster::servers(1).await;
    declare(&cluster, ["whole", "read-write", "*", ""]).await;
    declare(&cluster, ["reader", "read-only", "*", ""]).await;
    declare(&cluster, ["shop", "read-write", "shop:*", "shop:room:*"]).await;
    declare(&cluster, ["hears", "read-write", "shop:*", "*"]).await;
    for (user, command, allowed) in [
        ("whole", "SADD ids 1", true),
        (
            "whole",
            "SORT ids BY job:*->rank GET job:*->rank STORE out",
            true,
        ),
        ("whole", &format!("SORT ids STORE {LEASE_KEY}"), false),
        ("whole", &format!("DEL {LEASE_KEY}"), false),
        // The empty key.
        ("whole", "SET  1", true),
        ("whole", "PUBLISH __sentinel__:hello x", false),
        ("whole", "CONFIG GET masterauth", false),
        ("reader", "SORT_RO ids BY job:*->rank", true),
        ("reader", "SORT ids STORE out", false),
        ("shop", "SORT shop:ids BY blog:*", false),
        ("shop", "CLIENT LIST", true),
        ("shop", "ACL WHOAMI", true),
        ("shop", "DBSIZE", true),
        ("shop", "PSUBSCRIBE shop:room:*", true),
        ("shop", "PUBLISH shop:room:1 x", true),
        ("shop", "PSUBSCRIBE *", false),
        ("shop", "SUBSCRIBE blog:news", false),
        ("shop", "SUBSCRIBE __redis__:invalidate", true),
        ("shop", "SUBSCRIBE __keyevent@3__:expired", true),
        ("shop", "PSUBSCRIBE __keyspace@0__:shop:*", true),
        ("shop", "SUBSCRIBE __keyspace@0__:blog:1", false),
        ("shop", "PUBLISH __keyevent@0__:expired blog:1", false),
        ("hears", "PSUBSCRIBE blog:*", true),
        ("hears", "PUBLISH __sentinel__:hello x", false),
        ("hears", "GET blog:1", false),
    ] {
        let words: Vec<&str> = command.split(' ').collect();
        let reply = log_in(&cluster, user).call(&words).unwrap();
        assert_eq!(
            reply.refusal().is_none(),
            allowed,
            "{user}: {command}: {reply}"
        );
    }
    let refusals = cluster.server(0).await.refusals().await.unwrap();
    let last = &refusals[0];
    assert_eq!(
        [&last.user, &last.kind, &last.name],
        ["hears", "key", "blog:1"]
    );
    assert_eq!(last.count, 1);
}

/// Returns the commands in the row of the reference that begins with `title`, as the server names them.
fn listed(title: &str) -> Vec<String> {
    let page = fs::read_to_string(repository().join("docs/reference/roles.md")).unwrap();
    let row = page
        .lines()
        .find(|line| line.starts_with(&format!("| {title}")));
    let cell = row.unwrap().split(" | ").nth(1).unwrap();
    let names = cell.split('`').skip(1).step_by(2);
    names
        .map(|name| name.to_lowercase().replace(' ', "|"))
        .collect()
}

async fn compare_with_reference(cluster: Cluster) {
    let mut operator = log_in(&cluster, "charmed-operator");
    let mut names = |command: &[&str]| -> BTreeSet<String> {
        operator
            .call(command)
            .unwrap()
            .list()
            .iter()
            .filter_map(Reply::text)
            .collect()
    };
    let (mut commands, writing) = (names(&["COMMAND", "LIST"]), names(&["ACL", "CAT", "write"]));
    let groups: BTreeSet<String> = commands
        .iter()
        .filter_map(|it| Some(it.split_once('|')?.0.to_owned()))
        .collect();
    commands.retain(|name| !groups.contains(name) && !name.ends_with("|help"));
    let covers = |title: &str, name: &str| {
        let group = name.split('|').next().unwrap();
        listed(title)
            .iter()
            .any(|it| it == name || *it == format!("{group}|*"))
    };
    let mut differences = Vec::new();
    for (role, keys) in [
        ("admin", "*"),
        ("read-write", "*"),
        ("read-write", "a*"),
        ("read-only", "*"),
    ] {
        declare(&cluster, ["user", role, keys, ""]).await;
        for name in &commands {
            let about = operator.call(&["COMMAND", "INFO", name]).unwrap();
            let arity: i64 = about.list()[0].list()[1].text().unwrap().parse().unwrap();
            let mut run = vec!["ACL", "DRYRUN", "user"];
            run.extend(name.split('|'));
            run.resize(3 + usize::try_from(arity.abs()).unwrap(), "a");
            let is_refused = operator
                .call(&run)
                .unwrap()
                .to_string()
                .contains("no permissions to run");
            let documented = covers("no role", name) && !covers("all roles", name)
                || role != "admin" && covers("only admin", name) && !covers("all roles", name)
                || keys != "*" && covers("only with all keys", name)
                || role == "read-only" && (writing.contains(name) || covers("not read-only", name));
            if is_refused != documented {
                differences.push(format!("{role} {keys}: {name} is refused: {is_refused}"));
            }
        }
    }
    assert!(
        commands.len() > 300 && differences.is_empty(),
        "{differences:#?}"
    );
}

async fn compare_settings(mut cluster: Cluster) {
    let version = cluster.version;
    let mut lines = Vec::new();
    let running = cluster.server(0).await.config_get(&["*"]).await.unwrap();
    for setting in ALLOWED.iter().filter(|it| it.name != "save") {
        let (name, default) = (setting.name, setting.default_in(version));
        let expected = (setting.since <= version).then_some(default);
        assert_eq!(
            running.get(name).map(String::as_str),
            expected,
            "{name} of {version}"
        );
        lines.push(format!("{name} \"{default}\""));
    }
    // A server starts with all of them, also with those of newer versions among them.
    cluster.options.further = FurtherSettings::read(&lines.join("\n")).unwrap();
    let node = cluster.add_node();
    cluster.start_server(node, None);
    let server = cluster.server(node).await;
    for (name, value) in cluster
        .options
        .further
        .live()
        .iter()
        .filter(|it| running.contains_key(it.0))
    {
        server.config_set(&[(name, value)]).await.unwrap();
    }
}

#[tokio::test]
async fn the_reference_lists_what_each_role_cannot_do() {
    compare_with_reference(Cluster::servers(1).await).await;
}

#[tokio::test]
async fn allowed_settings_have_the_defaults_of_the_server() {
    compare_settings(Cluster::servers(1).await).await;
}

#[tokio::test]
async fn the_newest_valkey_has_the_same_roles_and_settings() {
    compare_with_reference(newest().await).await;
    compare_settings(newest().await).await;
}
