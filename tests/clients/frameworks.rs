//! The recipes of `docs/how-to/frameworks.md` and `frameworks-gateway.md`, with the real frameworks and the users that the page declares.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead as _, BufReader},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process_group};
use testkit::{
    declared::{declare, everywhere},
    gateway,
    model::{A_UNIT, Model},
    programs::{repository, shared},
    stores::act,
};

use crate::libraries::install;

const PASSWORD: &str = "0123456789abcdef-0123";

const PYTHON: &str = "python3 -m pip install --quiet --disable-pip-version-check --target libraries \
                      celery==5.7.0 rq==3.1.0 django==5.2.20 django-redis==7.0.0 redis==8.2.1";
const NODE: &str = "npm install --silent --no-audit --no-fund --prefix . bullmq@6.9.0 ioredis@5.11.1 socket.io@4.8.4 \
                    socket.io-client@4.8.4 @socket.io/redis-adapter@8.3.0";

/// The section of the page, the program that uses its recipe, and its commands. The first one prints numbers.
const FRAMEWORKS: [(&str, &str, &[&str]); 6] = [
    (
        "Celery",
        "with_celery.py",
        &["python3 with_celery.py work", "python3 with_celery.py send"],
    ),
    (
        "RQ",
        "with_rq.py",
        &["python3 with_rq.py work", "python3 with_rq.py send"],
    ),
    ("Django", "with_django.py", &["python3 with_django.py"]),
    (
        "BullMQ",
        "with_bullmq.js",
        &["node with_bullmq.js work", "node with_bullmq.js send"],
    ),
    (
        "socket.io",
        "with_socketio.js",
        &["node with_socketio.js work", "node with_socketio.js send"],
    ),
    (
        "Sidekiq",
        "with_sidekiq.rb",
        &["sidekiq -c 1 -r ./with_sidekiq.rb", "ruby with_sidekiq.rb"],
    ),
];

/// The processes of a framework, and how many numbers have arrived.
struct Running {
    name: &'static str,
    processes: Vec<Child>,
    arrived: Arc<AtomicUsize>,
}

impl Drop for Running {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = kill_process_group(Pid::from_child(process), Signal::KILL);
            let _ = process.wait();
        }
    }
}

/// Writes a framework's recipe and program to a directory. Returns that, and the line that declares its user.
fn prepare(
    place: &Path,
    name: &str,
    program: &str,
    with_prefix: bool,
    with_gateway: bool,
) -> (PathBuf, String) {
    let blocks = |page: &str| -> Vec<String> {
        let page = fs::read_to_string(repository().join("docs/how-to").join(page)).unwrap();
        let section = page.split("\n## ").find(|it| it.starts_with(name)).unwrap();
        let blocks = section.split("```").skip(1).step_by(2);
        blocks
            .map(|block| block.split_once('\n').unwrap().1.to_owned())
            .collect()
    };
    let user = blocks("frameworks.md").remove(0);
    let recipe = blocks(if with_gateway {
        "frameworks-gateway.md"
    } else {
        "frameworks.md"
    })
    .pop()
    .unwrap();
    let line = user
        .trim()
        .strip_prefix("shop: ")
        .unwrap()
        .replace("<password>", PASSWORD);
    let lines = recipe
        .split_inclusive('\n')
        .filter(|line| with_prefix || !line.ends_with(" prefix\n"));
    let folder = place.join(format!("{name}-{with_prefix}-{with_gateway}"));
    fs::create_dir_all(&folder).unwrap();
    fs::write(
        folder
            .join(program)
            .with_file_name("recipe")
            .with_extension(Path::new(program).extension().unwrap()),
        lines.collect::<String>(),
    )
    .unwrap();
    fs::copy(
        repository().join("tests/clients/frameworks").join(program),
        folder.join(program),
    )
    .unwrap();
    (
        folder,
        if with_prefix {
            line
        } else {
            format!("password={PASSWORD}")
        },
    )
}

fn start(
    name: &'static str,
    commands: &[&str],
    folder: &Path,
    environment: &BTreeMap<&str, String>,
) -> Running {
    let arrived = Arc::new(AtomicUsize::new(0));
    let start = |command: &&str| {
        let words: Vec<&str> = command.split(' ').collect();
        let mut program = Command::new(words[0]);
        program
            .args(&words[1..])
            .current_dir(folder)
            .envs(environment)
            .process_group(0);
        let mut process = program
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (output, arrived) = (
            BufReader::new(process.stdout.take().unwrap()),
            Arc::clone(&arrived),
        );
        thread::spawn(move || {
            for _ in output
                .lines()
                .map_while(Result::ok)
                .filter(|line| line.parse::<u64>().is_ok())
            {
                arrived.fetch_add(1, Ordering::Relaxed);
            }
        });
        process
    };
    Running {
        name,
        processes: commands.iter().map(start).collect(),
        arrived,
    }
}

