"""Runs the tests of one tier of tests/tiers.toml. scripts/test calls this after it has installed what the tier needs.

Cargo runs one test program at a time, but tests with real servers mostly wait. So each of them gets a process of its
own here, with a deadline, and several run side by side.
"""

import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TABLE = "tests/tiers.toml"
# Deadlines in seconds. They only end what hangs: the tests have shorter ones of their own.
BUILD_LIMIT = 3600
LIST_LIMIT = 60
JOB_LIMIT = 2400


@dataclass(frozen=True)
class Program:
    """A test program that cargo has built."""

    name: str
    path: str
    directory: Path


@dataclass(frozen=True)
class Test:
    """One test of a program."""

    program: Program
    path: str

    @property
    def name(self) -> str:
        return f"{self.program.name}::{self.path}"


@dataclass(frozen=True)
class Tier:
    """A table of tests/tiers.toml."""

    jobs: int
    tests: list[str]
    again: list[str] = field(default_factory=list)
    together: bool = False
    alone: list[str] = field(default_factory=list)
    optimised: list[str] = field(default_factory=list)


def build(selection: Sequence[str] = ("--workspace",)) -> list[Program]:
    """Builds test programs and the programs under test: by default all, with one set of features."""
    command = ["cargo", "test", "--locked", *selection, "--no-run", "--quiet"]
    command += ["--message-format", "json-render-diagnostics"]
    built = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, timeout=BUILD_LIMIT, check=False)
    if built.returncode != 0:
        sys.exit("ERROR cannot build the tests: see the output of cargo above")
    programs = []
    for message in map(json.loads, built.stdout.splitlines()):
        if not message.get("executable") or not message["profile"]["test"]:
            continue
        directory, target = Path(message["manifest_path"]).parent, message["target"]
        is_charm = directory == ROOT
        if target["kind"] != ["test"]:
            name = f"{'valkey-operator' if is_charm else directory.name}/unit"
        else:
            name = target["name"] if is_charm else f"{directory.name}/{target['name']}"
        programs.append(Program(name, message["executable"], directory))
    return sorted(programs, key=lambda program: (program.name, program.path))


def optimise(tests: Sequence[Test], names: Sequence[str]) -> list[Test]:
    """Returns the tests, with optimised builds of those programs of the charm's package that are among `names`."""
    fast = {}
    for name in {test.program.name for test in tests}.intersection(names):
        package = ["--package", "valkey-operator", "--no-default-features"]
        [fast[name]] = build(["--profile", "simulate", *package, "--test", name])
    return [Test(fast.get(test.program.name, test.program), test.path) for test in tests]


def tests_of(program: Program, *options: str) -> list[Test]:
    command = [program.path, "--list", "--format", "terse", *options]
    listed = subprocess.run(command, capture_output=True, text=True, timeout=LIST_LIMIT, check=True)
    return [Test(program, line.removesuffix(": test")) for line in listed.stdout.splitlines()]


def assign(programs: Sequence[Program], tiers: dict[str, Tier]) -> dict[Test, str]:
    """Returns the tier of each test. Ends the program if a test would never run, or an entry selects nothing."""
    tests = [test for program in programs for test in tests_of(program)]
    entries = [(entry, name) for name, tier in tiers.items() for entry in tier.tests]
    assigned, problems = {}, []
    for test in tests:
        fitting = [(len(entry), name) for entry, name in entries if test.name.startswith(entry)]
        if fitting:
            assigned[test] = max(fitting)[1]
        else:
            problems.append(f"{test.name} is in no tier")
    for tier in tiers.values():
        listed = tier.tests + tier.again + tier.alone
        unused = [entry for entry in listed if not any(it.name.startswith(entry) for it in tests)]
        problems += [f"no test begins with {entry}" for entry in unused]
    ignored = [test for program in programs for test in tests_of(program, "--ignored")]
    problems += [f"{test.name} is ignored, and needs a tier instead" for test in ignored]
    if problems:
        sys.exit("\n    ".join([f"ERROR cannot use {TABLE}; correct it or the tests:", *problems]))
    return assigned


def environment(tier: str, is_timed: bool) -> dict[str, str]:
    """Returns the environment of a test. The testkit reads the last two variables."""
    limits = "checked" if tier == "timing" else "elsewhere" if is_timed else "none"
    return {"PROPTEST_RNG_SEED": "1", **os.environ, "TEST_TIER": tier, "LIMITS_ON_TIME": limits}


