"""The real CTest and Meson report each test, also through generated build files."""

import pytest

from tests.repository.languages.observed import Observed, statuses

pytestmark = pytest.mark.external

CMAKE = """\
cmake_minimum_required(VERSION 3.20)
project(shop NONE)
enable_testing()
add_test(NAME good COMMAND true)
add_test(NAME bad COMMAND sh -c "echo wrong sum; false")
add_test(NAME later COMMAND sh -c "exit 77")
set_tests_properties(later PROPERTIES SKIP_RETURN_CODE 77)
add_test(NAME inverted COMMAND false)
set_tests_properties(inverted PROPERTIES WILL_FAIL ON)
"""
MESON = """\
project('shop')
sh = find_program('sh')
test('good', sh, args: ['-c', 'true'])
test('bad', sh, args: ['-c', 'echo wrong sum; false'])
test('later', sh, args: ['-c', 'exit 77'])
"""
EXPECTED = {"build::good": "passed", "build::bad": "failed", "build::later": "skipped"}


def test_ctest(tmp_path):
    project = Observed(tmp_path, {"CMakeLists.txt": CMAKE})
    expected = EXPECTED | {"build::inverted": "passed"}
    assert project.run("cmake -B build").tests is None

    result = project.run("cd build && ctest")
    assert (statuses(result), result.code) == (expected, 8)
    assert [test.name for test in result.tests if "wrong sum" in test.error] == ["build::bad"]
    own = project.run("ctest --test-dir build --output-junit own.xml", ["build::bad"], ["build/own.xml"])
    assert (len(own.tests), own.code) == (4, 0)
    assert project.run("ctest --test-dir build --stop-on-failure", ["build::bad"]).code

    assert statuses(project.run("make -C build test")) == expected
    assert "failed" not in statuses(project.run("make -C build test ARGS='-E bad'")).values()
    assert project.run("ctest --test-dir build -N").tests is None
    assert project.run("ctest --test-dir build -R nothing").ran_no_test


def test_meson(tmp_path):
    project = Observed(tmp_path, {"meson.build": MESON})
    assert project.run("meson setup build").tests is None

    for command in ("meson test -C build", "ninja -C build test"):
        result = project.run(command)
        assert {name.replace("shop:", ""): status for name, status in statuses(result).items()} == EXPECTED
        assert len(result.tests) == 3
        assert result.code
    failed = [test.name for test in result.tests if "wrong sum" in test.error]
    assert project.run("cd build && meson test", failed).code == 0

    project.write({"meson.build": "project('shop')"})
    assert project.run("meson test -C build").ran_no_test
