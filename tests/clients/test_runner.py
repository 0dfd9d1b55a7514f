"""scripts/test reports every failure and skip of the runners that it calls."""

import runpy

import pytest
from pages import TOP

Results = runpy.run_path(str(TOP / "scripts/test"))["Results"]

PASSED = '<testcase classname="suite" name="passes"/>'
FAILED = '<testcase classname="suite" name="fails"><failure/></testcase>'
PYTEST_SKIP = '<testcase classname="suite" name="skips"><skipped message="no FUSE"/></testcase>'
RUST_SKIP = '<testcase classname="suite" name="skips"><system-err>log\nskipped: no FUSE\n</system-err></testcase>'


def results_of(directory, cases, status=0):
    """The results of a runner that reports these cases, or nothing if they are None, and exits with this status."""
    report = directory / "junit.xml"
    report.write_text(f"<testsuite>{PASSED}</testsuite>")
    write = "" if cases is None else f"echo '<testsuite>{cases}</testsuite>' > {report}; "
    results = Results()
    results.run(["sh", "-c", f"{write}exit {status}"], report)
    return results


@pytest.mark.parametrize("skip", [PYTEST_SKIP, RUST_SKIP], ids=["pytest", "rust"])
@pytest.mark.parametrize(
    ("expected", "strict", "passes"), [([], False, True), (["other::*"], True, False), (["suite::*"], True, True)]
)
def test_a_skip_is_listed_and_fails_a_strict_run_unless_expected(tmp_path, capsys, skip, expected, strict, passes):
    assert results_of(tmp_path, PASSED + skip).summarize(expected, strict) == passes
    output = capsys.readouterr().out
    assert "suite::skips: no FUSE" in output
    assert output.endswith("1 passed, 0 failed, 1 skipped\n")


@pytest.mark.parametrize(
    ("cases", "status"),
    [(PASSED + FAILED, 1), (PASSED + FAILED, 0), (PASSED, 3), (None, 0), (None, 101), ("", 0)],
    ids=["failed", "failed-with-status-0", "crashed", "stale-report", "did-not-compile", "no-tests"],
)
def test_a_run_that_went_wrong_fails(tmp_path, cases, status):
    assert not results_of(tmp_path, cases, status).summarize([], strict=False)
