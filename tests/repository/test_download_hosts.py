"""Which hosts a checkout's packages come from, and which of the user's package settings a sandbox gets."""

import json
import tomllib

import pytest
import yaml

from tessera.core.runtime import real_runtime
from tessera.repository.git.checkout import Checkout
from tessera.repository.sandbox import allowed_hosts, package_settings

SECRET = "s3cretT0kenOfTheUser42"
PYPI = ["files.pythonhosted.org:443", "pypi.org:443"]
LOCK = {"a": {"resolved": f"https://me:{SECRET}@a.test:8443/a.tgz", "funding": {"url": "https://no.test"}}}
FILES = {
    "web/package-lock.json": (json.dumps(LOCK), ["a.test:8443"]),
    "yarn.lock": ('# https://no.test\na@1:\n  resolved "https://a.test/a.tgz#1"', ["a.test:443"]),
    "berry/yarn.lock": ('  resolution: "a@npm:1::__archiveUrl=https%3A%2F%2Fa.test%2Fa"', ["a.test:443"]),
    "pnpm-lock.yaml": ("resolution: {tarball: https://a.test}\ndeprecated: https://no.test", ["a.test:443"]),
    "npm-shrinkwrap.json": ('"resolved": "git+ssh://git@github.com/a/b.git"', ["codeload.github.com:443"]),
    "Cargo.lock": (
        'source = "registry+https://github.com/rust-lang/crates.io-index"\nsource = "git+https://a.test/a"',
        ["a.test:443"],
    ),
    "poetry.lock": (
        'description = "See https://no.test"\nurl = "http://a.test/s"',
        ["a.test:443", "a.test:80"],
    ),
    "requirements/dev.txt": ("# https://no.test\n-i http://localhost:3141/s", [*PYPI, "localhost:3141"]),
    "pyproject.toml": (
        '[project.urls]\nhome = "https://no.test"\n[[tool.uv.index]]\nurl = "https://a.test"',
        [*PYPI, "a.test:443"],
    ),
    ".npmrc": ("https-proxy=http://no.test:3128\n@a:registry=https://a.test/", ["a.test:443"]),
    "README.md": ("https://no.test", []),
    "node_modules/a/package-lock.json": (json.dumps(LOCK), []),
}


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(allowed_hosts, "_SYSTEM_SETTINGS", ())


@pytest.mark.parametrize("name", FILES)
def test_only_download_hosts_are_found(project, name):
    text, expected = FILES[name]
    project.write(name, text)
    assert allowed_hosts.detect(Checkout(project.path, real_runtime()), {}) == sorted(expected)


def test_the_users_settings_and_variables_name_mirrors(project, tmp_path):
    (tmp_path / "pip.ini").write_text(
        "[global]\nproxy = http://no.test\nextra-index-url =\n  https://a.test/s"
    )
    env = {
        "PIP_CONFIG_FILE": str(tmp_path / "pip.ini"),
        "npm_config_registry": f"https://me:{SECRET}@b.test",
        "GOPROXY": "https://c.test,https://d.test|direct",
        "DATABASE_URL": "https://no.test",
    }
    found = allowed_hosts.detect(Checkout(project.path, real_runtime()), env)
    assert found == [f"{name}.test:443" for name in "abcd"]


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        (
            ".npmrc",
            f"registry=https://a.test/{SECRET}/npm/\n//a.test/:_authToken={SECRET}\n  _auth={SECRET}",
            "registry=https://a.test/npm/\n",
        ),
        (
            "pip.conf",
            f"[global]\nproxy =\n  http://{SECRET}.test\nindex-url =\n  https://me:{SECRET}@a.test/s?k={SECRET}",
            "[global]\nindex-url =\n  https://a.test/s\n",
        ),
        (
            "config.toml",
            f'[registries.a]\nindex = "sparse+https://a.test/"\ntoken = "{SECRET}"\n[env]\nurl = "{SECRET}"',
            {"registries": {"a": {"index": "sparse+https://a.test/"}}},
        ),
        (
            ".yarnrc.yml",
            f"npmScopes:\n  a:\n    npmRegistryServer: https://a.test\n    npmAuthToken: {SECRET}",
            {"npmScopes": {"a": {"npmRegistryServer": "https://a.test"}}},
        ),
        (".npmrc", f"legacy-peer-deps=true\n_authToken={SECRET}", "legacy-peer-deps=true\n"),
        ("broken.toml", f"token = {SECRET}", {}),
    ],
)
def test_a_copy_keeps_the_mirror_and_loses_the_credentials(tmp_path, name, text, expected):
    parse = {"toml": tomllib.loads, "yml": yaml.safe_load}.get(name.rpartition(".")[2], str)
    copy = package_settings.harmless_part(name, text)
    assert parse(copy) == expected
    for content in (text, copy):
        (tmp_path / name).write_text(content)
        assert package_settings.has_credentials(tmp_path / name) == (content == text)


@pytest.mark.parametrize(
    ("part", "is_kept"),
    [
        ("pypi_virtual_prod01", True),
        ("Contoso365Platform", True),
        ("MyCompanyInternalPackages", True),
        ("1A2B3C4D-1111-2222-3333-ABCDEF123456", False),
        ("1aB2c-9xYzQw8ErTyUiOp3AsDfGh", False),
    ],
)
def test_a_mirrors_path_loses_only_tokens(part, is_kept):
    text = f"index-url = https://a.test/{part}/simple\n"
    assert package_settings.harmless_part("pip.conf", text) == text.replace("" if is_kept else f"/{part}", "")


def test_cargo_is_not_pointed_at_a_source_that_was_dropped():
    text = '[source.crates-io]\nreplace-with = "v"\n[source.v]\ndirectory = "/vendor"'
    assert "replace-with" not in package_settings.harmless_part("config.toml", text)
    mirrored = text.replace('directory = "/vendor"', 'registry = "sparse+https://a.test/"')
    assert "replace-with" in package_settings.harmless_part("config.toml", mirrored)
