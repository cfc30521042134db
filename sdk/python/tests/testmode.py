"""A pytest plugin with the rules of docs/testing.md: seeds, long timers, and no skips."""

import os
import random
from pathlib import Path

import pytest

TIMERS = Path(__file__).parents[3] / "internal/testmode/timers.env"
SEED = os.environ.get("MILLRACE_SEED") or "1"


def pytest_configure() -> None:
    random.seed(SEED)
    lines = TIMERS.read_text().splitlines()
    os.environ.update(line.split("=") for line in lines if line.startswith("MILLRACE_"))


def pytest_runtest_setup(item: pytest.Item) -> None:
    random.seed(f"{SEED} {item.name}")


def skips_fail(config: pytest.Config) -> bool:
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    required = os.environ.get("MILLRACE_REQUIRE", "").replace(",", " ").split()
    return "all" in required and "skipped" in reporter.stats


def pytest_sessionfinish(session: pytest.Session) -> None:
    if skips_fail(session.config):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    if skips_fail(config):
        terminalreporter.line("tests were skipped, which MILLRACE_REQUIRE=all forbids")
    repeat = os.environ.get("MILLRACE_REPEAT", "make test-python")
    for report in terminalreporter.getreports("failed") + terminalreporter.getreports("error"):
        name = report.nodeid.partition("[")[0].rpartition("::")[2]
        terminalreporter.line(f"REPEAT {repeat} PYTEST_FLAGS='-k {name}'")
