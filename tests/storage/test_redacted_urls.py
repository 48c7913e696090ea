"""A PostgreSQL URL is shown without its passwords."""

import pytest

from tessera.storage.postgres.redacted import shown


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("u:x@h?sslpassword=se@cret", "u@h"),
        ("h:5432?user=a@b&password=secret", "h@b&password="),
        ("u:se?c=ret@h/d", "u@h/d"),
        ("u:12?c=ret@h/d", "u@h/d"),
        ("u:se/cret@h/d", "u@h/d"),
        ("h:1,i:2/d?user=a@b", "h:1,i:2/d?user=a@b"),
        ("u:se@cret@h/d", "u@h/d"),
    ],
)
def test_an_at_sign_reveals_no_password(url, expected):
    assert shown(f"postgresql://{url}") == f"postgresql://{expected}"
