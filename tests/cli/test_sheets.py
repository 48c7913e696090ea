"""A sheet's way through `enqueue --file --column` and `results --sheet`."""

import codecs
import csv
import io
import json
from pathlib import Path

import openpyxl
import pytest

from tessera.core import text_tasks
from tests.cli.hints import suggested
from tests.cli.sheet_helpers import finish, work

pytestmark = pytest.mark.costly

SHEET = "n,prompt,expected\n1,one,SECRET\n2,two,SECRET\n3,three,SECRET\n"


def add(cli, text=SHEET, *flags, words="prompt", name="in.csv", code=0):
    Path(name).write_bytes(text if isinstance(text, bytes) else text.encode())
    return cli("enqueue", "q", "--file", name, "--column", words, *flags, code=code)


def parsed(text, separator=","):
    return list(csv.reader(io.StringIO(text, newline=""), delimiter=separator))


def exported(cli, *flags, name="in.csv", separator=","):
    cli("results", "q", "--sheet", name, "-o", "out.csv", *flags)
    return parsed(Path("out.csv").read_bytes().decode("utf-8-sig"), separator)


def answers(cli, *flags, **options):
    return [row[-4] for row in exported(cli, *flags, **options)[1:]]


def test_the_hints_lead_to_the_finished_sheet(cli, fake_claude):
    for command in suggested(add(cli, "prompt\ncafé\n".encode("cp1252"), "--encoding", "cp1252").stderr):
        with cli.process(*command) as process:
            assert process.wait(60) == 0
    assert (
        Path("q-answers.csv")
        .read_bytes()
        .startswith("\ufeffprompt,answer,error,state,task\ncafé,CAFé,,done,".encode())
    )


@pytest.mark.parametrize("output", ["-o out.ods", "-oout.ods", "--output=out.ods", "--output out.ods"])
def test_the_hint_for_an_unsupported_format_keeps_the_options(cli, output):
    add(cli, "prompt\ncafé\n".encode("cp1252"), "--encoding", "cp1252")
    Path("out.xlsx").write_text("another workbook")
    typed = ["--sheet", "in.csv", "--column", "prompt", "--encoding", "cp1252"]

    [hint] = suggested(cli("results", *output.split(), "q", *typed, code=2).stderr)

    assert hint == ["results", "q", *typed, "-o", "out-2.xlsx"]
    cli(*hint)
    assert list(openpyxl.load_workbook("out-2.xlsx").active.values)[1][0] == "café"


@pytest.mark.parametrize(
    ("words", "first"),
    [("prompt", "one"), ('Say {prompt} {n} times as {"a": 1}', 'Say one 1 times as {"a": 1}')],
)
def test_a_command_gets_only_the_words(any_cli, store, words, first):
    add(any_cli, words=words)
    task = store.tasks("q").tasks[0]
    assert task.brief == {"do": first}  # as every released worker expects of a task in words
    assert "SECRET" not in repr(task)
    assert text_tasks.without_mark(task.labels) == {}
    work(any_cli, "cat")
    assert answers(any_cli)[0] == first


@pytest.mark.parametrize("words", ["", "Say {promt}", "{n} and {nothing}", "twice"])
def test_words_must_name_columns(cli, store, words):
    assert "'prompt'" in add(cli, "n,prompt,twice,twice\n1,a,b,c\n", words=words, code=2).stderr
    assert not store.tasks("q").tasks


def test_words_need_a_csv_file(cli):
    assert "CSV" in add(cli, '{"prompt": "a"}', name="in.jsonl", code=2).stderr
    assert "CSV" in add(cli, SHEET, "--format", "lines", code=2).stderr
    assert "--file" in cli("enqueue", "q", "Say hello", "--column", "prompt", code=2).stderr


