"""Read a task's stream as a client would."""


def events_of(store, task_id, after=None, **options):
    """Return the events that are stored now."""
    events = []
    while (page := store.stream(task_id, after, **options)).cursor != after:
        events, after = events + page.events, page.cursor
    return events


def shown(events, separator=""):
    """Return the text that remains after the resets."""
    steps = {}
    for event in events:
        if event.type == "chunk":
            steps[event.step] = steps.get(event.step, "") + event.data
        elif event.type == "reset":
            steps = {step: text for step, text in steps.items() if event.step not in (None, step)}
    return separator.join(steps.values())
