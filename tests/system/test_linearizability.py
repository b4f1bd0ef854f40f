"""The linearizability checker of `machine_faults.py` rejects wrong histories, and accepts right ones."""

import pytest

from machines.linearizability import CompareAndSet, Outcome, Read, is_linearizable


def stored(start, end, expected, value):
    return CompareAndSet(start, end, expected, value, Outcome.STORED)


def refused(start, end, expected, value):
    return CompareAndSet(start, end, expected, value, Outcome.REFUSED)


def unknown(start, end, expected, value):
    return CompareAndSet(start, end, expected, value, Outcome.UNKNOWN)


CREATED = stored(0, 1, None, "a")
RIGHT = {
    "sequence": [CREATED, refused(2, 3, None, "b"), stored(4, 5, "a", "c"), Read(6, 7, "c")],
    "reads during a write": [CREATED, stored(2, 9, "a", "b"), Read(3, 4, "a"), Read(5, 6, "b")],
    "later start wins": [CREATED, refused(2, 9, "a", "b"), stored(3, 4, "a", "c")],
    "unknown, never stored": [CREATED, unknown(2, 3, "a", "b"), Read(4, 5, "a"), stored(6, 7, "a", "c")],
    "unknown, stored late": [CREATED, unknown(2, 3, "a", "b"), Read(4, 5, "a"), Read(6, 7, "b")],
    "unknown explains a refusal": [CREATED, unknown(2, 3, "a", "b"), refused(4, 5, "a", "c")],
}
WRONG = {
    "stale read": [CREATED, stored(2, 3, "a", "b"), Read(4, 5, "a")],
    "read goes back during a write": [CREATED, stored(2, 9, "a", "b"), Read(3, 4, "b"), Read(5, 6, "a")],
    "lost creation": [CREATED, Read(2, 3, None)],
    "lost update": [CREATED, stored(2, 3, "a", "b"), stored(4, 5, "a", "c"), Read(6, 7, "c")],
    "two concurrent winners": [CREATED, stored(2, 5, "a", "b"), stored(3, 4, "a", "c")],
    "two creations": [CREATED, stored(0, 1, None, "b")],
    "refusal without a cause": [CREATED, refused(2, 3, "a", "b")],
    "refused value is read": [CREATED, refused(2, 3, None, "b"), Read(4, 5, "b")],
    "unknown, read before its start": [CREATED, Read(2, 3, "b"), unknown(4, 5, "a", "b")],
    "unknown, read and then lost": [CREATED, unknown(2, 3, "a", "b"), Read(4, 5, "b"), Read(6, 7, "a")],
}


@pytest.mark.parametrize("name", RIGHT)
def test_right_history_is_accepted(name):
    assert is_linearizable(RIGHT[name])


@pytest.mark.parametrize("name", WRONG)
def test_wrong_history_is_rejected(name):
    assert not is_linearizable(WRONG[name])


def test_many_concurrent_operations_do_not_prevent_a_verdict():
    timeouts = [unknown(2, 3, "a", f"unknown-{n}") for n in range(50)]
    reads = [Read(2, 9, "a") for _ in range(50)]
    assert is_linearizable([CREATED, *timeouts, *reads, Read(10, 11, "unknown-7")])
    assert not is_linearizable([CREATED, *timeouts, *reads, Read(10, 11, None)])
