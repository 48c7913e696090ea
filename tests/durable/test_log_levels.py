"""A task's final failure is logged where error trackers look, without its secrets."""

import logging

import pytest


def attempts(caplog):
    return [record for record in caplog.records if getattr(record, "outcome", "") == "failed"]


def test_only_the_final_failure_is_an_error_even_if_a_task_disables_the_loggers(
    pipeline, caplog, monkeypatch
):
    def flow():
        for logger in logging.root.manager.loggerDict.values():  # as `dictConfig` and `fileConfig` do
            if isinstance(logger, logging.Logger):
                monkeypatch.setattr(logger, "disabled", True)
        raise ValueError("declined")

    pipeline.start(flow, retries=1)
    pipeline.finish()

    first, last = attempts(caplog)
    assert (first.levelname, first.exc_info) == ("WARNING", None)
    assert (last.levelname, last.exc_info[0], last.task_id) == ("ERROR", ValueError, pipeline.task.task_id)


@pytest.mark.parametrize("arguments", [{"api_key": "q7Zr81mWx04Lp2"}, {"message": "password=q7Zr81mWx04Lp2"}])
def test_handlers_do_not_get_an_exception_that_leads_to_a_secret(pipeline, caplog, arguments):
    def flow(api_key: str = "", message: str = "declined"):
        raise ValueError(message)

    pipeline.deploy(flow, retries=0).enqueue(**arguments)
    pipeline.app.worker().run_once()

    (record,) = attempts(caplog)
    assert (record.levelname, record.exc_info) == ("ERROR", None)
    assert "raise ValueError(message)" in record.getMessage()
    assert "q7Zr" not in caplog.text