@pytest.mark.parametrize("separator", ",;\t|")
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_every_cell_stays_as_it_was(cli, store, separator, encoding):
    rows = [
        ["Prompts for März", "", "", "", ""],
        [],
        ["Task ID", " prompt ", "Priority", "title", "answer"],
        ["007", ' a;b,"c"|\r\nd ', "low", "-1,5", "'=kept"],
        ["", "", "", "", ""],
        ["", "日本語 مرحبا", "High", "+49 30", ""],
        ["", "", "", "no prompt", ""],
        ["", "short row"],
    ]
    text = io.StringIO()
    csv.writer(text, delimiter=separator).writerows(rows)
    assert "such as row 7" in add(cli, text.getvalue().encode(encoding)).stderr
    assert store.task("007").priority < 0
    work(cli)
    out = exported(cli, separator=separator)
    assert Path("out.csv").read_bytes().startswith(codecs.BOM_UTF8)
    assert [row[:5] for row in out] == [*rows[:-1], ["", "short row", "", "", ""]]
    assert [row[5:6] for row in out] == [
        [], [], ["result.answer"], ['A;B,"C"|\nD'], [], ["日本語 مرحبا"], [""], ["SHORT ROW"],
    ]  # fmt: skip


def test_rows_start_in_order(cli, store):
    add(cli, "prompt\n" + "".join(f"row {n}\n" for n in range(12)))
    assert [store.claim("q", worker="w").brief["do"] for _ in range(12)] == [f"row {n}" for n in range(12)]


def test_a_sheet_without_any_words_says_so(cli):
    assert "no text for --column" in add(cli, "n,prompt\n1,\n", code=1).stderr


def test_the_finished_sheet_is_not_paid_for_again(cli, store):
    add(cli, SHEET.replace("expected", "Task").replace("two", "- two"))
    work(cli)
    exported(cli)
    assert "Stored 0 tasks" in cli("enqueue", "q", "--file", "out.csv", "--column", "prompt").stderr

    cli("enqueue", "q", "--file", "in.csv", "--format", "sheet")
    refused = cli("enqueue", "q", "--file", "out.csv", "--format", "sheet", code=2)
    assert "every row would run again" in refused.stderr


EDITS = {
    "renamed": "client,Prompt\nann,one\nbob,two\ncy,one\n",
    "added": "Customer,Prompt,score,\nann,one,#DIV/0!,\nbob,two,,a remark\ncy,one,1,\n",
    "reordered": "Prompt,Customer\none,ann\ntwo,bob\none,cy\n",
    "changed": "Customer,Prompt\nAnna,one\n,two\ncy,one\n",
    "removed": "Prompt\none\ntwo\none\n",
    "case": "CUSTOMER,prompt,Priority\nann,one,high\nbob,two,\ncy,one,\n",
}
ORIGINAL = "Customer,Prompt\nann,one\nbob,two\ncy,one\n"
# The labels that version 0.8 gave the rows of ORIGINAL: a source for each `--column`, and a key for each row.
SOURCES_0_8 = {"Prompt": "e7a1eb4ba474cdfca0e6bba2", "Say {Prompt}": "642c0bde43db83c10138c6ef"}
KEYS_0_8 = ["22393784165d787c3291e476.1", "46825529ebb1d19619c9be00.1", "b8c3ef8499079d8abf60ce6d.1"]


def add_as_0_8(store, words):
    store.define_queue("q")
    for key, text in zip(KEYS_0_8, ["one", "two", "one"], strict=True):
        labels = {text_tasks.ROW_LABEL: f"{SOURCES_0_8[words]}:{key}"}
        store.enqueue("q", words.replace("{Prompt}", "Prompt").replace("Prompt", text), labels=labels)


@pytest.mark.parametrize("edit", EDITS)
@pytest.mark.parametrize("words", SOURCES_0_8)
@pytest.mark.parametrize("is_old", [False, True], ids=["new", "0.8"])
def test_editing_unused_columns_keeps_the_answers(cli, store, edit, words, is_old):
    if is_old:
        add_as_0_8(store, words)
    else:
        add(cli, ORIGINAL, words=words)
    for answer in "abc":
        finish(store, answer)

    assert "Stored 0 tasks" in add(cli, EDITS[edit], words=words.replace("Prompt", "PROMPT")).stderr
    flags = ["--column", words] if is_old and "{" in words else []
    assert answers(cli, *flags) == ["a", "b", "c"]


