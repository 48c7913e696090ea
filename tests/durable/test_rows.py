"""A database row that a replay reads again already has the changes of its steps."""

import sqlite3
from contextlib import closing, contextmanager, nullcontext
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from django.db import connection, models
from django.test.utils import isolate_apps
from sqlalchemy import NullPool, Numeric, create_engine, func
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from tests.durable.django_project import project, sqlite_settings

pytestmark = pytest.mark.external


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    status: Mapped[str] = mapped_column(default="new")
    price: Mapped[Decimal] = mapped_column(Numeric(8, 2), default=100)
    paid_at: Mapped[datetime | None]
    updated_at: Mapped[datetime | None] = mapped_column(onupdate=func.now())


@pytest.fixture(params=["django", "sqlalchemy"])
def orders(request, tmp_path):
    """A context manager that yields two orders, and a function that saves one."""
    if request.param == "sqlalchemy":
        engine = create_engine(f"sqlite:///{tmp_path}/db", poolclass=NullPool)
        Base.metadata.create_all(engine)
        with Session(engine) as session, session.begin():
            session.add_all([Order(), Order()])

        @contextmanager
        def opened():
            with Session(engine) as session:
                yield session.query(Order).all(), lambda row: session.commit()

        yield opened
        return
    with project(sqlite_settings(tmp_path / "db")), isolate_apps("tests.durable"):

        class Row(models.Model):
            status = models.TextField(default="new")
            price = models.DecimalField(max_digits=8, decimal_places=2, default=100)
            paid_at = models.DateTimeField(null=True)
            updated_at = models.DateTimeField(auto_now=True)

            class Meta:
                app_label = "durable"
                db_table = "orders"

        with connection.schema_editor() as editor:
            editor.create_model(Row)
        Row.objects.bulk_create([Row(), Row()])
        yield lambda: nullcontext((list(Row.objects.all()), Row.save))


@pytest.fixture
def shop(pipeline, orders):
    def flow(context):
        def update(order, **fields):
            for name, value in fields.items():
                setattr(order, name, value)
            save(order)

        def pay(order):
            update(order, status="paid", price=order.price - 10, paid_at=datetime.now(UTC))

        with orders() as (rows, save):
            context.step("total", lambda: int(sum(each.price for each in rows)))
            for order in rows:
                context.step("quote", lambda order: pipeline.effect(f"quote {order.id}"), order)
                context.step("pay", pay, order)
                context.sleep(1)
                context.step("ship", update, order, status="shipped")
                order.status = "closed"
                context.step("close", save, order)
            context.sleep(1)
            return [[each.status, int(each.price)] for each in rows]

    pipeline.start(flow)
    return pipeline


def test_rows_that_have_their_changes_do_not_stop_the_replay(shop):
    assert shop.finish().state == "done", shop.task.last_error
    assert (shop.result, shop.effects) == ([["closed", 90]] * 2, ["quote 1", "quote 2"])


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ("price = 900", "`rows` differs"),
        ("status = 'new', price = 100, paid_at = null", "step 'pay' changed argument 1|`rows` differs"),
    ],
)
def test_a_row_with_another_change_or_without_its_own_stops_it(shop, tmp_path, change, error):
    with closing(sqlite3.connect(tmp_path / "db")) as other, other:
        other.execute(f"update orders set {change} where id = 1")

    assert any(each in shop.finish().last_error for each in error.split("|"))
