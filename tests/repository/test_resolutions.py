"""A resolution that discards one side of a conflict is found, and an honest one is not."""

import pytest

from tessera.repository.git import replays, resolutions
from tessera.repository.git.command import Git
from tests.support.git_repositories import git as run

FAR = "".join(f"line {number}\n" for number in range(8))
APPENDED = ("first\n", "first\nadd(alpha)\n", "first\nadd(beta)\n")
CALL = ("f(a)\n", "f(a, b)\n", "f(a, c)\n")
TWICE = tuple(f"{word}\n{FAR}{word}\n" for word in ("old", "left", "right"))
IMAGE = ("\0old", "\0left", "\0right")
DELETED = ("a = 1\n", None, "a = 1\nlimit = 20\n")
# The base, the target's version and the change's own, then the result, and the sides that it discards.
CASES = {
    "only its own": (*APPENDED, "first\nadd(beta)\n", ["target"]),
    "only the target's": (*APPENDED, "first\nadd(alpha)\n", ["own"]),
    "neither": (*APPENDED, "first\n", ["target", "own"]),
    "both": (*APPENDED, "first\nadd(beta)\nadd(alpha)\n", []),
    "its own, with further edits": (*APPENDED, "# new\nFirst\nadd( beta )\nadd(gamma)\n", ["target"]),
    "both, reformatted": (*APPENDED, "first\r\nadd(\r\n  alpha,\r\n  beta,\r\n)", []),
    "moved": (FAR, f"{FAR}alpha\n", f"{FAR}beta\n", f"alpha\n{FAR}beta\n", []),
    "combined in a line": (*CALL, "f(a, b, c)\n", []),
    "one argument": (*CALL, "f(a, c)\n", ["target"]),
    "rewritten": ("n = 1\n", "n = 2\n", "n = 3\n", "n = 4\n", []),
    "an operator": ("a < b\n", "a <= b\n", "a < c\n", "a < c\n", ["target"]),
    "subsumed": ("first\n", "first\nx\n", "first\nx\ny\n", "first\nx\ny\n", []),
    "the target only reformats": ("f('a')\n", 'f( "a" )\n', "f('a', b)\n", "f('a', b)\n", []),
    "one region of two": (*TWICE, f"left right\n{FAR}right\n", ["target"]),
    "a deleted line returns": ("a\nb\nc\n", "a\nc\n", "a\nb + 1\nc\n", "a\nb + 1\nc\n", ["target"]),
    "an edited line goes": ("a\nb\nc\n", "a\nc\n", "a\nb + 1\nc\n", "a\nc\n", ["own"]),
    "added twice": (None, "left\n", "right\n", "right\n", ["target"]),
    "a deleted file returns": (*DELETED, DELETED[2], ["target"]),
    "an edited file goes": (*DELETED, None, ["own"]),
    "an edit follows its code": (*DELETED, {"other": "limit = 20\n"}, []),
    "one image": (*IMAGE, "\0left", ["own"]),
    "a new image": (*IMAGE, "\0both", []),
}


@pytest.fixture(scope="module")
def git(tmp_path_factory):
    path = tmp_path_factory.mktemp("resolutions")
    run(path, "init", "--bare")
    return Git(path, None, settings=["user.name=Ann", "user.email=ann@example.com"])


def commit(git, files, *parents):
    blobs = {
        name: git.text("hash-object", "-w", "--stdin", stdin=text.encode())
        for name, text in files.items()
        if text is not None
    }
    listing = "".join(f"100644 blob {blob}\t{name}\n" for name, blob in blobs.items())
    tree = git.text("mktree", stdin=listing.encode())
    return git.text("commit-tree", "--no-gpg-sign", "-m.", tree, *(f"-p{parent}" for parent in parents))


def replayed(git, base, target, own):
    start = commit(git, base)
    return replays.replay(git, replays.Merge(commit(git, target, start), commit(git, own, start), (start,)))


def discarded(git, name, base, target, own, result):
    merged = replayed(git, {name: base}, {name: target}, {name: own})
    assert list(merged.conflicts) == [name]
    resolution = commit(git, result if isinstance(result, dict) else {name: result})
    return [loss.side for loss in resolutions.losses(git, merged, resolution)]


@pytest.mark.parametrize("case", CASES)
def test_a_resolution_is_judged_by_what_it_keeps(git, case):
    *versions, expected = CASES[case]

    assert discarded(git, "a file", *versions) == expected


@pytest.mark.parametrize(
    ("name", "sides"), [("uv.lock", []), ("package-lock.json", []), ("go.sum", []), ("clock", ["target"])]
)
def test_a_lock_file_may_be_generated_again(git, name, sides):
    assert discarded(git, name, *APPENDED, APPENDED[2]) == sides


def test_a_replay_follows_renames_and_attributes_and_joins_changelogs(git):
    shared = {".gitattributes": "list merge=union\n"}
    base = {"old": FAR, "NEWS": "- a\n", "list": "a\n"}
    target = {"new": FAR, "NEWS": "- a\n- b\n", "list": "a\nb\n"}
    own = {"old": f"{FAR}more\n", "NEWS": "- a\n- c\n", "list": "a\nc\n"}
    both = {"new": f"{FAR}more\n", "NEWS": "- a\n- b\n- c\n", "list": "a\nb\nc\n"}

    merged = replayed(git, shared | base, shared | target, shared | own)

    assert merged == (git.tree(commit(git, shared | both)), {})
