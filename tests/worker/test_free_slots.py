"""Lending a slot never lets more handlers run than the worker has slots."""

import asyncio

from tessera.worker.slots import Slot, Slots


def test_a_lender_continues_only_when_a_slot_is_free():
    async def scenario():
        slots = Slots(2, may_lend=True)
        lender, other, borrower = (Slot(slots) for _ in range(3))
        assert lender.enter()
        assert other.enter()
        lender.lend()
        assert borrower.enter()

        assert not lender.enter()
        other.free()
        assert lender.enter()

    asyncio.run(scenario())
