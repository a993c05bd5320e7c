//! Metrics, rules and the dashboard reach a real Prometheus through the relations, and logs reach the address of Loki.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    thread,
    time::Instant,
};

use serde_json::{Value, json};
use testkit::{
    hooks::{self, exec},
    model::{A_UNIT, Model, Unit},
    pods::Net,
    programs::repository,
    prometheus::{PORT, Prometheus, promtool, scrape},
    python_charm,
    wire::info_field,
    writers::Writers,
};

/// What the panels of the dashboards 763 and 11835 on grafana.com compute.
const COMMON_PANELS: [&str; 15] = [
    "max_over_time(redis_uptime_in_seconds[1m]) > 0",
    "redis_connected_clients > 0",
    "redis_blocked_clients",
    "redis_memory_used_bytes / redis_memory_max_bytes < 1",
    "rate(redis_commands_processed_total[1m]) > 0",
    "irate(redis_keyspace_hits_total[5m])",
    "irate(redis_keyspace_misses_total[5m])",
    "rate(redis_net_input_bytes_total[5m]) > 0",
    "rate(redis_net_output_bytes_total[5m]) > 0",
    "sum by (db) (redis_db_keys{db='db0'}) > 0",
    "sum(redis_db_keys) - sum(redis_db_keys_expiring) > 0",
    "rate(redis_expired_keys_total[5m])",
    "rate(redis_evicted_keys_total[5m])",
    "topk(5, irate(redis_commands_total{cmd!=''}[1m])) > 0",
    "irate(redis_commands_duration_seconds_total[1m]) / irate(redis_commands_total[1m]) > 0",
];

#[test]
fn the_alert_rules_pass_their_tests_and_each_has_a_case_and_a_runbook() {
    let path = |name| repository().join(name);
    promtool(["test", "rules"], &path("monitoring/alerts.test.yaml"));
    let read = |name| fs::read_to_string(path(name)).unwrap();
    let (cases, page) = (
        read("monitoring/alerts.test.yaml"),
        read("docs/reference/alerts.md"),
    );
    let rules = read("monitoring/alerts.yaml") + &read("monitoring/host-alerts.yaml");
    let names: Vec<_> = rules
        .lines()
        .filter_map(|it| it.trim().strip_prefix("- alert: "))
        .collect();
    let described: Vec<_> = page
        .lines()
        .filter_map(|it| it.strip_prefix("## "))
        .collect();
    assert_eq!(names, described);
    for name in names {
        assert!(cases.contains(&format!("\"{name}\"")), "{name} has no case");
        assert!(
            rules.contains(&format!("alerts.md#{}\n", name.to_lowercase())),
            "{name} has no link"
        );
    }
}

#[test]
fn an_agent_gets_targets_rules_and_a_dashboard_whose_panels_have_data() {
    let model = Model::new();
    let options = [("maxmemory", "256mb"), ("tls", "true")];
    model.deploy(3, &[&options[..], &testkit::gateway::DURABLE].concat());
    let primary = model.settled(3, A_UNIT * 3).primary;
    assert!(
        scrape(primary.address).is_err(),
        "nobody has asked for metrics"
    );

    let configs = relate_agent(&model);
    let prometheus = Prometheus::start(&configs[0].1["metrics_alert_rules"].to_string());
    prometheus.watch(configs.iter().map(|(unit, config)| {
        let target = &config["metrics_scrape_jobs"][0]["static_configs"][0]["targets"][0];
        (unit.clone(), target.as_str().unwrap().to_owned())
    }));
    let writers = Writers::start_usual(&model);
    model.settled(3, A_UNIT);
    model.switch_over(None);
    let primary = model.settled(3, A_UNIT).primary;
    let mut queries = vec![
        format!(
            "count(valkey_sentinel_primary_info{{primary='{}'}}) == 3",
            primary.name
        ),
        format!("valkey_accepts_writes{{juju_unit='{}'}} == 1", primary.name),
        "count(valkey_fault_tolerance == 1) == 3".to_owned(),
        "count(valkey_last_primary_change_timestamp_seconds{kind='switchover'}) == 3".to_owned(),
        "count(valkey_certificate_expiry_timestamp_seconds > time() + 300 * 86400) == 6".to_owned(),
        "count(valkey_certificate_renewal_due == 0) == 3".to_owned(),
        "absent(ALERTS)".to_owned(),
    ];
    queries.extend(COMMON_PANELS.map(str::to_owned));
    queries.extend(queries_of(&configs[0].1["dashboards"][0]));
    for query in queries {
        model.wait_until("a query has data", A_UNIT, || {
            // For the panels with the errors and the barriers.
            let wire = testkit::gateway::connect(&model, &primary, A_UNIT);
            let _ = wire.and_then(|mut it| it.call(&["GET"]));
            prometheus.has(&query)
        });
    }
    writers.expect_nothing_lost(&model, &primary);
    drop(prometheus);
    expect_floods_to_be_harmless(&model, &primary);

    model.juju(&["remove-relation", "valkey", "agent"]);
    model.wait_until("the port closes", A_UNIT, || {
        hooks::hook(&model, &primary.name);
        scrape(primary.address).err().ok_or("it is open".to_owned())
    });
}

