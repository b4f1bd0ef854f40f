"""Broken connections, damaged data and concurrent changes."""

import os
import subprocess
import sys

import pytest

from haystore import Client, errors
from haystore.filesystem import HayFile


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("fault", ["corrupt", "truncate", "truncate silently"])
def test_damaged_download_raises_and_leaves_no_partial_file(client, proxy, tmp_path, large, is_large, fault):
    client.write("f", large if is_large else b"some data")
    (tmp_path / "old").write_bytes(b"old")
    # Of a large file, only the last chunk is damaged, so that data has been written by then.
    proxy.inject(fault, f"bytes={16 << 20}-" if is_large else "GET")
    for read in (
        lambda: proxy.client.download("f", tmp_path / "new"),
        lambda: proxy.fs.get_file("f", tmp_path / "old"),
        lambda: proxy.fs.open("f").read(),
    ):
        with pytest.raises((errors.CorruptDownload, errors.ConnectionFailed)):
            read()
    assert {file.name: file.read_bytes() for file in tmp_path.iterdir()} == {"old": b"old"}


def test_file_that_is_read_in_pieces_is_verified(client, proxy, large):
    def read():
        with proxy.fs.open("f", block_size=1_000_000) as file:
            return b"".join(iter(lambda: file.read(700_000), b""))

    client.write("f", large)
    assert read() == large
    proxy.inject("corrupt", "bytes=[1-9]", times=1)
    with pytest.raises(errors.CorruptDownload):
        read()


def test_truncated_range_raises(client, proxy):
    client.write("f", b"0123456789")
    proxy.inject("truncate silently")
    with pytest.raises(errors.ConnectionFailed):
        proxy.client.read("f", 1, 9)


def test_broken_download_repeats_only_one_chunk(client, proxy, large):
    client.write("f", large)
    proxy.inject("truncate", f"bytes={8 << 20}-", times=1)
    assert proxy.client.read("f") == large
    assert proxy.count("bytes=") == 4


def test_batch_resumes_and_detects_damage(client, proxy):
    files = {f"f{n}": bytes([n]) * 1000 for n in range(5)}
    for path, data in files.items():
        client.write(path, data)
    proxy.inject("truncate", times=1)
    assert list(proxy.client.read_many(files)) == list(files.items())
    assert proxy.count("batch/read") == len(proxy.requests) == 2
    proxy.inject("truncate")
    with pytest.raises(errors.ConnectionFailed, match="f4"):
        list(proxy.client.read_many(files, on_error="omit"))
    proxy.inject("corrupt")
    with pytest.raises(errors.CorruptDownload, match="f4"):
        proxy.fs.cat(list(files))


def test_changes_take_effect_once_when_responses_are_lost(client, proxy):
    for change in (
        lambda: proxy.client.write("a", b"1", overwrite=False),
        lambda: proxy.client.append("a", b"2"),
        lambda: proxy.client.rename("a", "b"),
        lambda: proxy.client.copy("b", "c", overwrite=False),
        lambda: proxy.client.delete("b"),
    ):
        proxy.inject("lose response", times=1)
        change()
        assert len(proxy.requests) == 2
    assert [(entry["path"], client.read(entry["path"])) for entry in client.list()] == [("c", b"12")]


def test_fails_over_and_stays_with_the_working_gateway(client, proxy):
    proxy.inject("refuse")
    both = Client(f"{proxy.url},{client.options['server']}", client.options["token"], retries=1)
    both.write("f", b"x")
    assert both.read("f") == b"x"
    assert len(proxy.requests) == 1


def test_damaged_upload_stores_nothing(client, proxy, large):
    proxy.inject("corrupt request", "PUT")
    for data in (b"small", large):
        with pytest.raises(errors.DigestMismatch):
            proxy.client.write("f", data)
    assert not client.exists("f")
    assert client.request("GET", "uploads")["uploads"] == []


def test_repeated_upload_sends_only_missing_and_changed_chunks(client, proxy, tmp_path, large):
    source = tmp_path / "f"
    source.write_bytes(large)
    proxy.inject("refuse", "chunk/2")
    with pytest.raises(errors.ApiError, match="502"):
        proxy.client.upload(source, "f")
    assert not client.exists("f")

    source.write_bytes(b"edit" + large[4:])
    proxy.inject("lose response", "complete", times=1)
    Client(proxy.url, client.options["token"]).upload(source, "f")
    assert [proxy.count(f"chunk/{n}") for n in range(3)] == [1, 0, 1]
    assert client.read("f") == source.read_bytes()


def test_file_that_changes_during_its_upload_is_not_stored(client, tmp_path, large):
    source = tmp_path / "f"
    source.write_bytes(large)
    with pytest.raises(errors.FileChanged):
        client.upload(source, "f", progress=lambda _: source.write_bytes(b"shorter"))
    assert not client.exists("f")
    assert client.request("GET", "uploads")["uploads"] == []


def test_close_after_a_failed_write_stores_nothing(client, proxy, large):
    proxy.inject("refuse", "upload/init", times=2)
    file = proxy.fs.open("f", "wb")
    with pytest.raises(errors.ApiError):
        file.write(large)
    file.close()
    assert not client.exists("f")


def test_same_upload_can_run_twice_at_once(client, tmp_path, large):
    source = tmp_path / "f"
    source.write_bytes(large)
    entry = client.upload(source, "f", progress=lambda _: client.exists("f") or client.upload(source, "f"))
    assert client.read("f", if_match=entry["etag"]) == large


def test_large_files_are_transferred_while_python_exits(client):
    program = """
import atexit, haystore
client = haystore.Client()
atexit.register(lambda: print(client.write("f", bytes(9_000_000))["size"], len(client.read("f"))))
"""
    environment = {"HAY_SERVER": client.options["server"], "HAY_TOKEN": client.options["token"]}
    environment["PYTHONPATH"] = os.pathsep.join(sys.path)
    output = subprocess.check_output([sys.executable, "-Bc", program], env=os.environ | environment)
    assert output == b"9000000 9000000\n"


def test_wrong_address_is_not_an_empty_dataset(client):
    client.write("f", b"x")
    misdirected = Client(client.options["server"] + "/api/nfs", client.options["token"])
    with pytest.raises(errors.NotFound, match="route"):
        list(misdirected.read_many(["f"], on_error="omit"))


def test_error_in_a_batch_names_its_path(client):
    client.mkdir("photos")
    with pytest.raises(errors.IsDirectory, match="photos"):
        list(client.read_many(["photos"]))


def test_empty_path_does_not_grant_the_whole_tree(client, new_tenant):
    other = f"tenant:{new_tenant().name}"
    with pytest.raises(errors.InvalidPath):
        client.grant("", other)
    with pytest.raises(errors.InvalidPath):
        client.create_symlink("", f"{other}/link")


def test_repeating_a_failed_commit_does_not_empty_the_file(client, proxy):
    client.write("f", b"old")
    with HayFile(proxy.fs, "f", "wb", autocommit=False) as file:
        file.write(b"new")
    proxy.inject("refuse", times=2)
    with pytest.raises(errors.ApiError):
        file.commit()
    with pytest.raises(ValueError, match="write the file again"):
        file.commit()
    assert client.read("f") == b"old"
