"""The geometry and colours of charts, timelines and graphs."""
