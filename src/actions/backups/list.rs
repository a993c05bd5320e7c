//! The answer of `list-backups`. A store may have more backups than Juju can return, so the list comes in pages.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    actions::{
        answer::Answer,
        table::{self, Table},
    },
    data::backup_files::Job,
    unit::limits::{BACKUP_LIST_MAX, BACKUP_TEXT_MAX, BACKUP_WINDOWS_MAX},
};
use backup::{Backup, Catalog, Occasion};
use juju::limits::HOOK_TOOL_ARGUMENT_BYTES_MAX;
use planner::{bytes, one_line};

use super::job_as_json;

/// Room for the name of the result in front of a page.
const NAME_BYTES_MAX: usize = 20;

/// Longest name of a source that is shown, in characters. Anybody who may write to the store can choose one.
const SOURCE_MAX: usize = 100;

/// Lists the newest backups, or those `before` a time. With `is_result`, it lists no more than fit into a result.
pub(super) fn list(
    store: &str,
    catalog: &Catalog,
    job: Option<&Job>,
    before: Option<Timestamp>,
    is_result: bool,
) -> anyhow::Result<Answer> {
    let first = (catalog.backups).partition_point(|it| before.is_some_and(|time| it.id >= time));
    let all = &catalog.backups[first..];
    let mut count = all.len().min(BACKUP_LIST_MAX);
    loop {
        let answer = page(store, catalog, job, &all[..count], all.len() - count)?;
        let size = answer.text.len().max(answer.json.to_string().len());
        if !is_result || count <= 1 || size + NAME_BYTES_MAX <= HOOK_TOOL_ARGUMENT_BYTES_MAX {
            return Ok(answer);
        }
        count = count * 9 / 10;
    }
}

fn page(
    store: &str,
    catalog: &Catalog,
    job: Option<&Job>,
    shown: &[Backup],
    omitted: usize,
) -> anyhow::Result<Answer> {
    let mut table = Table::new([
        "Backup", "Status", "Size", "Keys", "Occasion", "Source", "Verified", "Restore",
    ]);
    let mut problems = Vec::new();
    let backups = shown.iter().map(|it| row(it, &mut table, &mut problems));
    let backups: Vec<Value> = backups.collect();
    let mut windows = catalog.windows();
    windows.sort_by_key(|(_, _, until)| *until);
    let omitted_windows = windows.len().saturating_sub(BACKUP_WINDOWS_MAX);
    windows.drain(..omitted_windows);
    windows.sort_unstable();
    let (mut lines, windows): (Vec<_>, Vec<_>) = (windows.into_iter())
        .map(|(source, from, until)| {
            let source = one_line(source, SOURCE_MAX);
            (
                format!("{from} to {until} ({source})"),
                json!({ "source": source, "from": from, "until": until }),
            )
        })
        .unzip();
    lines.extend((omitted_windows > 0).then(|| format!("and {omitted_windows} earlier periods")));
    let rest = match shown.last() {
        None => "There are no backups.\n".to_owned(),
        Some(_) if omitted == 0 => String::new(),
        Some(last) => format!(
            "{omitted} older backups are left out: add before={}\n",
            last.id
        ),
    };
    let text = [
        format!("Store: {store}\n\n"),
        if table.is_empty() {
            String::new()
        } else {
            table.render()
        },
        rest,
        table::list("Cannot be restored", &problems),
        table::list("Times that can be restored", &lines),
        table::list(
            "Last request to this unit",
            &Vec::from_iter(job.map(Job::to_string)),
        ),
    ];
    let document = json!({
        "store": store, "backups": backups, "omitted": omitted, "windows": windows,
        "omitted-windows": omitted_windows, "request": job.map(job_as_json),
    });
    Answer::new(text.concat(), &document)
}

/// Adds a backup to the table, and to the problems if it has one. Returns it as JSON.
fn row(backup: &Backup, table: &mut Table, problems: &mut Vec<String>) -> Value {
    let Backup { id, facts, .. } = backup;
    let drill = facts.drill.as_ref();
    let problem = drill.and_then(|it| Some(one_line(it.problem.as_ref()?, BACKUP_TEXT_MAX)));
    let way = drill.and_then(|it| Some(one_line(it.way.as_ref()?, SOURCE_MAX)));
    problems.extend(problem.as_ref().map(|why| format!("{id}: {why}")));
    let status = match (backup.bytes, &problem) {
        (None, _) => "in progress",
        (Some(_), None) => "finished",
        (Some(_), Some(_)) => "broken",
    };
    let occasion = match facts.occasion {
        Occasion::Scheduled => "scheduled",
        Occasion::BeforeRestore => "before-restore",
        Occasion::Manual => "manual",
    };
    let size = backup.bytes.unwrap_or(facts.bytes);
    let keys = (facts.keys.as_ref()).map(|it| it.values().copied().fold(0, u64::saturating_add));
    let verified = backup.verified().map(|it| format!("{it:.0}"));
    let source = one_line(&facts.source, SOURCE_MAX);
    let document = json!({
        "backup-id": id, "backup-status": status, "bytes": size, "keys": keys, "occasion": occasion,
        "source": source, "verified": verified, "problem": problem, "restore": way,
    });
    table.row([
        id.to_string(),
        status.into(),
        bytes(size),
        keys.map(|it| it.to_string()).unwrap_or_default(),
        occasion.into(),
        source,
        verified.unwrap_or_default(),
        way.unwrap_or_default(),
    ]);
    document
}

#[cfg(test)]
mod tests {
    use super::*;
    use backup::{Drill, Facts, Log};

    #[test]
    fn pages_fit_into_a_result_and_together_have_every_backup() {
        let at = |hour: i64| Timestamp::from_second(hour * 3600).unwrap();
        let mut catalog = Catalog::default();
        for hour in (0..2000).rev() {
            let long = "é".repeat(if hour % 100 == 0 { 200_000 } else { 1 });
            let drill = Some(Drill {
                at: at(hour),
                problem: Some(long.clone()),
                way: None,
            });
            catalog.logs.push(Log {
                source: long.clone(),
                window: Some((at(hour), at(hour))),
                ..Log::default()
            });
            catalog.backups.push(Backup {
                id: at(hour),
                bytes: Some(1),
                facts: Facts {
                    source: long,
                    drill,
                    ..Facts::default()
                },
            });
        }
        let (mut before, mut found) = (None, Vec::new());
        while found.len() < 2000 {
            let page = list("store", &catalog, None, before, true).unwrap();
            for text in [&page.text, &page.json.to_string()] {
                assert!("backups=".len() + text.len() <= HOOK_TOOL_ARGUMENT_BYTES_MAX);
            }
            let backups = page.json["backups"].as_array().unwrap().iter();
            found.extend(
                backups.map(|it| backup::parse_id(it["backup-id"].as_str().unwrap()).unwrap()),
            );
            assert_eq!(page.json["omitted"], 2000 - found.len());
            before = found.last().copied();
            let hint = format!("add before={}", before.unwrap());
            assert_eq!(page.text.contains(&hint), found.len() < 2000);
        }
        assert!(found.into_iter().eq((0..2000).rev().map(at)));
    }
}