def test_a_template_of_0_8_is_needed_only_for_edited_rows(cli, store):
    add_as_0_8(store, "Say {Prompt}")
    work(cli)
    Path("in.csv").write_text(EDITS["changed"].replace("Anna", "ann"))
    rows = exported(cli)[1:]
    assert [row[2] for row in rows] == ["SAY ONE", "", "SAY ONE"]
    assert "--column" in rows[1][3]


def test_a_new_row_with_the_same_words_takes_no_answer_from_an_unchanged_one(cli, store):
    add(cli, "n,prompt\n1,same\n")
    finish(store, "first")
    assert "Stored 1 task " in add(cli, "n,prompt\n0,same\n1,same\n").stderr
    finish(store, "second")
    assert answers(cli) == ["second", "first"]


def test_a_row_runs_again_if_a_used_cell_changes(cli, store):
    words = "{a} in {b}"
    add(cli, "a,b,kind\nx,y,draft\n", words=words)
    work(cli)
    for text in ("a,b,kind\nx,z,draft\n", "b,a,kind\nx,y,draft\n", "a,b,kind\nx,y,review\n"):
        assert "Stored 1 task " in add(cli, text, words=words).stderr
        assert answers(cli) == [""]


def test_an_edited_task_keeps_its_row_when_the_sheet_is_edited(cli):
    first = add(cli).stdout.split()[0]
    cli("tasks", "edit", first, "--words", "uno")
    work(cli)
    assert "warning" not in add(cli, SHEET.replace("expected", "wanted")).stderr
    assert answers(cli) == ["UNO", "TWO", "THREE"]


def test_json_rows_keep_their_answers_when_columns_move(cli):
    for text, count in [("a,b\n1,2\n", 1), ("b,a\n2,1\n", 0), ("a,c\n1,2\n", 1)]:
        Path("in.csv").write_text(text)
        assert f"Stored {count} task" in cli("enqueue", "q", "--file", "in.csv", "--format", "sheet").stderr


def test_letter_case_tells_apart_columns_that_differ_in_nothing_else(cli):
    text = "name,Name\nsmall,large\n"
    add(cli, text, words="name")
    add(cli, text, words="Name")
    add(cli, text, words="NAME", code=2)
    work(cli)
    assert [answers(cli, "--column", words) for words in ("name", "Name")] == [["SMALL"], ["LARGE"]]


def test_only_an_error_in_a_used_cell_rejects_the_file(cli, store):
    assert "row 3, column A (prompt)" in add(cli, "prompt,n\nok,1\n#REF!,2\n", code=2).stderr
    assert "column C" in add(cli, "n,prompt\n1,split, by a comma\n", code=2).stderr
    assert not store.tasks("q").tasks
    add(cli, "prompt,ratio,Brief,priority\none,#DIV/0!,not JSON,\n,,,#N/A\n")
    assert [task.brief for task in store.tasks("q").tasks] == [{"do": "one"}]


@pytest.mark.parametrize(
    ("text", "question"),
    [
        ("n,prompt\nkg,text\n1,one\n", "row 2 looks like a row of units"),
        ("n,prompt\n" + "1,one\n" * 1_100 + "Total,2\n", "row 1102 looks like a row of totals"),
    ],
    ids=["units", "totals after the first batch"],
)
def test_a_row_of_totals_or_units_needs_a_choice(cli, store, text, question):
    refused = add(cli, text, code=2).stderr
    assert question in refused
    assert store.tasks("q").tasks == []

    skip, include = suggested(refused)
    assert "that were skipped" in cli(*skip).stderr
    assert store.backlog("q").ready == text.count("one")
    assert "Stored 1 task " in cli(*include).stderr


