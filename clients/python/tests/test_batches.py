"""Many small files in few requests."""

import pytest
from fsspec import Callback

from haystore import Client, errors


def test_write_many_splits_at_the_servers_limits(client, proxy):
    files = [(f"d/{n}", b"") for n in range(513)]
    files += [(f"m/{n}", bytes(1 << 20)) for n in range(5)]
    files += [("large", bytes((1 << 20) + 1)), ("twice", b"1"), ("twice", b"2"), ("é\n", b"\n")]
    results = proxy.client.write_many(iter(files))
    assert [(path, entry["size"]) for path, entry in results] == [(path, len(data)) for path, data in files]
    assert (proxy.count("batch/write"), proxy.count("PUT")) == (4, 1)
    assert dict(client.read_many(dict(files))) == dict(files)


@pytest.mark.parametrize("fault", [None, "unknown route", "lose response", "truncate silently"])
def test_write_many_reports_each_file_and_stores_it_once(client, proxy, fault):
    client.write("taken", b"old")
    proxy.inject(fault, "batch/write")
    files = dict.fromkeys(["taken", "taken/f", "a//b", "../a", "\udcff", "new.csv"], b"new")
    metadata = {"z": "Zoë", "a": "1"}
    results = proxy.client.write_many(files, on_error="return", overwrite=False, metadata=metadata)
    types = [type(result) for _, result in results]
    assert types == [errors.AlreadyExists, errors.NotDirectory, *[errors.InvalidPath] * 3, dict]
    assert proxy.count("PUT.*new.csv") == (1 if fault else 0)
    stat = client.stat("new.csv")
    assert (stat["content_type"], stat["metadata"], client.read("taken")) == ("text/csv", metadata, b"old")


def test_write_many_raises_for_damage_and_outages(client, proxy):
    files = {"a": b"1", "b": b"2"}
    proxy.inject("corrupt request")
    with pytest.raises(errors.DigestMismatch, match="^b: "):
        proxy.client.write_many(files)
    assert list(dict(proxy.client.write_many(files, on_error="omit"))) == ["a"]
    proxy.inject("refuse", "POST|PUT")
    with pytest.raises(errors.ApiError, match="502"):
        proxy.client.write_many(files, on_error="omit")
    with pytest.raises(errors.NotFound, match="route"):
        Client(client.options["server"] + "/api/nfs", client.options["token"]).write_many(
            files, on_error="omit"
        )


def test_fsspec_moves_trees_in_batches(fs, proxy, tmp_path):
    files = {f"{n % 5}/{n}": bytes([n]) for n in range(12)} | {"large": bytes(2 << 20)}
    fs.mkdir("a/empty")
    callback = Callback()
    for transfer in (
        lambda: proxy.fs.pipe({f"a/{name}": data for name, data in files.items()}),
        lambda: proxy.fs.get("a", f"{tmp_path}/a", recursive=True, callback=callback),
        lambda: proxy.fs.get("a/*/*", f"{tmp_path}/matches/"),
        lambda: proxy.fs.put(f"{tmp_path}/a", "b", recursive=True, callback=callback),
    ):
        proxy.inject(None, "batch/")
        transfer()
        assert proxy.count("batch/") == 1
        assert len(proxy.requests) < 12, proxy.requests
    assert fs.cat("b", recursive=True) == {f"b/{name}": data for name, data in files.items()}
    assert fs.isdir("b/empty")
    assert len(list(tmp_path.glob("matches/*/*"))) == 12
    assert callback.value == 2 * callback.size == 40
    with pytest.raises(FileNotFoundError):
        proxy.fs.get(["a/0/0", "absent"], str(tmp_path))