class Runner:
    """Runs tests, prints one line for each process, and keeps what they print in a directory."""

    def __init__(self, name: str, tiers: dict[str, Tier], logs: Path) -> None:
        self.name, self.tier, self.logs = name, tiers[name], logs
        self.timed = tuple(tiers["timing"].again)
        self.running: set[int] = set()

    def run(self, tests: Sequence[Test]) -> int:
        """Returns how many tests failed."""
        self.logs.mkdir(parents=True, exist_ok=True)
        jobs: dict[Program | Test, list[Test]] = {}
        for test in tests:
            jobs.setdefault(test.program if self.tier.together else test, []).append(test)
        alone = [job for job in jobs.values() if job[0].name.startswith(tuple(self.tier.alone))]
        others = [job for job in jobs.values() if job not in alone]
        pool = ThreadPoolExecutor(self.tier.jobs)
        try:
            failed = sum(pool.map(self.run_job, others))
            return failed + sum(pool.submit(self.run_job, job).result() for job in alone)
        finally:
            # After an interrupt, the tests are still there: each has a process group of its own.
            pool.shutdown(wait=False, cancel_futures=True)
            for group in list(self.running):
                end(group)

    def run_job(self, tests: Sequence[Test]) -> int:
        program = tests[0].program
        title = tests[0].name if len(tests) == 1 else f"{program.name} ({len(tests)} tests)"
        log = self.logs / f"{(tests[0].name if len(tests) == 1 else program.name).replace('/', '-')}.log"
        command = [program.path, "--show-output", "--exact", *(test.path for test in tests)]
        variables = environment(self.name, any(test.name.startswith(self.timed) for test in tests))
        begun = time.monotonic()
        status, output = self.execute(command, program.directory, variables)
        log.write_text(output)
        passed = sum(f"test {test.path} ... ok" in output for test in tests)
        failed = 0 if status == 0 and f" {len(tests)} passed" in output else max(1, len(tests) - passed)
        report = f"{'FAILED' if failed else 'ok':6} {time.monotonic() - begun:6.1f} s  {title}"
        if failed:
            report += f"\n{failure(output)}\nall output of this test: {log}\n"
        print(report, flush=True)
        return failed

    def execute(self, command: list[str], directory: Path, variables: dict[str, str]) -> tuple[int, str]:
        # A file instead of a pipe, because a server that a test leaves behind would keep a pipe open.
        with tempfile.TemporaryFile("w+", errors="replace") as output:
            process = subprocess.Popen(
                command,
                cwd=directory,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
            )
            self.running.add(process.pid)
            note = ""
            try:
                process.wait(JOB_LIMIT)
            except subprocess.TimeoutExpired:
                end(process.pid)
                note = f"\nthe test was killed after {JOB_LIMIT} s"
            status = process.wait()
            self.running.discard(process.pid)
            output.seek(0)
            return status, output.read() + note


def end(group: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGKILL)


def failure(output: str) -> str:
    """Returns the part of a program's output that is about its failed tests."""
    _, _, failures = output.partition("\nfailures:\n")
    return "\n".join(line[:400] for line in (failures or output).strip().splitlines()[:150])


def matching(tests: Iterable[Test], parts: Sequence[str]) -> list[Test]:
    return [test for test in tests if not parts or any(part in test.name for part in parts)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tier", help="the tier to run; without it, print the tier and the name of each test")
    parser.add_argument("--logs", type=Path, help="where the output of the tests goes")
    parser.add_argument("parts", nargs="*", help="only tests whose names contain one of these")
    arguments = parser.parse_args()
    tiers = {name: Tier(**table) for name, table in tomllib.loads((ROOT / TABLE).read_text()).items()}
    assigned = assign(build(), tiers)
    tests = matching(assigned, arguments.parts)
    if arguments.tier is None:
        print("".join(f"{assigned[test]} {test.name}\n" for test in tests), end="")
        return
    name, again = arguments.tier, tuple(tiers[arguments.tier].again)
    tests = [test for test in tests if assigned[test] == name or test.name.startswith(again)]
    if not tests:
        sys.exit(f"ERROR cannot run the tier {name}: none of its tests matches; scripts/test --list prints all tests")
    # That build takes minutes, so it does not pay for a few chosen tests.
    if not arguments.parts:
        tests = optimise(tests, tiers[name].optimised)
    failed = Runner(name, tiers, arguments.logs).run(tests)
    print(f"{name}: {len(tests) - failed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
