"""Keeps the files of one `get` apart on a disk that treats some names as equal, and collects the refused names."""

import errno
import os
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from . import errors
from ._pairs import Pair

# The FUSE driver of exFAT refuses a name with ENOENT.
_REFUSALS = (errno.EINVAL, errno.EILSEQ, errno.ENAMETOOLONG, errno.ENOENT)


class Targets:
    def __init__(self) -> None:
        self._failures: dict[str, str] = {}

    def without_collisions(self, pairs: list[Pair]) -> list[Pair]:
        """Leaves out each pair whose local file belongs to another one."""
        groups: dict[tuple[str, ...], dict[Path, str]] = {}
        for source, target in pairs:
            path = Path(target).absolute()
            groups.setdefault(tuple(map(_resemblance, path.parts)), {})[path] = source
        for sources in groups.values():
            if len(sources) > 1:
                self._find_collisions(sources)
        return [pair for pair in pairs if pair[0] not in self._failures]

    def _find_collisions(self, sources: dict[Path, str]) -> None:
        owners: list[Path] = []
        # An existing file belongs to the name that is spelled as it is.
        for path in sorted(sources, key=lambda path: not _is_listed(path)):
            if owner := next((owner for owner in owners if _are_equal(owner, path)), None):
                self._failures[sources[path]] = f"this disk treats it and {sources[owner]} as one name"
            else:
                owners.append(path)

    @contextmanager
    def writing(self, source: str) -> Iterator[None]:
        """Records a name that the disk refuses, so that the other files still arrive."""
        try:
            yield
        except OSError as error:
            if error.errno not in _REFUSALS or error.filename is None:
                raise
            self._failures[source] = f"this disk does not allow its name ({error.strerror})"

    def raise_failures(self) -> None:
        if self._failures:
            lines = "".join(f"\n{source}: {cause}" for source, cause in self._failures.items())
            raise errors.UnusableNames(f"not downloaded; rename these, or use another disk:{lines}")


def _resemblance(name: str) -> str:
    """Equal for all names that a known file system treats as equal."""
    letters = unicodedata.normalize("NFKD", name.rstrip(". "))
    return "".join(letter for letter in letters if unicodedata.category(letter) != "Cf").upper().casefold()


def _is_listed(path: Path) -> bool:
    with suppress(OSError):
        return path.name in os.listdir(path.parent)
    return False


def _are_equal(one: Path, other: Path) -> bool:
    """Asks the disk. Inode numbers cannot tell, because some file systems give each spelling its own."""
    parent = next(parent for parent in one.parents if parent in other.parents and os.path.isdir(parent))
    # If the probe cannot be written, neither can the download, which reports the cause.
    with suppress(OSError), TemporaryDirectory(prefix=".hay-", suffix=".part", dir=parent) as probe:
        Path(probe, one.relative_to(parent)).mkdir(parents=True)
        return Path(probe, other.relative_to(parent)).exists()
    return False
