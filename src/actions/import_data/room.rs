//! Refuses an import that would be wrong or would not fit, before it begins.

use crate::{daemons::transfer::source::Source, data::memory::memory_of};
use planner::bytes;
use valkey::import::DataFacts;
use workload::{Workload, limits::FREE_SPACE_MARGIN_BYTES};

use super::request::ImportRequest;

/// Checks everything that could stop the import halfway.
pub(super) async fn check(
    request: &ImportRequest,
    from: &DataFacts,
    ours: &DataFacts,
    workload: &Workload,
) -> anyhow::Result<()> {
    refusal(request, from, ours, workload.memory_bytes())
        .map_or(Ok(()), |why| Err(anyhow::Error::msg(why)))?;
    // The copy needs space in the log, and again when the log is rewritten.
    let log = from.bytes.saturating_mul(2);
    // The replaced data is saved together with the copy.
    let kept = match ours.total() {
        0 => 0,
        _ => from.bytes.saturating_add(ours.bytes),
    };
    let needed = log
        .saturating_add(kept)
        .saturating_add(FREE_SPACE_MARGIN_BYTES);
    let free = workload.free_space_bytes().await?;
    anyhow::ensure!(
        free >= needed,
        "the storage has {} of free space, and {} are required",
        bytes(free),
        bytes(needed)
    );
    Ok(())
}

/// Returns why the import would be wrong or would not fit, if so.
fn refusal(
    request: &ImportRequest,
    from: &DataFacts,
    ours: &DataFacts,
    memory_bytes: Option<u64>,
) -> Option<String> {
    let host = &request.source;
    let is_live = matches!(host, Source::Stream(_));
    if from.in_cluster {
        return Some(format!(
            "{host} is part of a cluster and has only a part of its data"
        ));
    }
    if from.incomplete {
        return Some(format!(
            "{host} does not have all of its data: it is still loading or restoring, or is not connected to its primary"
        ));
    }
    if from.total() == 0 && !is_live {
        return Some(format!("{host} has no keys"));
    }
    if ours.total() > 0 && !request.replace {
        return Some(format!(
            "this application has {} keys, which the import would replace: add replace=true to allow this",
            ours.total()
        ));
    }
    let memory = memory_of(ours, memory_bytes);
    let room = if is_live {
        memory.room_to_follow_bytes(from.data_bytes())
    } else {
        memory.room_beside_bytes(from.data_bytes())
    };
    (from.data_bytes() > room).then(|| {
        format!(
            "the data of {host} takes {} of memory, but only {} are available: raise option `maxmemory` or use larger machines",
            bytes(from.data_bytes()),
            bytes(room)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn imports_that_would_fail_are_refused_with_advice() {
        let facts = |keys: u64, bytes| DataFacts {
            keys: [(0, keys)]
                .into_iter()
                .filter(|(_, keys)| *keys > 0)
                .collect(),
            bytes,
            ..DataFacts::default()
        };
        let cluster = DataFacts {
            in_cluster: true,
            ..facts(1, 1)
        };
        let copying = DataFacts {
            incomplete: true,
            ..facts(1, 1)
        };
        let limited = DataFacts {
            limit_bytes: 100,
            ..facts(0, 60)
        };
        let with_backlog = DataFacts {
            overhead_bytes: 40,
            ..facts(9, 90)
        };
        let backlog_to_fill = DataFacts {
            backlog_growth_bytes: 20,
            ..facts(0, 10)
        };
        let mut request = ImportRequest::read(json!({"host": "a"}).as_object().unwrap()).unwrap();
        for (from, ours, memory, replace, expected) in [
            (facts(9, 50), facts(0, 10), Some(100), false, None),
            (facts(9, 50), facts(0, 10), None, false, None),
            (with_backlog, facts(0, 10), Some(100), false, None),
            (
                facts(9, 50),
                backlog_to_fill,
                Some(100),
                false,
                Some("only 41 B are available"),
            ),
            (cluster, facts(0, 0), None, false, Some("part of a cluster")),
            (copying, facts(0, 0), None, false, Some("does not have all")),
            (facts(0, 0), facts(0, 0), None, false, Some("has no keys")),
            (facts(1, 1), facts(3, 1), None, false, Some("has 3 keys")),
            (facts(1, 1), facts(3, 1), None, true, None),
            (
                facts(1, 95),
                facts(0, 10),
                Some(100),
                false,
                Some("takes 95 B of memory, but only 61 B are available"),
            ),
            (
                facts(1, 50),
                limited,
                Some(1000),
                false,
                Some("only 35 B are available"),
            ),
        ] {
            request.replace = replace;
            let found = refusal(&request, &from, &ours, memory);
            match expected {
                None => assert_eq!(found, None),
                Some(part) => assert!(
                    found.as_ref().is_some_and(|it| it.contains(part)),
                    "{found:?}"
                ),
            }
        }
    }
}
