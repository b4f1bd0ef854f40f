"""Checks that the history of one compare-and-set register is linearizable.

A history is linearizable if its operations have an order that respects real time and explains every result.
The search is that of Wing and Gong, and visits each state once. The value None is an absent key.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum


class Outcome(Enum):
    STORED = "stored"
    REFUSED = "refused"
    # The request failed or timed out. It may take effect at any time after its start, or never.
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class Read:
    start: float
    end: float
    value: str | None


@dataclass(frozen=True)
class CompareAndSet:
    start: float
    end: float
    expected: str | None
    value: str
    outcome: Outcome


Operation = Read | CompareAndSet


def is_unknown(operation: Operation) -> bool:
    return isinstance(operation, CompareAndSet) and operation.outcome is Outcome.UNKNOWN


def values_after(operation: Operation, value: str | None) -> list[str | None]:
    """The register's value after the operation, or nothing if the operation cannot take effect on `value`."""
    if isinstance(operation, Read):
        return [value] if operation.value == value else []
    if operation.outcome is Outcome.REFUSED:
        return [value] if operation.expected != value else []
    return [operation.value] if operation.expected == value else []


def next_steps(
    history: Sequence[Operation], left: frozenset[int], value: str | None
) -> list[tuple[frozenset[int], str | None]]:
    """The states after each operation that can come next. `left` has the indexes of those not yet ordered."""
    first_end = min(history[n].end for n in left if not is_unknown(history[n]))
    return [
        (left - {n}, after)
        for n in left
        if history[n].start <= first_end
        for after in values_after(history[n], value)
    ]


def is_linearizable(history: Sequence[Operation]) -> bool:
    """The register starts absent. No two operations may write the same value."""
    initial = (frozenset(range(len(history))), None)
    seen = {initial}
    stack = [initial]
    while stack:
        left, value = stack.pop()
        if all(is_unknown(history[n]) for n in left):
            return True
        steps = next_steps(history, left, value)
        # An operation that changes nothing loses nothing by coming first, so no other order needs a try.
        unchanged = [step for step in steps if step[1] == value]
        for step in unchanged[:1] or steps:
            if step not in seen:
                seen.add(step)
                stack.append(step)
    return False
