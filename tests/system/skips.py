"""A pytest plugin. In CI and in the release check, a test that cannot run fails."""

import os

import pytest

MAY_SKIP = not (os.environ.get("CI") or os.environ.get("HAY_SOAK") == "1")


def fail_if_skipped(report):
    if report.skipped and not MAY_SKIP:
        report.outcome = "failed"
        report.longrepr = f"this run may skip no test: {report.longrepr}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return fail_if_skipped((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return fail_if_skipped((yield))
