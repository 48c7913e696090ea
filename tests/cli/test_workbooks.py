"""Sheets as .xlsx files.

In `workbooks`, `libreoffice.xlsx` was saved by LibreOffice 7.4. The others have formulas in the column
`prompt`, and were written by the libraries in their names. `xlsxwriter-libreoffice.xlsx` was then opened and
saved in LibreOffice, without recalculating.
"""

import datetime
import shutil
import subprocess
import sys
import tracemalloc
import zipfile
from pathlib import Path

import openpyxl
import pytest

from tessera.plans.records.workbooks import archive, reading
from tests.cli.hints import suggested
from tests.cli.sheet_helpers import finish, work

pytestmark = pytest.mark.costly

SAVED = Path(__file__).with_name("workbooks") / "libreoffice.xlsx"
NAMESPACE = "http://schemas.openxmlformats.org/spreadsheetml/2006/main"
SHEET_XML = "xl/worksheets/sheet1.xml"


def save(**sheets):
    workbook = openpyxl.Workbook()
    workbook.remove(workbook.active)
    for name, rows in sheets.items():
        sheet = workbook.create_sheet(name)
        for row in rows:
            sheet.append(row)
    workbook.save("in.xlsx")
    return workbook


def rewrite(change):
    """Replace each part of the workbook by `change(name, text)`."""
    with zipfile.ZipFile("in.xlsx") as saved:
        parts = {name: saved.read(name).decode() for name in saved.namelist()}
    with zipfile.ZipFile("in.xlsx", "w", zipfile.ZIP_DEFLATED) as saved:
        for name, part in parts.items():
            saved.writestr(name, change(name, part))


def save_xml(rows, prolog=""):
    """Save a worksheet with this XML. Like every workbook of openpyxl, it asks to be calculated."""
    save(one=[["prompt"]])
    content = f'<dimension ref="A1"/><sheetData>{rows}</sheetData>'
    sheet = f'{prolog}<worksheet xmlns="{NAMESPACE}">{content}</worksheet>'
    rewrite(lambda name, part: sheet if name == SHEET_XML else part)


def save_column(*cells):
    header = '<c t="inlineStr"><is><t>prompt</t></is></c>'
    save_xml("".join(f"<row>{cell}</row>" for cell in (header, *cells)))


def add(cli, words="prompt", *flags, code=0):
    return cli("enqueue", "q", "--file", "in.xlsx", "--column", words, *flags, code=code)


def words_in(store):
    return [task.brief["do"] for task in store.tasks("q").tasks]


def exported(cli, *flags, name="in.xlsx"):
    cli("results", "q", "--sheet", name, "-o", "out.xlsx", *flags)
    return openpyxl.load_workbook("out.xlsx").active


def test_a_workbook_of_libreoffice_comes_back_with_its_answers(any_cli, store):
    shutil.copy(SAVED, "in.xlsx")
    added = add(any_cli)
    assert words_in(store) == ["Thank Zoë", "Thank 山田", "=1+1\nsecond line"]
    work(any_cli, "cat")
    any_cli(*suggested(added.stderr)[-1])

    sheet = openpyxl.load_workbook("q-answers.xlsx").active
    title, _, header, first, _, blank, last = sheet.values
    assert (sheet.title, title[0], header[8:]) == (
        "Orders",
        "Orders for März",
        ("answer", "error", "state", "task"),
    )
    ordered = datetime.datetime.fromisoformat("2026-02-01")
    assert first[:9] == ("Zoë", 2134, "007", ordered, 0.125, True, "Thank Zoë", "#DIV/0!", "Thank Zoë")
    assert [sheet[cell].number_format.upper() for cell in ("B4", "D4")] == ["00000", "DD/MM/YYYY"]
    assert (blank[10], last[8]) == ("no text", "=1+1\nsecond line")
    assert "f" not in {cell.data_type for row in sheet for cell in row}
    assert "Stored 0 tasks" in any_cli("enqueue", "q", "-f", "q-answers.xlsx", "--column", "prompt").stderr


def test_typed_cells_become_unambiguous_text(cli, store):
    shutil.copy(SAVED, "in.xlsx")
    add(cli, "{zip}|{id}|{ordered}|{share}|{paid}")
    assert words_in(store)[:2] == [
        "02134|007|2026-02-01|12.5%|TRUE",
        "00501|0012|2026-12-24 18:30:00|100%|FALSE",
    ]
    assert "row 4, column H (Per unit): #DIV/0!" in add(cli, "per unit", code=2).stderr


