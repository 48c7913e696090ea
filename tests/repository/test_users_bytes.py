"""An update of the checkout keeps what git does not see in the user's files, and an undo restores it."""

from __future__ import annotations

import os
import shutil
import stat

import pytest

from tessera.core.errors import InvalidState
from tessera.core.runtime import real_runtime
from tessera.repository import blockers
from tessera.repository.blockers import Blocked
from tessera.repository.git import checkout_undo
from tessera.repository.git.checkout_copies import Copies
from tessera.repository.git.checkout_files import CheckoutFiles
from tests.repository.checkout_updates import Killed, Update, killed_at, shell
from tests.support.team import git_crypt
from tests.support.team.landings import QUEUE, finish, land, outcome, problem

pytestmark = pytest.mark.costly

NOTEBOOK = b"code\noutput: 42\n"
# The attributes, the user's file, and what becomes of it when a change appends a line.
FORMATS = {
    "crlf": ("text=auto", b"a\r\nb\r\n", b"a\r\nb\r\nnew\r\n"),
    "lf": ("eol=crlf", b"a\nb\n", b"a\nb\nnew\n"),
    "mixed": ("text", b"a\r\nb\nc\r\n", b"a\r\nb\nc\r\nnew\r\n"),
    "odd\nname": ("text", b"\xff\r\n", b"\xff\r\nnew\r\n"),
    "filtered": ("text filter=strip", b"a\r\n", b"a\r\nnew\r\n"),
    "encrypted": ("filter=git-crypt", b"a\n", b"a\nnew\n"),
    "wide": ("text working-tree-encoding=UTF-16", "a\r\n".encode("utf-16"), "a\r\nnew\r\n".encode("utf-16")),
}


def commit(project, files, attributes=""):
    """Commit files from their bytes, which stay in the checkout. The filter `strip` acts as nbstripout."""
    project.git("config", "filter.strip.clean", "sed /^output/d")
    project.git("config", "core.safecrlf", "false")
    (project.path / ".git/info/attributes").write_text(attributes)
    for name, content in files.items():
        (project.path / name).write_bytes(content)
    project.git("add", *files)
    project.git("commit", "--quiet", "-m", "Add files", "--", *files)
    project.user.record()


def state_of(project, *names):
    paths = (project.path / name for name in names)
    return [(path.read_bytes(), stat.S_IMODE(path.stat().st_mode)) for path in paths]


def undo(update, commit=None):
    copies = Copies.named(update.checkout.state, (commit or update.after)[:12])
    return checkout_undo.undo(copies, real_runtime())


@pytest.mark.parametrize("is_uncommitted", [False, True])
def test_line_endings_and_modes_are_kept_without_a_question(project, is_uncommitted):
    git_crypt.init(project)
    rules = "".join(f"{name.replace(chr(10), '?')} {rule}\n" for name, (rule, *_) in FORMATS.items())
    originals = {name: before for name, (_, before, _) in FORMATS.items()}
    commit(project, originals | {"script": b"a\n", "unconverted": b"a\r\n"}, rules)
    names = [*FORMATS, "script", "unconverted"]
    for name in names:
        (project.path / name).chmod(0o600)
    before = state_of(project, *names)
    append = 'for f in crlf lf mixed odd* filtered wide; do echo new >> "$f"; done; echo arj >> encrypted'
    update = Update(project, f"{append}; chmod +x script; echo a > unconverted")
    if is_uncommitted:
        update.without_commit()

    assert update.run()

    assert state_of(project, *FORMATS) == [(after, 0o600) for *_, after in FORMATS.values()]
    assert state_of(project, "script", "unconverted") == [(b"a\n", 0o700), (b"a\n", 0o600)]
    if is_uncommitted:
        undo(update)
        assert state_of(project, *names) == before
    else:
        assert project.status() == []


