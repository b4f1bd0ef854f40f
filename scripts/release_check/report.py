"""Describes what has passed and what is left."""

from collections.abc import Sequence

from .record import Record
from .units import Unit


def is_complete(units: Sequence[Unit], record: Record) -> bool:
    """A failure among the further seeds also blocks the release."""
    return all(map(record.has_passed, [*(unit.name for unit in units), *record.results]))


def report(units: Sequence[Unit], record: Record) -> str:
    lines = []
    for name, result in record.results.items():
        state = "passed" if result.passed else "FAILED"
        history = f" (earlier failures: {result.failures})" if result.passed and result.failures else ""
        lines.append(f"{state}  {result.seconds / 60:5.1f} min  {name}{history}")
    left = [unit for unit in units if not record.has_passed(unit.name)]
    lines += [f"left    {unit.minutes:5.1f} min  {unit.name}" for unit in left]
    spent = sum(record.results[unit.name].seconds for unit in units if unit not in left) / 60
    lines.append(
        f"{len(units) - len(left)} of {len(units)} required units have passed, in {spent:.0f} min. "
        f"About {sum(unit.minutes for unit in left):.0f} min are left."
    )
    lines.append(f"The record, the logs and the packages are in {record.directory}")
    return "\n".join(lines)
