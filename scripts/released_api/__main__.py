"""Checks the Rust crates and the Python package against every release, or records a release."""

import argparse
import sys
from pathlib import Path

from . import cargo, python_facts, rust_check, rust_probes, rustdoc
from .errors import ToolError

ROOT = Path(__file__).resolve().parents[2]
RELEASES = ROOT / "tests/fixtures/names"
RUST_FILE = "rust-api.txt"
PYTHON_FILE = "python-api.txt"
PYTHON_PACKAGE = "haystore"

# Everything in these crates is public.
PUBLIC_CRATES = ["hay_api", "hay_http_client"]
# Of these, only what the public crates expose is.
EXPOSED_CRATES = ["hay_blocks", "hay_common", "hay_tls"]
DEFAULT_CARGO_ARGUMENTS = ["-p", "hay-http-client", "--lib"]

RUST_ADVICE = """\
Restore these items, and add new ones beside them. New JSON fields go into a new #[non_exhaustive] type that
flattens the released one. A released enum gains no variants, and a new trait method needs a default body."""
PYTHON_ADVICE = """\
Restore these names and parameters; an alias is enough for a name. A new parameter needs a default, and goes
after the released ones."""


def released(name: str) -> list[Path]:
    files = sorted(RELEASES.glob(f"*/{name}"))
    if not files:
        raise ToolError(f"no release in {RELEASES} has {name}; restore the file from git")
    return files


def report(file: Path, breaks: list[str], advice: str) -> None:
    if breaks:
        print(*(f"ERROR {text}" for text in breaks), sep="\n")
        print(f"This breaks programs written for the release in {file.relative_to(ROOT)}.\n{advice}\n")


def check(build: cargo.Build) -> bool:
    is_compatible = True
    for file in released(RUST_FILE):
        breaks = rust_check.breaks(file.read_text(), build.flags(PUBLIC_CRATES + EXPOSED_CRATES))
        report(file, breaks, RUST_ADVICE)
        is_compatible &= not breaks
    for file in released(PYTHON_FILE):
        breaks = python_facts.breaks(file.read_text())
        report(file, breaks, PYTHON_ADVICE)
        is_compatible &= not breaks
    return is_compatible


def record(build: cargo.Build, directory: Path) -> None:
    for name in RUST_FILE, PYTHON_FILE:
        if (directory / name).exists():
            raise ToolError(f"{directory / name} exists, and fixtures never change; name a new directory")
    crates = PUBLIC_CRATES + EXPOSED_CRATES
    documents = {name: rustdoc.document(name, build.source(name), build.flags([name])) for name in crates}
    program = rust_probes.program(rustdoc.Api(documents), PUBLIC_CRATES)
    if failures := rust_check.breaks(program, build.flags(crates)):
        advice = "correct rust_probes.py, or add the type's public path to rustdoc.py"
        raise ToolError("\n".join([f"these probes fail on their own release; {advice}", *failures]))
    facts = python_facts.record(PYTHON_PACKAGE)
    directory.mkdir(parents=True, exist_ok=True)
    (directory / RUST_FILE).write_text(program)
    (directory / PYTHON_FILE).write_text(facts)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m scripts.released_api", description=__doc__)
    parser.add_argument("--record", type=Path, metavar="DIRECTORY", help="write the fixtures of a release")
    parser.add_argument("cargo", nargs="*", help="after --, arguments for `cargo build` of hay-http-client")
    arguments = parser.parse_args()
    sys.path.insert(0, str(ROOT / "clients/python/src"))
    try:
        build = cargo.Build(ROOT, arguments.cargo or DEFAULT_CARGO_ARGUMENTS)
        if not arguments.record:
            return 0 if check(build) else 1
        record(build, arguments.record)
    except ToolError as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 2
    return 0


sys.exit(main())
