"""How a turn ended is read from the entries that the real programs write."""

import pytest

from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tests.support.simulation.transcripts import TRANSCRIPTS


@pytest.fixture(params=TRANSCRIPTS)
def transcript(request, tmp_path):
    transcript = TRANSCRIPTS[request.param](tmp_path / "transcript.jsonl", real_runtime())
    assert transcript.turns.last().stop == "unknown"
    transcript.prompt("Work.")
    return transcript


def test_only_a_finished_turn_has_a_message(transcript):
    transcript.finish("All done.")
    assert transcript.turns.last()[:2] == ("finished", "All done.")

    transcript.prompt("More.")
    assert transcript.turns.last()[:2] == ("unknown", "")

    transcript.fail()
    assert transcript.turns.last()[:2] == ("unknown", "")


def test_an_interruption_is_remembered_in_later_turns(transcript):
    transcript.interrupt()
    interrupted = transcript.turns.last()
    transcript.prompt("When is lunch?")
    transcript.finish("At noon.")

    assert interrupted.stop == "interrupted"
    assert transcript.turns.last().interrupted_us == interrupted.interrupted_us > 0


def test_a_message_that_quotes_an_interruption_is_none(transcript):
    transcript.prompt('What does "[Request interrupted by user]" mean?')
    transcript.finish('[Request interrupted by user] or "payload":{"type":"turn_aborted"')

    assert transcript.turns.last().interrupted_us == 0


def test_a_limit_has_its_reset_only_if_the_program_knows_it(transcript):
    transcript.limit(9_000)
    seconds = (transcript.turns.last().resets_us - real_runtime().now_us()) / SECOND_US
    assert seconds == pytest.approx(9_000, abs=600)

    transcript.prompt("Again.")
    transcript.limit()
    assert (transcript.turns.last().stop, transcript.turns.last().resets_us) == ("limited", 0)


def test_plan_mode_lasts_until_another_mode_is_recorded(transcript):
    transcript.is_planning = True
    transcript.prompt("Plan.")
    transcript.finish("A plan.")
    assert transcript.turns.last().is_planning

    transcript.is_planning = False
    transcript.prompt("Do it.")
    assert not transcript.turns.last().is_planning


def test_damaged_partial_and_rewritten_files_are_read_correctly(transcript):
    start = transcript.path.read_bytes()
    transcript.interrupt()
    rest = transcript.path.read_bytes().removeprefix(start)
    damaged = b'{"type":"user","payload":{"type":"task_complete"}}\n\xff"type":"user"\n'

    transcript.path.write_bytes(start + damaged + rest[:-9])
    assert transcript.turns.last().stop == "unknown"
    transcript.path.write_bytes(start + damaged + rest)
    assert transcript.turns.last().stop == "interrupted"
    transcript.path.write_bytes(start)
    assert transcript.turns.last().interrupted_us == 0
