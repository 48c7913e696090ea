"""The pipelines in `examples/` that need no framework run with a replay after each step."""

from tessera.testing import run_task
from tests.system.manual.blocks import ROOT


def source(name):
    return (ROOT / "examples" / f"{name}.py").read_text(encoding="utf-8")


def test_the_durable_pipeline(import_source):
    import_source("fake_model", source("fake_model"))
    example = import_source("durable_pipeline", source("durable_pipeline"))
    docs = [example.Doc(id=number, text=text) for number, text in enumerate("ab")]

    run = run_task(example.report, docs, approvals=[True], check_replay="every_step")

    assert [doc.text for doc in run.result] == ["shorten(extract(a))", "shorten(extract(b))"]
    assert run.cost_usd == 4 * 0.002


def test_the_summaries_outlast_a_new_guide(import_source, tmp_path):
    example = import_source("summarise_guides", source("summarise_guides"))
    example.GUIDES, read_guides = tmp_path, example.read_guides
    (tmp_path / "b.md").write_text("Second")
    (tmp_path / "c.md").write_text("Third")

    def read_and_add():
        guides = read_guides()
        (tmp_path / "a.md").write_text("First")
        return guides

    run = run_task(
        example.summarise_guides, "gpt-4o", fake_steps={"read": read_and_add}, check_replay="every_step"
    )

    assert run.step_names == ["read", "summarise b.md", "summarise c.md"]
    assert [text.splitlines()[0] for text in run.result.values()] == ["You said: Second", "You said: Third"]