@pytest.mark.parametrize(
    ("value", "number_format", "text"),
    [
        (0.1 + 0.2, "General", "0.3"),
        (4111111111111111, "General", "4111111111111111"),
        (1e-7, "0.00E+00", "0.0000001"),
        (1234.5, "#,##0.00 €", "1234.5"),
        (21340001, r"00000\-0000", "02134-0001"),
        (1234567, "000", "1234567"),
        (-7, "000", "-7"),
        (2.5, "0", "2.5"),
        (15, '0"%"', "15"),
        (datetime.time(9, 5), "h:mm", "09:05:00"),
        ("a_x000D_\nb", "General", "a\nb"),
    ],
)
def test_the_text_of_a_cell(cli, store, value, number_format, text):
    workbook = save(one=[["prompt"], [value]])
    workbook["one"]["A2"].number_format = number_format
    workbook.save("in.xlsx")
    add(cli)
    assert words_in(store) == [text]


def test_separators_in_cells_and_remarks_beside_the_table_are_plain_cells(cli, store):
    save(one=[["a;b|c"], ["x|y, z;", None, "a remark"], ["w"]])
    add(cli, "a;b|c")
    assert words_in(store) == ["x|y, z;", "w"]
    assert [cell.value for cell in exported(cli)[2]][:6] == [
        "x|y, z;",
        None,
        "a remark",
        None,
        None,
        "queued",
    ]


def test_a_formula_without_a_result_stops_only_if_it_is_used(cli, store):
    save(one=[["prompt", "more"], ["one", "=A2&A2"]])
    assert "row 2, column B (more): the formula has no result" in add(cli, "{prompt} {more}", code=2).stderr
    add(cli)
    assert exported(cli)["B2"].value == "=A2&A2"


@pytest.mark.parametrize(
    ("name", "cell", "data_type"),
    [
        ("xlsxwriter", '="Describe "&A2', "f"),
        ("xlsxwriter-libreoffice", '="Describe "&A2', "f"),
        ("xlsxwriter-array", None, "n"),
        ("polars", '="Describe "&[[#This Row],item]', "s"),  # the copy has no table
    ],
)
def test_the_zeros_that_a_script_saves_for_formulas_are_not_results(cli, store, name, cell, data_type):
    shutil.copy(SAVED.with_stem(name), "in.xlsx")
    for flags in (["--column", "prompt"], ["--format", "records"], ["--format", "lines"]):
        assert "recalculate it" in cli("enqueue", "q", "--file", "in.xlsx", *flags, code=2).stderr
    add(cli, "item")
    assert words_in(store) == ["oak", "elm"]

    header, first, _ = exported(cli).rows
    copy = first[[title.value for title in header].index("prompt")]
    assert (copy.value, copy.data_type) == (cell, data_type)
    assert ",0," not in cli("results", "q", "--sheet", "in.xlsx").stdout


def test_a_calculated_zero_is_a_result(cli, store):
    save_column("<c><f>1-1</f><v>0</v></c>", "<c><f>1+1</f><v>2</v></c>")
    add(cli)
    assert words_in(store) == ["0", "2"]

    save_column('<c><f>LEN(B2&amp;"")</f><v>0</v></c>', '<c><f>COUNTIF(B:B,"R&amp;D")</f><v>0</v></c>')
    assert "no result" in add(cli, code=2).stderr
    rewrite(lambda _, part: part.replace("fullCalcOnLoad", "iterate"))
    add(cli)
    assert words_in(store) == ["0", "2", "0"]


def test_a_copied_formula_keeps_its_own_references(cli):
    save_column(
        '<c><v>1</v></c><c><f t="shared" si="0" ref="B2:B3">A2*2</f></c>',
        '<c><v>2</v></c><c><f t="shared" si="0"/></c>',
    )
    add(cli)
    assert [cell.value for cell in exported(cli)["B"]] == [None, "=A2*2", "=A3*2"]


@pytest.mark.parametrize(("format_id", "text"), [(31, "2026-02-01"), (58, "2026-02-01"), (33, "12:00:00")])
def test_a_regional_format_is_a_date(cli, store, format_id, text):
    workbook = save(one=[["prompt"], [0.5 if ":" in text else 46054]])
    workbook["one"]["A2"].number_format = "0.00"
    workbook.save("in.xlsx")
    rewrite(lambda _, part: part.replace('numFmtId="2"', f'numFmtId="{format_id}"'))
    add(cli)
    assert words_in(store) == [text]
    assert exported(cli)["A2"].is_date


