"""A step that records a cost."""

from tessera.durable import record_cost


def payer(pipeline, usd=1.0, **usage):
    def pay(name):
        record_cost(usd, **usage)
        return pipeline.effect(str(name))

    return pay
