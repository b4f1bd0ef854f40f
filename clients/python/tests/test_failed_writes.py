"""A failed writer leaves the old file, and an unrelated exception loses no write."""

import gc
import sys
from contextlib import ExitStack, contextmanager

import fsspec
import pandas
import pytest


@pytest.mark.parametrize("compression", [None, "gzip", "zip"])
@pytest.mark.parametrize(("mode", "data"), [("wb", b"new"), ("w", "new")])
def test_exception_in_a_wrapped_file(fs, client, mode, data, compression):
    fs.pipe("f", b"old")
    with pytest.raises(KeyError), fsspec.open("hay://f", mode, compression, **client.options) as file:
        file.write(data)
        raise KeyError
    with pytest.raises(KeyError), fs.open("f", mode, compression=compression) as file:
        file.write(data)
        raise KeyError
    del file
    assert fs.cat("f") == b"old"


@pytest.mark.parametrize("name", ["f.csv", "f.csv.gz", "f.csv.zip"])
def test_exception_in_pandas(client, name):
    client.write(name, b"old")
    with pytest.raises(UnicodeError):
        pandas.Series(["a", "é"]).to_csv(f"hay://{name}", encoding="ascii", storage_options=client.options)
    assert client.read(name) == b"old"


def test_wrapper_that_fails_to_start(client):
    client.write("/f", b"old")
    with pytest.raises(LookupError):
        fsspec.open("hay://f", "wt", encoding="utf-9", **client.options).open()
    assert client.read("/f") == b"old"


def test_exception_through_contextlib(fs):
    @contextmanager
    def output():
        file = fs.open("f", "w")
        try:
            yield file
        finally:
            file.close()

    with pytest.raises(KeyboardInterrupt), ExitStack() as stack:
        stack.enter_context(fs.open("g", "w")).write("new")
        stack.enter_context(output()).write("new")
        raise KeyboardInterrupt
    assert fs.find("") == []


def test_intended_writes_are_stored(fs):
    file = fs.open("handled", "w")
    try:
        raise EOFError
    except EOFError:
        file.close()
    with pytest.raises(KeyError), ExitStack() as stack, fs.open("log", "a"):
        stack.callback(fs.write_text, "report", "crashed")
        raise KeyError
    with pytest.raises(SystemExit), fs.open("success", "w"):
        sys.exit(0)
    assert fs.find("") == ["handled", "log", "report", "success"]


def test_schema_that_parquet_rejects(client):
    client.write("f", b"old")
    with pytest.raises(NotImplementedError):
        pandas.DataFrame({"a": [{}]}).to_parquet("hay://f", storage_options=client.options)
    gc.collect()
    assert client.read("f") == b"old"