@pytest.mark.parametrize("script", ["echo more >> file", "rm file", "rm file; ln -s README file"])
def test_stripped_content_is_not_replaced_without_agreement(project, script):
    commit(project, {"file": NOTEBOOK}, "file filter=strip")
    update = Update(project, script)
    update.without_commit()

    with pytest.raises(Blocked, match="what git does not see in file"):
        update.target.require_clear(update.before, update.after)
    assert "what git does not see in file" in update.obstacle()
    assert update.run(agreed=["file"])
    assert undo(update) == ["file"]

    assert (project.path / "file").read_bytes() == NOTEBOOK
    assert undo(update) == []


def test_only_an_id_that_git_did_not_insert_counts_as_content(project):
    own = f"$Id: {'a' * 40} $\n".encode()
    commit(project, {"own": own, "foreign": b"$Id: x.c,v 1.4 $\n"}, "own ident\nforeign ident")

    assert "see in foreign, such" in Update(project, "echo more | tee -a own foreign").obstacle()


def test_a_landing_asks_before_it_drops_stripped_content(project):
    commit(project, {"file": NOTEBOOK}, "file filter=strip")
    finish(project, {"a": {"file": "new code"}, "b": {"other": "text"}})

    for answer in ("No, wait.", "replace"):
        land(project)
        assert "Answer `replace`" in problem(project, "a")
        assert outcome(project, "b")["landed"]
        assert (project.path / "file").read_bytes() == NOTEBOOK
        (question,) = blockers.open_questions(project.store, QUEUE)
        project.store.answer(question.question_id, answer)
    land(project)

    assert (project.path / "file").read_text() == "new code\n"
    (copy,) = project.path.glob(".git/tessera/applied/*/before/file")
    assert copy.read_bytes() == NOTEBOOK


def test_an_interrupted_update_gives_the_original_bytes_back(project):
    commit(project, {"file": NOTEBOOK, "gone": b"a\r\n"}, "file filter=strip\ngone text")
    (project.path / "gone").chmod(0o600)
    before = state_of(project, "file", "gone")
    update = Update(project, "echo more >> file; rm gone")
    with killed_at(project, CheckoutFiles, "install_index"), pytest.raises(Killed):
        update.run(agreed=["file"])

    update.recover()

    assert state_of(project, "file", "gone") == before


def test_an_undo_keeps_later_edits_or_touches_nothing(project):
    lines = b"one\r\n\r\n\r\ntwo\r\n"
    commit(project, {"file": lines, "gone": b"a\n"}, "file text filter=strip")
    update = Update(project, "sed -i s/one/agent/ file; rm gone; mkdir gone; echo new > gone/new")
    update.without_commit()
    assert update.run()
    shell(project, "sed -i s/agent/mine/ file; touch gone/mine")

    with pytest.raises(InvalidState, match=r"nothing was undone.* file, gone/mine"):
        undo(update)
    assert sorted(os.listdir(project.path / "gone")) == ["mine", "new"]

    shell(project, "sed -i s/mine/agent/ file; echo output >> file; chmod 600 file; rm gone/mine")
    undo(update)
    assert state_of(project, "file") == [(lines + b"output\n", 0o600)]
    assert (project.path / "gone").read_text() == "a\n"


def test_each_change_of_a_batch_is_undone_by_itself(project):
    commit(project, {"file": b"a\r\noutput\r\n"}, "file text filter=strip")
    update = Update(project, "echo b >> file; git commit -qam First; echo c >> file")
    update.without_commit()
    assert update.run(agreed=["file"])

    undo(update)
    assert (project.path / "file").read_bytes() == b"a\r\nb\r\n"
    undo(update, project.git("rev-parse", f"{update.after}^"))
    assert (project.path / "file").read_bytes() == b"a\r\noutput\r\n"


def test_a_change_that_has_only_its_patch_is_undone_with_git(project):
    """That is all that version 0.9 has stored."""
    update = Update(project, "echo more >> README")
    update.without_commit()
    assert update.run()
    shutil.rmtree(Copies.named(update.checkout.state, update.after[:12]).directory)

    shell(project, update.target.undo_command(update.after))

    assert project.status() == []