/// Relates a subordinate agent, and returns what it got from each unit.
fn relate_agent(model: &Model) -> Vec<(String, Value)> {
    let charm = python_charm::prepare(
        &repository().join("tests/charms/agent"),
        &["ops==3.9.0", "cosl==1.11.3"],
    );
    let output = model.state().join("agent-output");
    fs::create_dir(&output).unwrap();
    let python = format!("AGENT_PYTHON={}", charm.interpreter);
    let directory = format!("AGENT_OUTPUT={}", output.display());
    model.juju(&[
        "deploy",
        charm.place.to_str().unwrap(),
        "agent",
        "--env",
        &python,
        "--env",
        &directory,
    ]);
    model.juju(&["integrate", "valkey", "agent"]);
    let config = |unit: Unit| {
        model.wait_until("the agent understands its unit", A_UNIT * 3, || {
            let text = fs::read(output.join(unit.name.replace('/', "-"))).unwrap_or_default();
            let config = serde_json::from_slice(&text).map_err(|error| error.to_string())?;
            Ok((unit.name.clone(), config))
        })
    };
    model.units().into_iter().map(config).collect()
}

/// Returns the queries of a dashboard, with "All" in every variable.
fn queries_of(dashboard: &Value) -> Vec<String> {
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels
        .filter(|it| it["type"] != "row")
        .flat_map(|it| it["targets"].as_array().unwrap());
    let filled = targets.map(|target| {
        let query = target["expr"]
            .as_str()
            .unwrap()
            .replace("$__rate_interval", "1m");
        let variables = [
            "$juju_model_uuid",
            "$juju_model",
            "$juju_application",
            "$juju_unit",
        ];
        variables
            .iter()
            .fold(query, |query, name| query.replace(name, ".*"))
    });
    filled.collect()
}

/// Expects that silent connections keep no scraper out, and that many scrapes cause no more questions than a few.
fn expect_floods_to_be_harmless(model: &Model, unit: &Unit) {
    let count = |field| -> u64 {
        let info = model
            .server(unit.address)
            .unwrap()
            .call(&["INFO", "all"])
            .unwrap();
        let value = info_field(&info.text().unwrap(), field).unwrap();
        value
            .split([',', '='])
            .find_map(|it| it.parse().ok())
            .unwrap()
    };
    let _silent: Vec<_> = (0..100)
        .map(|_| TcpStream::connect((unit.address, PORT)).unwrap())
        .collect();
    let (begun, before) = (Instant::now(), count("cmdstat_info"));
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                for _ in 0..15 {
                    model.wait_until("a scrape succeeds", A_UNIT, || scrape(unit.address));
                }
            });
        }
    });
    // Sentinels and the rest of the watcher ask about ten times per second.
    let asked = count("cmdstat_info") - before;
    assert!(
        asked < 30 * (begun.elapsed().as_secs() + 1),
        "{asked} questions in {:?}",
        begun.elapsed()
    );
}

#[test]
fn all_units_report_the_same_failover_even_one_that_joins_later() {
    let model = Model::new().detecting();
    model.deploy(3, &[("metrics-port", "9121")]);
    let old = model.settled(3, A_UNIT * 3).primary;
    model.handle(&["kill", &old.name]);
    let new = model.promoted(&old);
    let shows = |line: &str| {
        model.wait_until(line, A_UNIT, || {
            let page = scrape(new.address)?;
            page.contains(line).then_some(()).ok_or(page)
        });
    };
    shows("_timestamp_seconds{kind=\"failover\"}");
    shows("valkey_fault_tolerance 0");
    model.handle(&["reboot", &old.name]);
    model.add_units(1);
    model.settled(4, A_UNIT * 3);
    shows("valkey_fault_tolerance 1");
    let history = model.wait_until("all units have one history", A_UNIT, || {
        let ask = |unit: &Unit| crate::actions::ask(&model, &unit.name, "failover-history", &[]);
        let mut all: Vec<_> = model.units().iter().map(ask).collect();
        all.dedup();
        if all.len() == 1 {
            Ok(all.remove(0))
        } else {
            Err(format!("{all:#?}"))
        }
    });
    let [.., failover, first] = &history.as_array().unwrap()[..] else {
        panic!("{history}");
    };
    assert_eq!(
        [&first["to"], &failover["from"], &failover["to"]],
        [old.name.as_str(), &old.name, &new.name]
    );
    // The detection time is two seconds or more.
    assert!((2000..60_000).contains(&failover["pause-ms"].as_u64().unwrap()));
}

