"""Comparisons of stored directories. tests/system/test_diff.py has those of `hay diff`."""

import pytest

from haystore import _diff, errors
from haystore.models import DiffTotals


def lines(differences):
    return sorted(
        " ".join(filter(None, map(found.get, ["difference", "from", "path"]))) for found in differences
    )


def test_snapshot_and_directory_are_compared_without_reading(client, proxy, monkeypatch):
    files = {"same": b"s", "edited": b"1", "grown": b"g", "gone": b"", "a/x": b"2", "a/ü": b"2", "old": b"o"}
    client.write_many({f"/d/{name}": data for name, data in files.items()})
    address = client.create_snapshot("v1", "/d")["address"]
    client.rename("/d/a", "/d/b")
    client.rename("/d/old", "/d/new")
    client.delete("/d/gone")
    client.mkdir("/d/empty")
    client.write_many({"/d/edited": b"3", "/d/grown": b"gg", "/d/blank": b"", "/d/b/copy": b"2"})
    totals = DiffTotals()
    assert ", ".join(lines(proxy.client.diff(address, "/d", totals=totals))) == (
        "added b/copy, added blank, added empty/, changed edited, changed grown, removed gone, "
        "renamed a/x b/x, renamed a/ü b/ü, renamed old new"
    )
    assert totals.counts == {"identical": 1, "added": 3, "changed": 2, "removed": 1, "renamed": 3}
    assert totals.bytes["changed"] == 3 and totals.renames_complete
    assert proxy.count("^HEAD|/list/|/chunks/.*edited") == len(proxy.requests)

    monkeypatch.setattr(_diff, "CANDIDATES_BYTES_MAX", 1)
    assert {"removed old", "added new"} < set(lines(client.diff(address, "/d", totals=totals)))
    assert not totals.renames_complete
    with pytest.raises(errors.InvalidArgument):
        list(client.diff("/d", "/d/same"))
    with pytest.raises(FileNotFoundError):
        list(client.diff("/absent", "/d"))


def test_other_boundaries_are_compared_by_bytes(client, new_tenant):
    other = new_tenant()
    half = bytes(2 << 20)
    for name, last in [("same", b"a"), ("differs", b"b")]:
        client.write(name, half + half + b"a")
        other.write(name, half)
        other.append(name, half + last)
    assert client.stat("same")["etag"] != other.stat("same")["etag"]
    assert lines(client.diff("/", "/", new_client=other)) == ["changed differs"]
    assert lines(other.diff("same", "differs")) == ["changed differs"]


def test_unreadable_file_is_not_identical(client, new_tenant):
    owner = new_tenant()
    owner.write("/d/f", b"x")
    share = owner.create_share("/d/")
    client.import_shared(share, "/d/")
    owner.revoke_share(share.id)
    assert lines(client.diff("/d", "/d")) == ["unreadable f"]
