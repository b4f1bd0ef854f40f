"""fsspec's conformance suite, and what `hay://` promises beyond it."""

import multiprocessing
import pickle
from pathlib import PurePosixPath

import fsspec
import pytest
from fsspec.tests import abstract

from haystore import errors


class TestConformance(
    abstract.AbstractFixtures,
    abstract.AbstractCopyTests,
    abstract.AbstractGetTests,
    abstract.AbstractPutTests,
    abstract.AbstractOpenTests,
    abstract.AbstractPipeTests,
):
    @pytest.fixture
    def fs(self, client):
        return fsspec.filesystem("hay", **client.options)

    @pytest.fixture
    def fs_path(self):
        return "suite"


def test_move_copy_and_remove_transfer_no_data(fs, proxy):
    fs.pipe({"a/1": b"1", "a/sub/2": b"2"})
    proxy.fs.mv("hay://a", "hay:///b", recursive=True)
    assert proxy.count("PUT|DELETE") == 0
    proxy.fs.cp("b", "c", recursive=True)
    proxy.fs.mv("c/*", "d")
    proxy.fs.mv("b/1", "c")
    proxy.fs.rm("b", recursive=True)
    assert proxy.count("GET /api/nfs/files") == 0
    with pytest.raises(ValueError, match="same name"):
        fs.mv(["c/1", "d/1"], "e")
    assert fs.cat("/", recursive=True) == {"c/1": b"1", "d/1": b"1", "d/sub/2": b"2"}


def test_cat_of_many_files_is_one_batch(fs, proxy):
    files = {f"d/{n}": bytes([n]) for n in range(5)}
    fs.pipe(files)
    assert proxy.fs.cat([*files, "absent"], on_error="omit") == files
    assert len(proxy.requests) == 1


def test_listed_names_with_pattern_characters_mean_themselves(fs):
    files = {"d/a[1]": b"literal", "d/a1": b"match"}
    fs.pipe(files)
    assert fs.cat(fs.find("d")) == files
    fs.rm("d/a[1]")
    assert fs.find("d") == ["d/a1"]


@pytest.mark.parametrize("name", ["a?", "a*"])
def test_moving_or_removing_a_listed_name_spares_its_matches(fs, name):
    fs.pipe({f"d/{name}": b"literal", "d/a1": b"match", "e/a2": b"match"})
    fs.mv([f"d/{name}"], "e")
    fs.rm(f"e/{name}")
    assert fs.glob(PurePosixPath("*/*")) == ["d/a1", "e/a2"]


def test_move_with_a_list_of_targets_skips_none(fs):
    fs.pipe("a/f", b"1")
    fs.mv(["a/f", "a"], ["g", "b"])
    assert fs.find("", withdirs=True) == ["b", "g"]


def test_reader_never_mixes_versions(fs):
    fs.pipe("f", b"old data")
    with fs.open("f", cache_type="none") as file:
        assert file.read(3) == b"old"
        fs.pipe("f", b"new text")
        for reader in (file, pickle.loads(pickle.dumps(file))):
            with pytest.raises(errors.FileChanged):
                reader.read()


def test_writes_appear_at_close_and_not_after_an_exception(client, fs, large):
    with fs.open("f", "wb") as file:
        file.write(large)
        assert not fs.exists("f")
    with pytest.raises(KeyError), fs.open("f", "wb") as file:
        file.write(large[1:])
        raise KeyError
    with fs.open("f", "a") as file:
        file.write("tail")
    assert fs.cat("f") == large + b"tail"
    assert client.request("GET", "uploads")["uploads"] == []


def test_exclusive_creation_is_checked_at_close(fs):
    with pytest.raises(FileExistsError), fs.open("f", "xb"):
        fs.pipe("f", b"first")
    assert fs.cat("f") == b"first"


def test_transaction_defers_writes(fs):
    with fs.transaction:
        fs.pipe("kept", b"1")
        assert not fs.exists("kept")
    with pytest.raises(KeyError), fs.transaction:
        fs.pipe("dropped", b"2")
        raise KeyError
    assert fs.cat("*") == {"kept": b"1"}


