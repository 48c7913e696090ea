"""Runs an operation in its own transaction when it cannot share one. Both SQLite engines use this."""

from __future__ import annotations

from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import LOST_RACES_MAX
from tessera.core.loggers import logger
from tessera.storage.jobs import AGAIN, Job, name_of
from tessera.storage.port import LostRace
from tessera.storage.sqlite.connection import translate_error
from tessera.storage.sqlite.migrate import upgraded
from tessera.storage.sqlite.writer import Writer

log = logger("tessera.storage")


def run_alone(writer: Writer, job: Job) -> None:
    """Run one job in its own transaction, retrying after a write conflict.

    Any error becomes the job's outcome, so that one failing operation cannot affect others.
    """
    overdue_processed = job.overdue_processed if job.outcome is AGAIN else 0
    races = 0
    while races < LOST_RACES_MAX:
        try:
            job.outcome = AGAIN
            while job.outcome is AGAIN:
                job.overdue_processed = overdue_processed
                writer.begin()
                writer.attempt([job])
                job.number = writer.commit()
                overdue_processed = job.overdue_processed
                races = 0  # only consecutive failures count
        except LostRace:
            races += 1
            writer.rollback()
            job.outcome = Unavailable(
                "the operation kept conflicting with other writes; try again", definite=True
            )
        except TesseraError as rejection:
            writer.rollback()
            job.outcome = rejection
            return
        except Exception as error:
            writer.rollback()
            job.outcome = upgraded(writer.connection) or translate_error(error)
            name = name_of(job.verb)
            if type(job.outcome) is TesseraError:
                log.exception("operation %s failed", name)
            else:  # no traceback: this error may repeat for every operation, and the disk may be full
                log.warning("operation %s failed: %s", name, job.outcome)
            return
        else:
            return