@pytest.mark.parametrize("row", ["Total,", "n/a,two", "Total,Describe the company of this name"])
def test_a_row_that_gets_no_task_or_has_content_needs_no_choice(cli, row):
    assert "looks like" not in add(cli, f"n,prompt\n{row}\n1,one\n").stderr


@pytest.mark.parametrize(
    "text", ["prompt,n\nCapital of France?,Paris\nWhat is 2+2?,4\n", "prompt\none\ntotal\n"]
)
def test_a_question_or_a_single_word_is_no_summary(cli, text):
    assert "Stored 2 tasks" in add(cli, text).stderr


def test_a_header_below_other_lines_is_offered(cli, store):
    text = "Exported on Monday, by a script\nFilter: none\nn;prompt\n1;one\n"
    (with_header,) = suggested(add(cli, text, code=2).stderr)
    assert store.tasks("q").tasks == []

    *_, export = suggested(cli(*with_header).stderr)
    work(cli)
    cli(*export)
    assert parsed(Path("q-answers.csv").read_text(), ";")[3][:3] == ["1", "one", "ONE"]


@pytest.mark.parametrize("row", ["," * 3_000_000, '"\n",' * 150_000], ids=["one line", "many lines"])
def test_a_huge_row_is_refused(cli, row):
    assert "row 2 has more than 100,000 cells" in add(cli, f"prompt,n\n{row}\n", code=2).stderr


def test_an_output_replaces_no_file_of_the_user(cli):
    command = ["results", "q"]
    add(cli)
    Path("link.csv").symlink_to("in.csv")
    Path("notes.txt").write_text("mine")
    for name in ("in.csv", "link.csv", "notes.txt"):
        (elsewhere,) = suggested(cli(*command, "-o", name, code=2).stderr)
        cli(*elsewhere)
    assert (Path("in.csv").read_text(), Path("notes.txt").read_text()) == (SHEET, "mine")

    cli(*command, "-o", "notes.txt", "--force")
    assert Path("notes.txt").read_text() != "mine"


def test_an_earlier_output_is_replaced_until_it_is_edited_or_added(cli):
    add(cli)
    assert answers(cli) == ["", "", ""]
    work(cli)
    assert answers(cli) == ["ONE", "TWO", "THREE"]

    again = ("results", "q", "--sheet", "in.csv", "-o", "out.csv")
    Path("out.csv").write_bytes(Path("out.csv").read_bytes().replace(b"TWO", b"TOO"))
    cli(*again, code=2)
    cli(*again, "--force")
    cli("enqueue", "next", "--file", "out.csv", "--column", "answer")
    cli("results", "next", "-o", "out.csv", code=2)


def test_not_even_force_replaces_the_sheet_that_is_exported(cli):
    add(cli)
    Path("link.csv").hardlink_to("in.csv")
    refused = cli("results", "q", "--sheet", "in.csv", "-o", "link.csv", "--force", code=2)
    assert "would replace the sheet" in refused.stderr


@pytest.mark.parametrize("words", ["prompt", "Say {prompt}"])
def test_a_blank_prompt_is_no_error(cli, words):
    add(cli, "n,prompt\n1,one\n2,\n", words=words)
    assert exported(cli)[2] == ["2", "", "", "", "no text", ""]


def test_formulas_stay_text(cli):
    add(cli, "prompt\n=cmd()\n")
    work(cli)
    assert exported(cli)[1][:2] == ["'=cmd()", "'=CMD()"]
    assert exported(cli, "--raw")[1][:2] == ["=cmd()", "=CMD()"]


