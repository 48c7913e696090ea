"""A lead's launcher serves one request at a time."""

from concurrent.futures import ThreadPoolExecutor, wait
from threading import Event

from tessera.team.started import launching


def test_a_request_waits_for_the_response_to_a_cancelled_one(tmp_path, monkeypatch):
    is_asking = Event()
    may_respond = Event()

    class Program:
        def __init__(self, *_):
            self.env = {}

        def ask(self, request, _):
            if request == "cancelled":
                is_asking.set()
                assert may_respond.wait(300)
            return request, may_respond.is_set()

    monkeypatch.setattr(launching, "_Program", Program)
    launcher = launching.Launcher(tmp_path)
    with ThreadPoolExecutor(2) as pool:
        pool.submit(launcher.launch, "cancelled", {})
        assert is_asking.wait(300)
        later = pool.submit(launcher.launch, "later", {})
        wait([later], 0.1)
        may_respond.set()
        assert later.result() == ("later", True)
