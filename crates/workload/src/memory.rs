//! The memory that a server can use.

#![allow(
    clippy::disallowed_methods,
    reason = "the system's own files, where only root writes"
)]

use std::fs;
use std::path::{Path, PathBuf};

/// The kernel's information about the whole machine.
pub(super) const MACHINE: &str = "/proc/meminfo";

/// The memory limit of a container's control group, with version 2 and with version 1 of control groups.
pub(super) const OF_CONTAINER: [&str; 2] = [
    "/sys/fs/cgroup/memory.max",
    "/sys/fs/cgroup/memory/memory.limit_in_bytes",
];

/// Returns the memory in bytes that this process can use.
pub(super) fn here() -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let machine = read(MACHINE.as_ref());
    let groups = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
    let limits = limit_files(&groups).into_iter();
    limits
        .filter_map(|file| least(machine.as_deref(), read(&file).as_deref()))
        .min()
}

/// Returns the files that may limit the memory of a process with this `/proc/self/cgroup`: those of its own control
/// group and of all above it.
fn limit_files(groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::from(OF_CONTAINER.map(PathBuf::from));
    for line in groups.lines() {
        let (top, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => (OF_CONTAINER[0], group),
            [_, names, group] if names.split(',').any(|it| it == "memory") => {
                (OF_CONTAINER[1], group)
            }
            _ => continue,
        };
        let Some((directory, name)) = top.rsplit_once('/') else {
            continue;
        };
        let below_top = Path::new(group)
            .ancestors()
            .filter(|it| it.parent().is_some());
        files.extend(below_top.map(|it| format!("{directory}{}/{name}", it.display()).into()));
    }
    files
}

/// Returns how many processes the kernel has killed for lack of memory since the machine started, in all containers.
pub(super) fn kills() -> Option<u64> {
    let text = fs::read_to_string("/proc/vmstat").ok()?;
    let mut lines = text.lines();
    lines.find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
}

/// Returns the memory in bytes, given the text of [`MACHINE`] and of a control group's limit: the smaller of the two limits.
pub(super) fn least(machine: Option<&str>, group: Option<&str>) -> Option<u64> {
    let total = machine.and_then(|text| {
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("MemTotal:"))?;
        let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
        kib.checked_mul(1024)
    });
    let group = group.and_then(|text| text.trim().parse().ok());
    match (total, group) {
        (Some(total), Some(group)) => Some(total.min(group)),
        (total, group) => total.or(group),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_control_group_above_a_process_can_limit_it() {
        let files = limit_files("5:cpu:/x\n4:blkio,memory:/a/b\n0::/c\n");
        let expected = [
            "memory.max",
            "memory/memory.limit_in_bytes",
            "memory/a/b/memory.limit_in_bytes",
            "memory/a/memory.limit_in_bytes",
            "c/memory.max",
        ];
        assert_eq!(
            files,
            expected.map(|it| Path::new("/sys/fs/cgroup").join(it))
        );
    }

    #[test]
    fn the_smaller_limit_of_machine_and_control_group_applies() {
        const MACHINE: &str = "MemTotal:        8 kB\nMemFree: 1 kB\n";
        for (machine, group, expected) in [
            (Some(MACHINE), Some("max\n"), Some(8192)),
            (Some(MACHINE), Some("4096\n"), Some(4096)),
            (Some(MACHINE), Some("16384\n"), Some(8192)),
            (Some(MACHINE), None, Some(8192)),
            (None, Some("4096"), Some(4096)),
            (Some("MemTotal: many\n"), None, None),
            (None, None, None),
        ] {
            assert_eq!(least(machine, group), expected, "{machine:?} {group:?}");
        }
    }
}