#[test]
fn pods_announce_their_metrics_and_send_their_logs_while_loki_is_related() {
    let _net = Net::enter();
    let model = Model::in_pods();
    model.deploy(1, &[]);
    let observer = repository().join("tests/charms/observer");
    model.juju(&["deploy", observer.to_str().unwrap(), "observer"]);
    for endpoint in ["metrics-endpoint", "grafana-dashboard", "logging"] {
        model.juju(&["integrate", &format!("valkey:{endpoint}"), "observer"]);
    }
    let unit = model.settled(1, A_UNIT * 2).primary;
    let on = |endpoint: &str, tool: &str, rest: &str| {
        let command =
            format!("for id in $(relation-ids {endpoint}); do {tool} -r $id {rest}; done");
        exec(&model, "observer/0", &command).trim().to_owned()
    };
    let published = |endpoint: &str, key: &str| -> Value {
        model.wait_until(key, A_UNIT, || {
            let text = on(endpoint, "relation-get", &format!("--app {key} valkey"));
            serde_json::from_str(&text).map_err(|_| text)
        })
    };
    testkit::related::wait_until_idle(&model, "observer");
    let job = json!([{"metrics_path": "/metrics", "static_configs": [{"targets": ["*:9121"]}]}]);
    assert_eq!(published("metrics-endpoint", "scrape_jobs"), job);
    let metadata = published("metrics-endpoint", "scrape_metadata");
    assert_eq!(published("logging", "metadata"), metadata);
    let rules = published("metrics-endpoint", "alert_rules");
    assert_eq!(
        rules["groups"][0]["rules"][0]["labels"]["juju_model_uuid"],
        metadata["model_uuid"].as_str().unwrap()
    );
    let template = &published("grafana-dashboard", "dashboards")["templates"]["file:valkey"];
    assert!(template["content"].as_str().unwrap().starts_with("/Td6WFo"));
    assert_eq!(
        on(
            "metrics-endpoint",
            "relation-get",
            "prometheus_scrape_unit_address valkey/0"
        ),
        unit.host
    );
    model.wait_until("the pod serves metrics", A_UNIT, || {
        let page = scrape(unit.address)?;
        page.contains("valkey_sentinel_primary_info{primary=\"valkey/0\"}")
            .then_some(())
            .ok_or(page)
    });

    let here = TcpStream::connect((unit.address, PORT))
        .unwrap()
        .local_addr()
        .unwrap();
    let loki = TcpListener::bind((here.ip(), 0)).unwrap();
    loki.set_nonblocking(true).unwrap();
    let url = json!({"url": format!("http://{}/loki/api/v1/push", loki.local_addr().unwrap())});
    on("logging", "relation-set", &format!("endpoint='{url}'"));
    model.wait_until("the server's log arrives", A_UNIT, || {
        let _ = model
            .server(unit.address)
            .and_then(|mut it| it.call(&["SAVE"]));
        let body = pushed(&loki).map_err(|error| error.to_string())?;
        let expected = ["DB saved on disk", r#""juju_unit":"valkey/0""#];
        expected
            .iter()
            .all(|it| body.contains(it))
            .then_some(())
            .ok_or(body)
    });
    let plan = || {
        exec(
            &model,
            "valkey/0",
            "PEBBLE_SOCKET=/charm/containers/valkey/pebble.socket /charm/bin/pebble plan",
        )
    };
    assert!(plan().contains("- all"));
    model.juju(&["remove-relation", "valkey:logging", "observer"]);
    model.wait_until("no logs are sent", A_UNIT, || {
        let plan = plan();
        (!plan.contains("- all")).then_some(()).ok_or(plan)
    });

    on(
        "metrics-endpoint",
        "relation-set",
        r#"--app event='{"errors": "bad rule"}'"#,
    );
    model.wait_until("the status shows the error", A_UNIT, || {
        let message = model.unit("valkey/0").message;
        message
            .contains("observer reports: bad rule")
            .then_some(())
            .ok_or(message)
    });
}

/// Accepts one request as Loki would, and returns its body.
fn pushed(loki: &TcpListener) -> std::io::Result<String> {
    let (mut stream, _) = loki.accept()?;
    stream.set_read_timeout(Some(A_UNIT))?;
    let mut reader = BufReader::new(&stream);
    let head = reader
        .by_ref()
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty());
    let lengths = head.filter_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let length = lengths.last().unwrap_or(0);
    let mut body = String::new();
    reader.take(length).read_to_string(&mut body)?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")?;
    Ok(body)
}
