"""When a command first says what it waits for."""

from types import SimpleNamespace

from gossip.deploy_host import reminder


def test_first_reminder_is_due_15_seconds_after_the_start(monkeypatch):
    waits = []

    def wait_for_end(seconds):
        waits.append(seconds)
        return True

    monkeypatch.setattr(reminder, "time", SimpleNamespace(monotonic=lambda: 1000.0))
    monkeypatch.setattr(reminder, "Event", lambda: SimpleNamespace(wait=wait_for_end, set=lambda: None))
    with reminder.Reminder(print):
        pass
    assert waits == [15]
