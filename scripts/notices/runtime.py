"""The notices of the code that the compilers add to a program."""

import html
import re
import subprocess
from pathlib import Path

from .component import Component, read_notice

# Rust's own document leaves these out.
RUST_SUPPLEMENT = """\
addr2line, adler2, miniz_oxide and object are used under Apache-2.0, and memchr under the Unlicense.
compiler_builtins, which derives from LLVM's compiler-rt and musl's libm, is under
MIT AND Apache-2.0 WITH LLVM-exception.
"""
GCC_NOTICE = """\
Copyright (C) Free Software Foundation, Inc.
GCC's start-up files, the static part of libgcc and libstdc++ are under the GNU General
Public License, version 3 or later, with the GCC Runtime Library Exception.
"""
GLIBC_NOTICE = """\
Copyright (C) Free Software Foundation, Inc.
The start-up files and libc_nonshared.a are under the GNU Lesser General Public License, version 2.1 or later,
with an exception that permits linking them into other programs and distributing those without restriction.
"""


def library_notices(page: str) -> dict[str, str]:
    """Splits COPYRIGHT-library.html at its licence texts, most of which are repetitions."""
    notices = {}
    for number, part in enumerate(re.split(r"</?pre>", page), start=1):
        text = html.unescape(re.sub(r"<[^>]*>", "", part))
        if text.strip():
            notices[f"part {number}"] = re.sub(r"\n\s*\n", "\n\n", text).strip()
    return notices


def runtime_components() -> list[Component]:
    sysroot = subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip()
    documents = Path(sysroot, "share/doc/rust")

    def licences(*names: str) -> dict[str, str]:
        return {name: read_notice(documents / f"licenses/{name}.txt") for name in names}

    rust = library_notices(read_notice(documents / "COPYRIGHT-library.html"))
    rust["Further libraries"] = RUST_SUPPLEMENT
    rust |= licences("Apache-2.0", "MIT", "Unicode-3.0", "LLVM-exception")
    gcc = {"Notice": GCC_NOTICE} | licences("GCC-exception-3.1", "GPL-3.0-or-later")
    return [
        Component("Rust standard library", rust),
        Component("GCC runtime", gcc),
        Component("GNU C Library", {"Notice": GLIBC_NOTICE}),
    ]
