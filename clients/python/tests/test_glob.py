"""`glob` returns what fsspec's generic one does, but lists only what can match."""

import pytest
from fsspec.spec import AbstractFileSystem

# Unlike the generic glob, each of these matches both.
FORMS = ["e\u0301", "é"]
ODD_NAMES = [
    "a b",
    "a+b",
    "a&b=c",
    "a%20",
    "a#",
    "a[1]",
    "a*",
    "a\\b",
    *FORMS,
    "😀",
    ".a",
    "..a",
    "A",
]
PATTERNS = [
    *[
        "*",
        "*/",
        "*/*",
        "**",
        "**/",
        "**/f",
        "*/**",
        "hay:///t//./a*/f",
        "t/a",
        "t/a/",
        "absent/*",
        "t/a.x/*",
    ],
    *[
        "t/a*",
        "t/a*/",
        "t/a?/f",
        "t/*1/*",
        "t/*/b/f",
        "t/*/b/",
        "t/a*/**",
        "t/a*/**/f",
        "t/**/b/*",
        "t/z*/**",
    ],
    *["t/[ab]1/f", "t/a[!1]/*", "t/a[0-9]*", "t/a[9-0]*", "t/a[*", "t/a[/]b/*", "t/a[!x]b/**", "t/a[!x]b"],
    *["l*", "l*/", "l*/s*/f", "l*/**", "link/s*/*", "link/s*/**", "t/a*/l*/s*", "r*", "r*/*", "tenant:*"],
    *["s*/*/f*", "sh*/**", "shared/t*/", "shared/t*/**", "shared/*/d*/f", "odd/a[[]1]/*", "odd/a[*]/f"],
    *[
        "odd/.*",
        "odd/..*/f",
        "t/*/../*",
        "t/\0*",
        "t/\n*",
        "t/\udc80*",
        f"t/{'a' * 300}*",
        f"t/{'a' * 2000}*",
    ],
    *[f"odd/{name}*/f" for name in ODD_NAMES if "*" not in name and name not in FORMS],
]


def assert_generic(fs, pattern, **options):
    found = fs.glob(pattern, **options)
    expected = AbstractFileSystem.glob(fs, pattern, **options)
    assert (found, list(found)) == (expected, list(expected)), pattern


@pytest.mark.parametrize("options", [{"detail": True}, {"maxdepth": 1}, {"maxdepth": 2, "withdirs": False}])
def test_results_equal_those_of_the_generic_glob(client, fs, new_tenant, options):
    owner = new_tenant()
    for name in ("link", "revoked"):
        owner.write_many({f"{name}/sub/f": b"x", f"{name}/other": b"x"})
        owner.grant(name, f"tenant:{client.name}", "editor")
        client.create_symlink(f"tenant:{owner.name}/{name}", name)
    owner.revoke("revoked", f"tenant:{client.name}")
    foreign = f"tenant:{owner.name}/link"
    shared = f"shared/{client.name}"
    client.create_namespace(shared)
    files = [
        "f",
        "t/a.x",
        "t/a/b/f",
        "t/a1/f",
        "t/a2/f",
        "t/a2/b/c/f",
        "t/b1/f",
        f"{shared}/f",
        f"{shared}/d/f",
    ]
    fs.pipe(dict.fromkeys(files + [f"odd/{name}/f" for name in ODD_NAMES], b"x"))
    fs.mkdir("t/a3")
    client.create_symlink(foreign, "t/a1/link")
    for pattern in [*PATTERNS, f"{foreign}/s*/f", f"{foreign}/s*/**", f"{shared}/d*/**"]:
        assert_generic(fs, pattern, **options)


@pytest.mark.parametrize(("pattern", "maxdepth"), [("a*", 0), ("a**", None)])
def test_invalid_arguments_are_refused(fs, pattern, maxdepth):
    with pytest.raises(ValueError):
        fs.glob(pattern, maxdepth)


def test_only_matching_directories_are_listed(fs, proxy):
    fs.pipe({f"t/day={n}/p.parquet": b"x" for n in range(200)})
    for pattern, matches, requests in [
        ("t/day=199*/*.parquet", 1, 3),
        ("t/*=19[89]/p.parquet", 2, 4),
        ("t/day=*/**/*.parquet", 200, 2),
    ]:
        proxy.inject(None)
        assert len(proxy.fs.glob(pattern)) == matches
        assert len(proxy.requests) == requests, pattern


@pytest.mark.parametrize("pattern", ["t/day=99*", "t/day=99*/**/f"])
def test_the_server_selects_by_prefix(fs, proxy, pattern):
    fs.pipe({f"t/day={n}/f": b"x" for n in range(100)})
    assert len(proxy.fs.glob(pattern)) == 1
    assert sum(proxy.sizes) < 2_000


def test_pattern_matches_both_unicode_forms(client, fs):
    paths = [f"{directory}/{name}1" for directory in FORMS for name in FORMS]
    client.write_many(dict.fromkeys(paths, b"x"))
    for form in FORMS:
        assert fs.glob(f"{form}/{form}*") == fs.glob(f"*/{form}[0-9]") == paths
