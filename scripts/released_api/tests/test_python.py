"""Records a package of one module, and checks changed versions of it."""

import importlib
import sys
import tempfile
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from .. import python_facts

SOURCE = """\
from typing import TypedDict
class Error(OSError):
    code = "error"
class Options(TypedDict, total=False):
    overwrite: bool
class Entry(TypedDict):
    size: int
class Client:
    def __init__(self): self.url = ""
    def copy(self, source: str, target: str, *, force: bool = False) -> int: ...
"""

# The old text, the new text, and one of the expected messages.
BREAKING = [
    ("def copy", "def cp", "Client.copy is gone"),
    ("target", "to", "Client.copy no longer takes target by name"),
    (
        "source: str, target: str",
        "target: str, source: str",
        "Client.copy no longer takes source at position 1",
    ),
    ("*,", "*, mode,", "Client.copy now requires mode"),
    (" = False", "", "Client.copy now requires force"),
    (" = False", " = True", "Client.copy no longer defaults to force=False"),
    ("source: str", "source: bytes", "Client.copy no longer accepts str as source"),
    ("-> int", "-> int | None", "Client.copy no longer returns int"),
    ("def copy", "async def copy", "Client.copy no longer works without await"),
    ("self.url", "self.address", "Client no longer has the attribute url"),
    ("(OSError)", "(Exception)", "Error no longer inherits from OSError"),
    ('"error"', '"failure"', "Error.code no longer equals 'error'"),
    ('"error"', '"error"\n    def __init__(self, status): ...', "Error now requires status"),
    ("size: int", "size: str", "Entry no longer has the key size: int"),
    ("overwrite", "replace", "Options no longer accepts bool as overwrite"),
]
COMPATIBLE = [
    ("*,", "mode=0, *, quick=False,"),
    ("*,", ""),
    ("target: str", "target: str | None = None"),
    ("size: int", "size: int\n    name: str"),
    ("overwrite: bool", "overwrite: bool\n    quick: bool"),
    ("-> int: ...", "-> int: ...\n    def close(self): ...\nclass New(Error): ..."),
    ("class Error(OSError):", "class Base(OSError): ...\nclass Error(Base):"),
]


@contextmanager
def installed(source: str) -> Iterator[None]:
    with (
        tempfile.TemporaryDirectory() as directory,
        mock.patch.dict(sys.modules),
        mock.patch.object(sys, "path", [directory, *sys.path]),
    ):
        Path(directory, "sample").mkdir()
        Path(directory, "sample/__init__.py").write_text(source)
        importlib.invalidate_caches()
        yield


class PythonTest(unittest.TestCase):
    def setUp(self) -> None:
        with installed(SOURCE):
            self.released = python_facts.record("sample")

    def test_breaking_changes_are_named(self) -> None:
        for old, new, message in BREAKING:
            with self.subTest(message), installed(SOURCE.replace(old, new)):
                self.assertIn(f"sample.{message}", python_facts.breaks(self.released))

    def test_compatible_changes_pass(self) -> None:
        for old, new in COMPATIBLE:
            self.assertIn(old, SOURCE)
            with self.subTest(new), installed(SOURCE.replace(old, new)):
                self.assertEqual(python_facts.breaks(self.released), [])
