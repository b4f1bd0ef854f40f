"""The client's operations."""

import io
import pickle
import re
from datetime import UTC, datetime, timedelta
from itertools import islice, product

import pytest
from servers import ROOT

from haystore import Client, errors


@pytest.mark.parametrize(
    "name", ["a b+c", "100%2F?#&", "naïve/日本語", "line\nbreak", "back\\slash", "%2e%2e"]
)
def test_names_and_attributes_survive(client, name):
    client.write(f"/d/{name}", b"data", content_type="text/x-test", metadata={"by": "Zoë 李"})
    client.copy(f"d/{name}", "copy")
    stat = client.stat("copy")
    assert (stat["size"], stat["content_type"], stat["metadata"]) == (4, "text/x-test", {"by": "Zoë 李"})
    assert list(client.list("d", recursive=True, prefix=name[:2]))[-1]["path"] == f"d/{name}"
    assert dict(client.read_many([f"d/{name}"])) == {f"d/{name}": b"data"}


@pytest.mark.parametrize("data", [b"", b"0123456789"])
def test_ranges_are_slices(client, data):
    client.write("f", data)
    for start, end in product([0, 3, 10, -2, -20], [None, 0, 5, 20, -1]):
        assert client.read("f", start, end) == data[start:end], (start, end)


def test_download_leaves_holes(client, tmp_path):
    data = bytes(9 << 20) + b"data" * 2000 + bytes(1 << 20)
    client.write("image", data)
    client.download("image", tmp_path / "image")
    is_equal = (tmp_path / "image").read_bytes() == data
    assert is_equal
    assert (tmp_path / "image").stat().st_blocks * 512 < 100_000


def test_streams_and_uneven_chunks(client, large, tmp_path):
    # More chunks than are in flight at once, and no short one at the end.
    data = large[: 16 << 20] * 3
    entry = client.write("f.csv", (data[n : n + 5_000_000] for n in range(0, len(data), 5_000_000)))
    assert entry["content_type"] == "text/csv"
    client.append("f.csv", b"tail")
    target = tmp_path / "private"
    target.touch(0o600)
    client.download("f.csv", target)
    assert target.read_bytes() == data + b"tail"
    assert target.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("metadata", [{"a b": "1"}, {"a": 1}, {"a": "two\nlines"}])
def test_invalid_metadata_is_named(client, metadata):
    with pytest.raises(errors.InvalidArgument, match="metadata 'a"):
        client.write("f", b"", metadata=metadata)


def test_conditional_writes(client, large):
    first = client.write("f", b"1")
    client.write("f", io.BytesIO(b"2"), if_match=first["etag"])
    for data in (b"3", large):
        with pytest.raises(errors.PreconditionFailed):
            client.write("f", data, if_match=first["etag"])
        with pytest.raises(FileExistsError):
            client.write("f", data, overwrite=False)
    assert client.read("f") == b"2"


def test_directories_need_no_trailing_slash(client):
    client.write("a/f", b"x")
    client.rename("a", "b")
    with pytest.raises(errors.DirectoryNotEmpty):
        client.delete("b")
    for path in ("", "b/../b"):
        with pytest.raises(errors.InvalidPath):
            client.delete(path, recursive=True)
    client.delete("b", recursive=True)
    assert list(client.list()) == []


def test_batch_keeps_order_and_reports_each_file(client, proxy):
    files = {"empty": b"", "d/small": b"x\n", "beyond-the-batch-limit": bytes(2 << 20)}
    for path, data in files.items():
        client.write(path, data)
    paths = [*files, *["d/small"] * 600]
    assert list(proxy.client.read_many(iter(paths))) == [(path, files[path]) for path in paths]
    assert (proxy.count("batch/read"), proxy.count("GET")) == (2, 1)
    paths = ["absent", "d", "a//b", "empty"]
    types = [type(result) for _, result in client.read_many(paths, on_error="return")]
    assert types == [errors.NotFound, errors.IsDirectory, errors.InvalidPath, bytes]
    assert dict(client.read_many(paths, on_error="omit")) == {"empty": b""}
    with pytest.raises(FileNotFoundError, match="absent"):
        list(client.read_many(paths))