def test_each_task_keeps_its_row_whatever_happens_to_it(cli, store):
    store.define_queue("q", max_attempts=1)
    ids = add(cli, "prompt\nretried\nfailed\ncancelled\nedited\nrunning\nqueued\n").stdout.split()
    finish(store, error="first try")
    finish(store, "partial", error="broken")
    cli("tasks", "cancel", ids[2], "--reason", "not needed")
    cli("tasks", "edit", ids[3], "--words", "changed")
    finish(store, "for the change")
    store.claim("q", worker="w")
    cli("retry", ids[0])
    cli("tasks", "edit", store.task(ids[0], follow=True).task_id, "--priority", "9")
    finish(store, "second try")
    assert [row[:4] for row in exported(cli)[1:]] == [
        ["retried", "second try", "", "done"],
        ["failed", "", "broken", "failed"],
        ["cancelled", "", "not needed", "cancelled"],
        ["edited", "for the change", "", "done"],
        ["running", "", "", "running"],
        ["queued", "", "", "queued"],
    ]


def test_a_repeated_import_adds_only_new_rows_and_duplicates_keep_their_own_answers(cli, store):
    add(cli, "prompt\nsame\nsame\n")
    finish(store, "first")
    add(cli, "prompt\nnew\nsame\nsame\n")
    finish(store, "second")
    finish(store, "third")
    assert len(store.tasks("q").tasks) == 3
    assert answers(cli) == ["third", "first", "second"]


def test_a_repeated_import_counts_the_new_rows_and_says_how_to_run_the_others_again(cli, store):
    store.define_queue("q", max_attempts=1)
    ids = add(cli).stdout.split()
    finish(store, "fine")
    finish(store, error="broken")
    cli("tasks", "cancel", ids[2])

    again = add(cli, SHEET + "4,four,SECRET\n").stderr
    assert "Stored 1 task " in again
    assert "not added again: 1 done, 1 failed, 1 cancelled." in again
    assert "tasks dismiss" not in again
    for command in suggested(again)[:2]:
        cli(*command)
    retried = add(cli).stderr
    assert "Stored 0 tasks " in retried
    assert "not added again: 1 done, 2 queued." in retried
    assert "retry" not in retried

    cli("tasks", "cancel", "--queue", "q", "--yes")
    assert "not added again: 1 done, 1 failed, 1 cancelled." in add(cli).stderr


def test_the_import_of_a_corrected_row_says_how_to_dismiss_its_failure(cli, store):
    store.define_queue("q", max_attempts=1)
    add(cli)
    finish(store, error="broken")
    corrected = add(cli, SHEET.replace("one", "uno")).stderr
    assert "tessera tasks dismiss" in corrected
    assert "retry" not in corrected
    assert "dismiss" not in add(cli, SHEET.replace("one", "uno")).stderr


def test_the_import_of_a_corrected_row_says_how_to_cancel_the_queued_one(cli, store):
    typo, *_ = add(cli).stdout.split()
    corrected = add(cli, SHEET.replace("one", "uno")).stderr

    assert "will still run: 1." in corrected
    cli(*suggested(corrected)[0])
    assert [task.task_id for task in store.tasks("q", "cancelled")] == [typo]
    assert "will still run" not in add(cli, SHEET.replace("one", "uno")).stderr


def test_a_sorted_or_edited_sheet_never_gets_another_rows_answer(cli):
    add(cli)
    work(cli)
    Path("in.csv").write_text("n;prompt;expected\n3;three;SECRET\n2;other;SECRET\n1;one;SECRET\n")
    out = exported(cli, separator=";")
    assert [(row[3], row[5]) for row in out[1:]] == [("THREE", "done"), ("", "no task"), ("ONE", "done")]


def test_other_sheets_tasks_and_copies_are_ignored(cli, store):
    store.enqueue("q", "one more")
    first = add(cli, "task_id,prompt\na,one\nb,two\n").stdout.split()[0]
    add(cli, "task_id,prompt\na,same id\nc,three\n", name="other.csv", code=1)
    store.enqueue("q", "a follow-up", labels=store.task(first).labels)
    work(cli)
    cli("rerun", first)
    assert answers(cli) == ["ONE", "TWO"]
    assert answers(cli, name="other.csv") == ["", "THREE"]


