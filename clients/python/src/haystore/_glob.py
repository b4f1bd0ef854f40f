"""Narrows the listings of a glob. fsspec still matches the paths, so a filter may accept too much."""

import re
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from glob import has_magic
from itertools import dropwhile, product


def unicode_forms(pattern: str) -> list[str]:
    """The pattern with each of its names as given, composed (NFC) and decomposed (NFD)."""
    names = ({name, unicodedata.normalize("NFC", name), _decompose(name)} for name in pattern.split("/"))
    return sorted("/".join(path) for path in product(*names))


def _decompose(pattern: str) -> str:
    """Leaves brackets alone, because they match a single character."""
    parts = re.split(r"(\[[^]]*\])", pattern)
    return "".join(part if part.startswith("[") else unicodedata.normalize("NFD", part) for part in parts)


@dataclass(frozen=True)
class NameFilter:
    """Has a pattern for each level below a directory. At deeper levels, it accepts every name."""

    patterns: Sequence[str] = ()

    @classmethod
    def for_glob(cls, pattern: str) -> NameFilter:
        """Starts at the first segment with a wildcard, whose directory fsspec passes to `find`."""
        levels = cls(tuple(dropwhile(lambda segment: not has_magic(segment), pattern.split("/"))))
        # "**" takes one recursive listing instead of one for each directory, and that has a single prefix.
        return cls([f"{levels.prefix}*"]) if "**" in pattern else levels

    @property
    def prefix(self) -> str:
        """The text with which every accepted child's name starts."""
        return re.split(r"[*?\[]", self.patterns[0])[0] if self.patterns else ""

    def accepts(self, name: str) -> bool:
        return not self.patterns or fnmatchcase(name, self.patterns[0])

    def below(self) -> NameFilter:
        return NameFilter(self.patterns[1:])