def test_each_documented_code_has_an_exception_that_can_be_pickled():
    codes = re.findall(
        r"^\| `(\w+)` \| (\d{3})[ ,][|\s]", (ROOT / "docs/reference/http.md").read_text(), re.MULTILINE
    )
    assert len(codes) > 30
    for code, status in codes:
        error = pickle.loads(pickle.dumps(errors.ApiError.from_code(code, "why", int(status), "id")))
        assert type(error).__name__ == code.title().replace("_", "")
        assert (error.code, error.status, error.request_id, str(error)) == (code, int(status), "id", "why")


def test_refused_token_is_not_mistaken_for_a_missing_file(server):
    with pytest.raises(errors.Unauthenticated):
        Client(server.native_url, "wrong").exists("f")


def test_permissions_and_links(client, new_tenant):
    other, path = new_tenant(), f"/tenant:{client.name}/d"
    grantee = f"tenant:{other.name}"
    client.write("d/f", b"x")
    client.grant("d", grantee, expires_at=datetime.now(UTC) + timedelta(days=1))
    assert [grant["to"] for grant in client.permissions("d")] == [grantee]
    assert other.is_allowed(path)
    assert not client.is_allowed("d", "editor", to=grantee)
    other.create_symlink(path, "link")
    assert other.read("link/f") == b"x"
    client.revoke("d", grantee)
    with pytest.raises(errors.LinkRevoked):
        other.stat("link/f")


def test_a_grant_includes_earlier_snapshots_only_on_request(client, new_tenant):
    other, address = new_tenant(), f"/tenant:/@v1/tenant:{client.name}/d/f"
    client.write("d/f", b"x")
    client.request("POST", "snapshots", {"name": "v1", "path": "d/"})
    client.grant("d", f"tenant:{other.name}")
    assert not other.exists(address)
    client.grant("d", f"tenant:{other.name}", include_earlier=True)
    assert other.read(address) == b"x"


def test_shares_and_namespaces(client, new_tenant):
    other = new_tenant()
    client.write("d/f", b"x")
    with pytest.raises(errors.InvalidArgument):
        client.create_share("d", allowed_tenants=[])
    reference = client.create_share("d", password="open sesame")
    assert other.import_shared(reference, "in", password="open sesame")["files"] == 1
    assert [share["id"] for share in client.shares()] == [reference.id]
    client.revoke_share(reference.id)
    with pytest.raises(errors.ShareWithdrawn):
        other.read("in/f")

    path = f"/shared/{client.name}"
    client.create_namespace(path, [other.name], "editor")
    assert [namespace["joined"] for namespace in other.namespaces()] == [False]
    other.join_namespace(path)
    other.write(f"{path}/f", b"y")
    assert client.read(f"{path}/f") == b"y"


def test_snapshots(client, fs):
    client.write("d/f", b"old")
    address = client.create_snapshot("run-7", "d")["address"]
    client.write("d/f", b"new")
    assert list(fs.cat(address + "*").values()) == [b"old"]
    assert client.restore(address, existing="replace")["files"] == 1
    assert client.read("d/f") == b"old"
    client.delete_snapshot("run-7")
    assert list(client.snapshots()) == []


def test_watch_starts_at_the_call_and_resumes_from_a_cursor(client):
    client.write("d/before", b"")
    changes = client.watch("/d/")
    client.write("d/a", b"")
    client.write("elsewhere", b"")
    client.rename("d/a", "d/b")
    created, renamed = islice(changes, 2)
    assert (created["path"], renamed["from"], renamed["path"]) == ("d/a", "d/a", "d/b")
    assert next(client.watch("/d/", after=created["cursor"]))["change"] == "renamed"
    assert client.changes()["changes"] == []
