#!/bin/sh
# Builds the manual in target/book, and checks its links and their anchors without using the network.
# The reference of commands, settings and routes, and the table of contents, are generated here and never committed.
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh
sh scripts/setup-interop.sh book
PATH=$PWD/.cache/book/bin:$PATH
book=$target/book
hay=${HAY_BINARY:-$target/quick/hay}

# The generated pages go into a copy of the manual, so that the source tree stays as it is.
source=$target/book-source
rm -rf "$source"
mkdir -p "$source"
cp -R ./*.md docs "$source"
"$hay" reference-pages "$source/docs/reference"
python3 -B scripts/http_reference.py >"$source/docs/reference/routes.md"
python3 -B scripts/book.py summary >"$source/docs/SUMMARY.md"
export MDBOOK_BOOK__SRC="$source/docs"

# mdBook only warns of text that it takes for HTML, such as <NAME>, and leaves it out of the page.
messages=$(MDBOOK_LOG=warn mdbook build --dest-dir "$book" 2>&1) || fail "$messages"
[ -z "$messages" ] || fail "$messages"

# mdbook-mermaid carries Mermaid with its licence, and unpacks it only beside a book.toml, which it edits.
touch "$book/book.toml"
RUST_LOG=error mdbook-mermaid install "$book"
rm "$book/book.toml"

lychee --offline --include-fragments --no-progress "$book"
echo "The manual is in $book/index.html"
