"""scripts/test reports every failure and skip of the runners that it calls."""

import os
import re
import runpy

import pytest

from harness.pages import TOP
from harness.tools import run

RUNNER = runpy.run_path(str(TOP / "scripts/test"))
Results = RUNNER["Results"]
CLIENT_TESTS = sorted((TOP / "tests/clients").rglob("test_*.py"))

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


def test_files_without_isolated_tests_in_the_default_tier_pass(tmp_path):
    file = tmp_path / "test_sample.py"
    file.write_text("# The full tier adds a test with mark.isolated.\ndef test_passes(): pass\n")
    results = Results()
    RUNNER["run_client_tests"](results, [file], "", jobs=1, full=False)
    assert (results.passed, results.failed) == (1, [])


def test_a_run_lists_its_twenty_slowest_tests_and_counts_those_over_the_budget(capsys):
    Results(seconds={f"test{seconds}": seconds for seconds in range(1, 26)}).print_slowest(99, full=False)
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[1] for line in lines[2:22]] == [f"test{seconds}" for seconds in range(25, 5, -1)]
    assert lines[22].startswith("15 tests took over 10 s") and lines[23:] == ["The tests took 99 s in all."]


@pytest.mark.parametrize("failed", [[], ["suite::fails"]])
def test_temporary_files_are_kept_only_after_a_failure(tmp_path, capsys, failed):
    (tmp_path / "run/leak").mkdir(parents=True)
    Results(failed=failed).clean_up(tmp_path / "run")
    assert (str(tmp_path / "run") if failed else "tests left: leak") in capsys.readouterr().out
    assert (tmp_path / "run").exists() == bool(failed)


def test_every_client_test_is_in_one_area_and_every_area_is_documented():
    areas = RUNNER["read_areas"]()
    assigned = sorted(file for area in areas.values() for file in area.clients)
    assert assigned and assigned == CLIENT_TESTS
    assert [name for name, area in areas.items() if not (area.rust or area.clients)] == []
    rows = re.findall(r"^\| `(\w+)` \|", (TOP / "CONTRIBUTING.md").read_text(), re.MULTILINE)
    assert rows == list(areas)


def test_every_client_test_is_in_one_of_the_default_suites():
    quick, integration = (RUNNER["select_suite"](name).clients for name in ["quick", "integration"])
    assert quick and integration
    assert sorted(quick + integration) == CLIENT_TESTS


@pytest.mark.needs("rustc")
def test_the_quick_suite_reports_each_outcome_of_a_rust_test(tmp_path):
    (tmp_path / "sample.rs").write_text("""
        #[test] fn passes() {}
        #[test] fn fails() { panic!() }
        #[test] fn exits() { std::process::exit(0) }
        #[test] fn skips() { eprintln!("skipped: no FUSE") }
        #[test] #[ignore = "a measurement"] fn ignored() {}
    """)
    run("rustc", "--test", "--out-dir", tmp_path, tmp_path / "sample.rs")
    names = ["passes", "fails", "exits", "skips", "ignored", "absent"]
    tests = [RUNNER["libtest"].Test("suite", name, str(tmp_path / "sample"), tmp_path) for name in names]
    RUNNER["run_quick_rust_tests"](results := Results(), tests, 2)
    assert results.passed == 1
    assert results.skipped == [("suite::skips", "no FUSE"), ("suite::ignored", "ignored, a measurement")]
    missing = {f"{name} does not exist" for name in RUNNER["QUICK_END_TO_END"]}
    assert set(results.failed) == {"suite::fails", "suite::exits", "suite::absent"} | missing


def test_a_run_removes_only_its_own_leftovers_from_shared_memory(tmp_path, monkeypatch):
    monkeypatch.setenv("CAIRN_TEST_MEMORY", "")
    # Process ids end at 2^22.
    earlier, kept = "faketime_shm_9999998", ["another-program", f"faketime_shm_{os.getpid()}"]
    (tmp_path / earlier).touch()
    with RUNNER["shared_memory_cleanup"](tmp_path):
        os.mkdir(f"{os.environ['CAIRN_TEST_MEMORY']}/leak")
        for name in [*kept, "faketime_shm_9999999", "sem.faketime_sem_9999999"]:
            (tmp_path / name).touch()
    assert {path.name for path in tmp_path.iterdir()} == {earlier, *kept}
