"""Exports of the formats that the other fixtures lack, as releases wrote them."""