def test_a_strict_workbook_is_read(cli, store):
    shutil.copy(SAVED, "in.xlsx")
    strict = "http://purl.oclc.org/ooxml"
    links = "http://schemas.openxmlformats.org/officeDocument/2006"
    rewrite(lambda _, part: part.replace(NAMESPACE, f"{strict}/spreadsheetml/main"))
    rewrite(lambda _, part: part.replace(links, f"{strict}/officeDocument"))
    add(cli, "{prompt} {ordered}")
    assert words_in(store)[0] == "Thank Zoë 2026-02-01"


def test_a_number_with_more_digits_than_a_spreadsheet_holds_keeps_them(cli, store):
    numbers = ["1234567890.123456789012", "12345678901234567891"]
    save_column(*(f"<c><v>{number}</v></c>" for number in numbers))
    add(cli)
    assert words_in(store) == numbers
    assert [cell.value for cell in exported(cli)["A"][1:]] == numbers


def save_with_hidden_rows(rows, *hidden):
    workbook = save(one=rows)
    for number in hidden:
        workbook["one"].row_dimensions[number].hidden = True
    workbook.save("in.xlsx")


def test_hidden_rows_need_a_choice(cli, store):
    save_with_hidden_rows([["prompt", "consent"], ["one", "yes"], ["two", "no"], [None, "no"]], 3, 4, 5)
    for flags in (["--format", "records"], ["--format", "lines"]):
        assert "hidden or filtered" in cli("enqueue", "q", "--file", "in.xlsx", *flags, code=2).stderr
    skip, include = suggested(add(cli, code=2).stderr)
    assert words_in(store) == []

    assert "Hidden rows that were skipped: 3." in cli(*skip).stderr
    assert words_in(store) == ["one"]
    assert "hidden" in exported(cli)["D3"].value
    cli(*include)
    assert words_in(store) == ["one", "two"]
    assert "Stored 0 tasks" in add(cli).stderr  # nothing is left to choose


def test_a_late_hidden_row_stops_the_import_before_its_first_batch(cli, store):
    save_with_hidden_rows([["prompt"], *([f"row {number}"] for number in range(1_100))], 1_090)
    assert "filtered out: 1090." in add(cli, code=2).stderr
    assert words_in(store) == []


def test_the_user_chooses_among_worksheets_that_fit(cli, store):
    save(first=[["prompt"], ["one"]], second=[["prompt"], ["two"]], notes=[["text"], ["three"]])
    assert "one of: 'first', 'second'\n" in add(cli, code=2).stderr
    assert "'notes'" in add(cli, "prompt", "--worksheet", "third", code=2).stderr
    assert "'notes'" in add(cli, "nothing", code=2).stderr
    add(cli, "prompt", "--worksheet", "SECOND")
    assert (words_in(store), exported(cli).title) == (["two"], "second")

    add(cli, "prompt", "--worksheet", "first")
    assert "--worksheet" in cli("results", "q", "--sheet", "in.xlsx", code=2).stderr
    assert exported(cli, "--worksheet", "first")["A2"].value == "one"


def test_a_sheet_keeps_its_answers_in_the_other_format(cli):
    Path("in.csv").write_text("id,prompt\n007,one\n")
    cli("enqueue", "q", "--file", "in.csv", "--column", "prompt")
    work(cli)
    assert list(exported(cli, name="in.csv").values)[1][:3] == ("007", "one", "ONE")
    save(one=[["id", "prompt"], [7, "one"]])
    assert "\n7,one,ONE," in cli("results", "q", "--sheet", "in.xlsx").stdout


def test_rows_become_json_tasks_or_lines(cli, store):
    save(one=[["queue", "kind", "Priority", "url"], ["q", "fetch", 5, "a"]])
    (task_id,) = cli("enqueue-batch", "in.xlsx").stdout.split()
    task = store.task(task_id)
    assert (task.kind, task.priority, task.brief) == ("fetch", 5, {"url": "a"})

    save(one=[["Prune the roses, then rest"], ["Water the lawn"]])
    *_, last = suggested(cli("enqueue", "q", "--file", "in.xlsx", code=2).stderr)
    assert "--format" in last
    first, _ = cli("enqueue", "q", "--file", "in.xlsx", "--format", "lines").stdout.split()
    assert store.task(first).brief == {"do": "Prune the roses, then rest"}


@pytest.mark.parametrize("answer", ["=1+1", "@SUM(A1)", "-1", "#N/A", "007", "\x1b[1m\x00 _x0041_ \uffff"])
def test_an_answer_stays_text(cli, store, answer):
    save(one=[["prompt"], ["one"]])
    add(cli)
    finish(store, answer)
    cli("results", "q", "-o", "all.xlsx")

    for cell in (exported(cli)["B2"], openpyxl.load_workbook("all.xlsx").active["H2"]):
        assert (cell.data_type, openpyxl.utils.escape.unescape(cell.value)) == ("s", answer)