def test_the_user_chooses_between_imports_with_different_words(cli):
    add(cli)
    add(cli, words="say {prompt}")
    work(cli)
    assert "--column" in cli("results", "q", "--sheet", "in.csv", "-o", "out.csv", code=2).stderr
    assert not Path("out.csv").exists()
    assert answers(cli, "--column", "prompt")[0] == "ONE"
    assert answers(cli, "--column", "say {prompt}")[0] == "SAY ONE"


def test_json_rows_come_back_only_if_they_were_added_as_a_sheet(cli, store):
    Path("in.csv").write_text("n\n1\n")
    assert "--column" in cli("enqueue", "q", "--file", "in.csv").stderr
    assert not store.tasks("q").tasks[0].labels
    assert "--format sheet" in cli("results", "q", "--sheet", "in.csv", code=2).stderr
    cli("enqueue", "q", "--file", "in.csv", "--format", "sheet")
    work(cli, "cat")
    assert [*map(json.loads, answers(cli))] == [{"n": "1"}]


def test_an_erased_task_leaves_its_row_without_an_answer(cli):
    first = add(cli).stdout.split()[0]
    work(cli)
    cli("tasks", "erase", first, "--yes")
    assert answers(cli) == ["", "TWO", "THREE"]
    add(cli)
    work(cli, "cat")
    assert answers(cli) == ["one", "TWO", "THREE"]


def test_rows_outlast_retention(cli):
    add(cli)
    for _ in range(2):
        cli("work", "q", "--once", "--", "cat")
    cli("retention", "set", "tasks", "q", "0", "--yes")
    cli("retention", "run")
    assert [(row[3], row[5]) for row in exported(cli)[1:]] == [
        ("", "no task"),
        ("", "no task"),
        ("", "queued"),
    ]


def test_a_sheet_survives_export_and_import(cli, tmp_path):
    add(cli)
    work(cli)
    cli("export", "-o", "store.jsonl")
    cli.env["TESSERA_STORE"] = str(tmp_path / "new.db")
    cli("import", "store.jsonl")
    assert answers(cli) == ["ONE", "TWO", "THREE"]


def test_an_answer_that_is_too_long_for_a_cell_is_shortened_visibly(cli, store):
    add(cli, "prompt\nlong\n")
    whole = "a" + "😀" * 20_000
    task_id = finish(store, whole)
    _, answer, error, state, _ = exported(cli)[1]
    assert whole.startswith(answer)
    assert 30_000 < len(answer.encode("utf-16-le")) // 2 <= 32_767
    assert (suggested(error), state) == ([["results", task_id]], "done but shortened")
    assert answers(cli, "--raw") == [whole]


def test_a_sheet_of_several_batches_and_pages(cli, store):
    add(cli, "prompt,priority\n" + "".join(f"row {n},{n // 2099}\n" for n in range(2_100)))
    finish(store, "the last")
    assert "2,099 queued, 1 done" in cli("enqueue", "q", "--file", "in.csv", "--column", "prompt").stderr
    assert store.count_tasks(queue="q") == 2_100
    out = exported(cli)[1:]
    assert [row[0] for row in out] == [f"row {n}" for n in range(2_100)]
    assert [row[4] for row in out] == ["queued"] * 2_099 + ["done"]


@pytest.mark.parametrize(
    "arguments",
    [
        "--sheet in.csv",
        "q --sheet in.csv --state done",
        "q --sheet in.csv --json",
        "q --sheet in.csv -o ./in.csv",
        "q --sheet in.csv -o out.ods",
        "q --column prompt",
        "q --sheet in.csv --worksheet one",
    ],
)
def test_options_that_do_not_fit_are_refused(cli, arguments):
    add(cli)
    cli("results", *arguments.split(), code=2)
    assert Path("in.csv").read_text() == SHEET
