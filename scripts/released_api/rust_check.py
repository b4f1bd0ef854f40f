"""Compiles a release's probes against the current crates. This needs only stable rustc."""

import json
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .errors import ToolError

# A probe is one line: code, this separator, and a sentence about the released item.
SEPARATOR = " // "


def breaks(program: str, flags: list[str]) -> list[str]:
    """Returns the sentence of each probe that fails, with the compiler's reason."""
    lines = program.splitlines()
    found: dict[int, str] = {}
    # Some errors stop the compiler before it finds the others, so it runs again without the failed probes.
    while errors := _compile(lines, flags):
        failed = dict(reversed([located for error in errors for located in _locate(error, lines)]))
        if not failed:
            raise ToolError(f"rustc failed outside the probes:\n{errors[0]['rendered']}")
        for index, reason in failed.items():
            found[index] = f"{lines[index].partition(SEPARATOR)[2]}. Now: {reason}"
            lines[index] = ""
    return [found[index] for index in sorted(found)]


def _compile(lines: list[str], flags: list[str]) -> list[dict[str, Any]]:
    with tempfile.TemporaryDirectory() as directory:
        source = Path(directory, "probes.rs")
        source.write_text("\n".join(lines))
        command = ["rustc", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--cap-lints=allow"]
        command += ["--error-format=json", f"--out-dir={directory}", *flags, str(source)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    messages = [json.loads(line) for line in result.stderr.splitlines() if line.startswith("{")]
    errors = [message for message in messages if message.get("level") == "error"]
    if result.returncode != 0 and not errors:
        raise ToolError(f"rustc failed:\n{result.stderr}")
    return errors


def _locate(error: dict[str, Any], lines: list[str]) -> Iterator[tuple[int, str]]:
    for span in error["spans"]:
        # An error in a macro of the standard library points into the macro.
        while span["expansion"] and not span["file_name"].endswith("probes.rs"):
            span = span["expansion"]["span"] | {"is_primary": span["is_primary"]}
        index = span["line_start"] - 1
        if span["is_primary"] and span["file_name"].endswith("probes.rs") and SEPARATOR in lines[index]:
            is_vague = error["message"] == "mismatched types" and span["label"]
            yield index, span["label"] if is_vague else error["message"]