def test_results_keep_their_numbers_and_say_what_is_shortened(cli, store):
    cli("enqueue", "q", "Count")
    finish(store, {"count": 3, "id": 10**15 + 1, "text": "😀" * 20_000})
    cli("results", "q", "-o", "all.XLSX")

    row = dict(zip(*openpyxl.load_workbook("all.XLSX").active.values, strict=True))
    assert (row["count"], row["id"]) == (3, str(10**15 + 1))
    assert row["text"].endswith("😀… [shortened to fit a cell]")
    assert len(row["text"].encode("utf-16-le")) // 2 <= 32_767


def test_a_wrong_declared_size_loses_no_row(cli, store):
    save_xml(
        "".join(f'<row><c t="inlineStr"><is><t>{text}</t></is></c></row>' for text in ("prompt", "a", "b"))
    )
    add(cli)
    assert words_in(store) == ["a", "b"]


@pytest.mark.parametrize(
    ("rows", "prolog", "problem"),
    [
        ("<row>" + "<c/>" * 2_000_000 + "</row>", "", "expands to 7 MiB"),
        ('<row r="99999999999"><c><v>1</v></c></row>', "", "1,048,576 rows"),
        (
            "".join(f'<row r="{n}"><c r="XFD{n}"><v>1</v></c></row>' for n in range(1, 999)),
            "",
            "10,000,000 cells",
        ),
        ('<row><c r="XFD1"><v>1</v></c></row><row r="999"><c><v>1</v></c></row>', "", "10,000,000 cells"),
        ("<row>" + "<c/>" * 20_000 + "</row>", "", "16,384 cells"),
        ("<a>" * 100_000, "", "not a spreadsheet's XML"),
        (f'<row a="{"x" * 1_500_000}"/>', "", "not a spreadsheet's XML"),
        ("&a;", '<!DOCTYPE worksheet [<!ENTITY a "text">]>', "cannot read the workbook"),
        ("<row>", "", "cannot read the workbook"),
    ],
    ids=["compressed", "far row", "far cells", "sparse", "wide", "deep", "long tag", "entity", "damaged"],
)
def test_a_small_file_with_huge_or_invalid_content_is_refused(cli, rows, prolog, problem):
    save_xml(rows, prolog)
    assert Path("in.xlsx").stat().st_size < 30_000
    assert problem in add(cli, code=2).stderr


@pytest.mark.parametrize(
    ("start", "filler"),
    [("<c ", "<c/>"), ("<t ", "<r/>"), ("</cellXfs>", "<xf/>"), ("</sheets>", "<sheet/>")],
    ids=["row", "shared text", "styles", "worksheets"],
)
def test_a_huge_element_is_refused_before_it_is_built(cli, monkeypatch, start, filler):
    shutil.copy(SAVED, "in.xlsx")
    add(cli)
    cli("results", "q", "--sheet", "in.xlsx")  # loads the modules before the memory is measured
    rewrite(lambda _, part: part.replace(start, filler * 240_000 + start, 1))
    monkeypatch.setattr(archive, "ELEMENT_PARTS_MAX", 1_000)

    tracemalloc.start()
    try:
        errors = [add(cli, code=2).stderr, cli("results", "q", "--sheet", "in.xlsx", code=2).stderr]
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert all("more than 1,000 elements" in error for error in errors)
    assert peak < 10 << 20


def test_cells_that_share_a_long_text_count_with_its_length(cli, monkeypatch):
    monkeypatch.setattr(reading, "CHARS_MAX", 1_000)
    save(one=[["prompt"], *[["x" * 100]] * 10])
    assert "1,000 characters" in add(cli, code=2).stderr


def test_the_limit_of_cells_covers_all_worksheets_that_are_read(cli, monkeypatch):
    monkeypatch.setattr(reading, "CELLS_MAX", 3)
    save(one=[["prompt"], ["a"]], two=[["text"], ["b"]])
    assert "--worksheet" in add(cli, code=2).stderr
    add(cli, "prompt", "--worksheet", "one")


@pytest.mark.parametrize("content", [b"", b"prompt\none\n", b"\xd0\xcf\x11\xe0 an encrypted workbook"])
def test_another_format_under_that_name_is_refused(cli, content):
    Path("in.xlsx").write_bytes(content)
    assert "save it as .xlsx without a password" in add(cli, code=2).stderr


def test_csv_does_not_load_the_library():
    modules = "tessera.cli.tasks.file_import, tessera.cli.tasks.result_formats"
    subprocess.run(
        [sys.executable, "-c", f"import sys, {modules}; sys.exit('openpyxl' in sys.modules)"], check=True
    )
