use valkey::ServerInfo;

use super::*;

fn page(text: &str, rejects_writes: bool) -> String {
    let info = ServerInfo::parse(text).unwrap();
    let server = Server {
        text: text.to_owned(),
        info,
        fence: 1,
        rejects_writes,
    };
    let sample = Sample {
        server: Some(server),
        sentinel: None,
        free_bytes: None,
        backups: None,
        spare_voters: None,
        now: Timestamp::UNIX_EPOCH,
    };
    let units = [("10.0.0.1".to_owned(), "valkey/1".to_owned())].into();
    render(
        &sample,
        &Facts {
            units,
            ..Facts::default()
        },
    )
}

#[test]
fn values_have_the_units_that_their_names_promise() {
    let replica =
        "master_repl_offset:900\r\nslave0:ip=10.0.0.1,port=6379,state=online,offset=700,lag=3";
    let command = "cmdstat_config|get:calls=4,usec=2500,usec_per_call=625.00,rejected_calls=1";
    for (fields, line) in [
        (
            replica,
            r#"valkey_replication_lag_bytes{replica="valkey/1"} 200"#,
        ),
        (
            replica,
            r#"valkey_replication_lag_seconds{replica="valkey/1"} 3"#,
        ),
        (command, r#"redis_commands_total{cmd="config|get"} 4"#),
        (
            command,
            r#"redis_commands_duration_seconds_total{cmd="config|get"} 0.0025"#,
        ),
        (
            "db3:keys=5,expires=2",
            r#"redis_db_keys_expiring{db="db3"} 2"#,
        ),
        ("", r#"redis_db_keys{db="db0"} 0"#),
        (
            "errorstat_OOM:count=7",
            r#"redis_errors_total{err="OOM"} 7"#,
        ),
        ("aof_last_write_status:err", "redis_aof_last_write_status 0"),
        ("aof_last_write_status:err", "valkey_accepts_writes 0"),
        ("aof_last_write_status:ok", "valkey_accepts_writes 1"),
        (
            "aof_enabled:0\r\nrdb_last_bgsave_status:err",
            "valkey_accepts_writes 0",
        ),
        (
            "aof_enabled:1\r\nrdb_last_bgsave_status:err",
            "valkey_accepts_writes 1",
        ),
    ] {
        let page = page(&format!("role:master\r\n{fields}\r\n"), false);
        assert!(page.lines().any(|it| it == line), "{line}: {page}");
    }
    let fenced = page("role:master\r\naof_last_write_status:ok\r\n", true);
    assert!(
        fenced.contains("\nvalkey_accepts_writes 0\n")
            && fenced.contains("\nvalkey_write_fence_engaged 1\n")
    );
}

#[test]
fn nothing_that_a_client_chooses_becomes_a_label() {
    let text = "role:slave\r\nmaster_host:chosen\r\nmaster_port:6379\r\nmaster_link_status:up\r\n\
        errorstat_chosen:count=1\r\nslave0:ip=chosen,port=6379,state=online,offset=1,lag=0\r\n";
    let page = page(text, false);
    assert!(
        page.contains("redis_master_link_up{") && !page.contains("chosen"),
        "{page}"
    );
}

#[test]
fn the_reference_lists_every_metric_and_rules_and_dashboard_use_no_other() {
    use std::collections::BTreeSet;
    fn names(text: &str) -> BTreeSet<&str> {
        let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let others = [
            "redis_",
            "valkey_",
            "redis_exporter",
            "redis_mode",
            "redis_version",
            "valkey_version",
        ];
        words
            .filter(|word| word.starts_with("redis_") || word.starts_with("valkey_"))
            .filter(|word| !others.contains(word))
            .collect()
    }
    let served = names(concat!(
        include_str!("mod.rs"),
        include_str!("backups.rs"),
        include_str!("facts.rs"),
        include_str!("import.rs"),
        include_str!("gateway.rs"),
        include_str!("sentinel.rs"),
        include_str!("server.rs")
    ));
    assert_eq!(
        names(include_str!("../../../docs/reference/metrics.md")),
        served
    );
    let used = names(concat!(
        include_str!("../../../monitoring/alerts.yaml"),
        include_str!("../../../monitoring/dashboard.json")
    ));
    assert_eq!(&used - &served, BTreeSet::new());
}
