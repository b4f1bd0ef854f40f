"""The mdBook preprocessor that turns pages written for the repository into chapters of the book.

`book.py summary` instead prints the book's SUMMARY.md. Each heading of the index, docs/README.md, becomes a part, and
each table row that starts with a link becomes a chapter.

The index can list pages from outside docs/, such as the changelog. A link to any other file outside docs/
becomes that file's path, because the repository has no address to link to.
"""

import html
import json
import posixpath
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
DOCS = "docs/"
INDEX = "docs/README.md"
INDEX_ROW = re.compile(r"\| (\[[^\]]+\]\([^)#]+\.md\)) \|")
# The pages that book.sh generates. The repository lacks them, so the index has a marker in place of their links.
GENERATED = {
    "reference/commands.md": "Commands",
    "reference/settings.md": "Settings",
    "reference/routes.md": "HTTP routes and types",
}
GENERATED_MARKER = "<!-- make book lists the generated pages here -->"
GENERATED_LINKS = "\n".join(f"- [{title}]({path})" for path, title in GENERATED.items())
LINK = re.compile(r"\[(?P<text>[^\[\]]*)\]\((?P<file>[^)#:\s]+)(?P<anchor>#[^)\s]*)?\)")
DIAGRAM = re.compile(r"^```mermaid\n(.*?)^```$", re.DOTALL | re.MULTILINE)
# book.sh adds these to the book. They are large, so only pages with a diagram load them.
DIAGRAM_SCRIPTS = ["mermaid.min.js", "mermaid-init.js"]

Chapter = dict[str, Any]


def summary(index: str) -> str:
    lines = ["# Summary", "", "[The Haystore manual](README.md)"]
    for line in index.splitlines():
        if line.startswith("## "):
            lines += ["", line.removeprefix("#"), ""]
        elif row := INDEX_ROW.match(line):
            lines.append(f"- {row[1]}")
        elif line == GENERATED_MARKER:
            lines.append(GENERATED_LINKS)
    return "\n".join(lines)


def chapters(items: list[Any]) -> Iterator[Chapter]:
    """The chapters that have a page, at every depth."""
    for item in items:
        if isinstance(item, dict) and (chapter := item.get("Chapter")):
            if chapter["path"]:
                yield chapter
            yield from chapters(chapter["sub_items"])


def book_path(file: str) -> str:
    """A file's path in the book, from its path in the repository."""
    return file.removeprefix(DOCS) if file.startswith(DOCS) else f"project/{file}"


def relative_url(page: str, path_in_book: str) -> str:
    return posixpath.relpath(f"/{path_in_book}", posixpath.dirname(f"/{book_path(page)}"))


def rewrite_links(page: str, text: str, pages: set[str]) -> str:
    def rewrite(link: re.Match[str]) -> str:
        file = posixpath.normpath(posixpath.join(posixpath.dirname(page), link["file"]))
        if file not in pages and not (ROOT / file).exists():
            sys.exit(f"{page} links to {file}, which does not exist; correct the link")
        if file in pages or file.startswith(DOCS):
            return f"[{link['text']}]({relative_url(page, book_path(file))}{link['anchor'] or ''})"
        if file.endswith(link["text"].strip("`/")):
            return f"`{file}`"
        return f"{link['text']} (`{file}`)"

    return LINK.sub(rewrite, text)


def draw_diagrams(page: str, text: str) -> str:
    text, count = DIAGRAM.subn(lambda block: f'<pre class="mermaid">{html.escape(block[1])}</pre>', text)
    if count:
        text += "".join(f'\n<script src="{relative_url(page, name)}"></script>\n' for name in DIAGRAM_SCRIPTS)
    return text


def main() -> None:
    # mdBook first asks whether the renderer is supported.
    if sys.argv[1:2] == ["supports"]:
        return
    if sys.argv[1:] == ["summary"]:
        print(summary((ROOT / INDEX).read_text(encoding="utf-8")))
        return
    _context, book = json.load(sys.stdin)
    listed = {posixpath.normpath(DOCS + chapter["path"]): chapter for chapter in chapters(book["items"])}
    present = {path.relative_to(ROOT).as_posix() for path in (ROOT / DOCS).rglob("*.md")}
    if missing := present - set(listed):
        sys.exit(f"{INDEX} does not list {', '.join(sorted(missing))}; add a table row for each page")
    listed[INDEX]["content"] = listed[INDEX]["content"].replace(GENERATED_MARKER, GENERATED_LINKS)
    for page, chapter in listed.items():
        chapter["path"] = book_path(page)
        chapter["content"] = draw_diagrams(page, rewrite_links(page, chapter["content"], set(listed)))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