def test_links_and_namespaces_are_directories(client, fs, new_tenant):
    owner = new_tenant()
    source, shared = f"tenant:{owner.name}/d", f"shared/{client.name}"
    owner.write("d/sub/f", b"x")
    owner.grant("d", f"tenant:{client.name}", "editor")
    client.create_symlink(source, "link")
    client.create_symlink(source, "second")
    client.create_namespace(shared)
    fs.cp("link/sub/f", shared)
    fs.rm("second", recursive=True)
    assert fs.find("") == ["link/sub/f", f"{shared}/f"]
    assert fs.glob(f"{source}/*/f") == [f"{source}/sub/f"]
    assert fs.ls("link/sub") == [fs.info("link/sub/f")]
    owner.revoke("d", f"tenant:{client.name}")
    assert fs.ls("")[0]["type"] == "other"


def test_forked_workers_do_not_share_connections(fs):
    files = {f"f{n}": bytes([n]) * 50_000 for n in range(4)}
    fs.pipe(files)

    def work(path):
        for _ in range(20):
            assert fs.cat_file(path) == files[path]
        assert fs.cat(list(files)) == files

    context = multiprocessing.get_context("fork")
    workers = [context.Process(target=work, args=(path,), daemon=True) for path in files]
    for worker in workers:
        worker.start()
    work("f0")
    for worker in workers:
        worker.join()
        assert worker.exitcode == 0
    assert pickle.loads(pickle.dumps(fs.client)).read("f1") == files["f1"]


def test_forked_child_leaves_its_parents_writers_alone(fs, large):
    def child():
        with pytest.raises(ValueError, match="fork"):
            log.close()
        file.discard()

    with fs.open("log", "ab") as log, fs.open("f", "wb") as file:
        log.write(b"once")
        file.write(large)
        worker = multiprocessing.get_context("fork").Process(target=child, daemon=True)
        worker.start()
        worker.join()
        assert worker.exitcode == 0
    assert fs.cat(["log", "f"]) == {"log": b"once", "f": large}


@pytest.mark.parametrize(
    ("source", "target"),
    [
        ("a/", "b"),
        ("a/", "new/"),
        ("a", "b"),
        ("a", "new/"),
        ("a/s", "b"),
        ("a/*", "b"),
        ("a/**", "b"),
        ("*/s/f", "new"),
        ("a/f", "new/"),
    ],
)
def test_move_agrees_with_fsspecs_memory_file_system(fs, client, source, target):
    def outcome(system):
        root = f"/{client.name}/"
        system.pipe({root + name: name.encode() for name in ("a/f", "a/s/f", "b/s/f", "b/s/g")})
        system.mv(root + source, root + target, recursive=True)
        return {name.lstrip("/"): system.cat_file(name) for name in system.find(root)}

    assert outcome(fs) == outcome(fsspec.filesystem("memory"))


def test_move_never_overwrites_its_own_sources(fs):
    fs.pipe({"a/b/x": b"outer", "a/b/b/x": b"inner"})
    for source in ("a/b/", "a/b/**/x"):
        with pytest.raises(errors.InvalidArgument):
            fs.mv(source, "a/b/b")
    fs.mv("a/b/", "a")
    assert fs.cat("a", recursive=True) == {"a/x": b"outer", "a/b/x": b"inner"}


def test_odd_paths(fs):
    fs.pipe("./a//b/./c #%20", b"1")
    assert fs.find(".") == fs.glob("hay://a//b/*") == ["a/b/c #%20"]
    for path in ("a/../a", "a\0", "x" * 5000):
        assert not (fs.exists(path) or fs.isdir(path) or fs.isfile(path))
    with pytest.raises(errors.InvalidPath):
        fs.rm("a/b/..", recursive=True)
    with pytest.raises(errors.InvalidPath):
        fs.rm(".", recursive=True)


def test_url_opens_with_zarrs_options(client):
    fs, path = fsspec.url_to_fs("hay://a.zarr", asynchronous=True, auto_mkdir=True, **client.options)
    assert not fs.async_impl
    assert not fs.exists(path)


@pytest.mark.parametrize("mode", ["0120777", "120777", "41471"])
def test_get_reports_symlinks(fs, client, tmp_path, mode):
    client.write("d/link", b"file", metadata={"mode": mode})
    client.write("d/file", b"data", metadata={"mode": "fast"})
    for source, recursive in (("d/", True), ("d/*", False)):
        with pytest.warns(UserWarning, match="d/link is skipped"):
            fs.get(source, str(tmp_path), recursive=recursive)
    assert [path.name for path in tmp_path.iterdir()] == ["file"]
    with pytest.warns(UserWarning, match="d/link is saved"):
        fs.get("d/link", str(tmp_path))
    assert (tmp_path / "link").read_bytes() == b"file"