/// Waits until more numbers have arrived with every framework than can have been on their way, and prints when.
fn all_work(model: &Model, running: &mut [Running], after: &str) {
    let (begun, before) = (
        Instant::now(),
        running
            .iter()
            .map(|it| it.arrived.load(Ordering::Relaxed))
            .collect::<Vec<_>>(),
    );
    let mut times = BTreeMap::new();
    model.wait_until(
        &format!("all frameworks work after {after}"),
        Duration::from_secs(120),
        || {
            for (framework, before) in running.iter_mut().zip(&before) {
                for process in &mut framework.processes {
                    assert_eq!(
                        process.try_wait().unwrap(),
                        None,
                        "{} has ended after {after}",
                        framework.name
                    );
                }
                if framework.arrived.load(Ordering::Relaxed) > before + 10 {
                    times.entry(framework.name).or_insert(begun.elapsed());
                }
            }
            (times.len() == running.len())
                .then_some(())
                .ok_or(format!("only {times:.1?}"))
        },
    );
    println!("ten more numbers after {after}: {times:.1?}");
}

fn go_on(with_prefix: bool, with_gateway: bool) {
    let place = shared().join("clients/frameworks");
    install(&place, &format!("{PYTHON} && {NODE}"));
    let model = Model::new().detecting().with_units(3);
    if with_gateway {
        model.configure(&gateway::DURABLE);
        gateway::durable(&model, 3);
    }
    let prepared = FRAMEWORKS
        .map(|(name, program, _)| prepare(&place, name, program, with_prefix, with_gateway));
    let names =
        FRAMEWORKS.map(|(name, ..)| format!("with-{}", name.to_lowercase().replace('.', "")));
    let users: Vec<(&str, &str)> = names
        .iter()
        .zip(&prepared)
        .map(|(name, (_, line))| (name.as_str(), line.as_str()))
        .collect();
    let secret = declare(&model, "add-secret", &users);
    model.juju(&["grant-secret", "app-users", "valkey"]);
    model.configure(&[("users", &secret)]);
    let hosts: Vec<String> = model
        .units()
        .iter()
        .map(|unit| unit.address.to_string())
        .collect();
    let mut running = Vec::new();
    for (((name, _, commands), (folder, _)), user) in FRAMEWORKS.iter().zip(&prepared).zip(&names) {
        everywhere(&model, user, PASSWORD, true);
        let environment = BTreeMap::from([
            ("VALKEY_HOSTS", hosts.join(",")),
            (
                "VALKEY_URL",
                format!("redis://{user}:{PASSWORD}@{}:{}/0", hosts[0], gateway::PORT),
            ),
            ("VALKEY_USER", user.clone()),
            ("VALKEY_PASSWORD", PASSWORD.to_owned()),
            ("PYTHONPATH", place.join("libraries").display().to_string()),
        ]);
        running.push(start(name, commands, folder, &environment));
    }
    all_work(&model, &mut running, "the start");
    for _ in 0..3 {
        model.settled(3, A_UNIT);
        model.switch_over(None);
        all_work(&model, &mut running, "a switchover");
    }
    let detail = act(&model, "valkey/leader", "status-detail").unwrap();
    // The wait for the users has tried logins before they existed.
    let refused = detail["facts"]["refused-lately"].as_str().unwrap();
    assert_eq!(
        refused.matches(" times, ").count(),
        refused.matches(": login (").count(),
        "{refused}"
    );

    // The one address must not be that of the lost machine.
    if with_gateway && model.settled(3, A_UNIT).primary.host == hosts[0] {
        model.switch_over(None);
    }
    let lost = model.settled(3, A_UNIT).primary;
    model.handle(&["kill", &lost.name]);
    model.promoted(&lost);
    all_work(&model, &mut running, "a failover");
}

#[test]
fn frameworks_with_all_keys_go_on_after_switchovers_and_a_failover() {
    go_on(false, false);
}

#[test]
fn frameworks_with_a_prefix_go_on_after_switchovers_and_a_failover() {
    go_on(true, false);
}

#[test]
fn frameworks_without_sentinel_go_on_through_the_gateway() {
    go_on(true, true);
}
