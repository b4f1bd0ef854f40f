"""Creates, edits and compares the local files that clients transfer."""

import filecmp
import itertools
import os
import shutil
from pathlib import Path

from . import contents
from .errors import BenchError
from .rows import APPENDED_BYTES, MIB, Change

# Every machine that builds Haystore has thousands of headers here.
REAL_FILES = Path("/usr/include")


def write_random(file: Path, size_bytes: int) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    with file.open("wb") as output:
        for offset in range(0, size_bytes, MIB):
            output.write(os.urandom(min(MIB, size_bytes - offset)))


def write_tree(directory: Path, files: int, size_bytes: int) -> None:
    for number in range(files):
        write_random(Path(f"{directory}{contents.path(number)}"), size_bytes)


def copy_real_tree(directory: Path, files: int) -> None:
    """If the machine has too few files, further subdirectories repeat them."""
    sources = sorted(path for path in REAL_FILES.rglob("*") if path.is_file())
    if not sources:
        raise BenchError(f"{REAL_FILES} has no files; install the C library's headers")
    for number, source in zip(range(files), itertools.cycle(sources)):
        target = directory / str(number // len(sources)) / source.relative_to(REAL_FILES)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, target)


def edit(file: Path, old: Path, change: Change) -> None:
    """Changes `file`, of which `old` is a copy. The offsets differ, and avoid the boundaries of fixed chunks."""
    size_bytes = old.stat().st_size
    if change == "unrelated":
        write_random(file, size_bytes)
        return
    offset = {"overwrite": size_bytes * 2 // 3, "insert": size_bytes // 3, "append": size_bytes}[change]
    with file.open("r+b") as output, old.open("rb") as rest:
        output.seek(offset)
        rest.seek(offset)
        if change == "overwrite":
            # Inverting the byte again would restore a version that the server already has.
            output.write(bytes([(rest.read(1)[0] + 1) % 256]))
        else:
            output.write(os.urandom(1 if change == "insert" else APPENDED_BYTES))
            shutil.copyfileobj(rest, output)


def require_equal(source: Path, copy: Path) -> None:
    """Compares two files or two trees, byte for byte."""

    def names(root: Path) -> set[Path]:
        return {path.relative_to(root) for path in [root, *root.rglob("*")] if path.is_file()}

    expected = names(source)
    if unmatched := expected ^ names(copy):
        raise BenchError(f"{copy / min(unmatched)} is missing or was not uploaded")
    filecmp.clear_cache()
    for name in expected:
        if not filecmp.cmp(source / name, copy / name, shallow=False):
            raise BenchError(f"the content of {copy / name} differs from what was uploaded")
