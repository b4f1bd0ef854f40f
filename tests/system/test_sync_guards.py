"""What stops `hay sync` from emptying its target, or from taking it back in time."""

import shutil

import pytest

from sites import SIDES, Sites, remove, tree

DIRECTIONS = {"upload": ("source", SIDES[1]), "download": (SIDES[0], "copy"), "mirror": SIDES}


def names(prefix, count):
    return {f"{prefix}{n}" for n in range(count)}


class Pair:
    """The two sides of one direction."""

    def __init__(self, sites, direction):
        self.sites, self.direction = sites, direction
        self.sides = DIRECTIONS[direction]

    def fill(self, files):
        """Leaves only these files in the source, and an empty directory."""
        local = self.sites.directory / "source"
        shutil.rmtree(local, ignore_errors=True)
        (local / "empty").mkdir(parents=True)
        for name in files:
            (local / name).write_text(name)
        if self.direction != "upload":
            self.sites.hay("sync", "--delete", "--yes", "source", SIDES[0])

    def sync(self, *flags, code=0):
        return self.sites.hay("sync", "--delete", *flags, *self.sides, code=code)[1]

    def copied(self):
        if self.direction == "download":
            return {path.name for path in (self.sites.directory / "copy").iterdir() if path.is_file()}
        return {path for path, etag in self.sites.copied().items() if etag}


@pytest.fixture(params=DIRECTIONS)
def pair(sites, request):
    return Pair(sites, request.param)


@pytest.mark.parametrize("before, after, consent", [(1, 0, "--yes"), (21, 10, "--max-delete=11")])
def test_empty_or_halved_source_needs_consent(pair, before, after, consent):
    pair.fill(names("f", before))
    pair.sync()
    pair.fill(names("f", after))
    assert "--yes" in pair.sync(code=2)
    pair.sync("--accept-restored-source", code=2)
    pair.sync("--dry-run")
    assert pair.copied() == names("f", before)
    pair.sync(consent)
    assert pair.copied() == names("f", after)


def test_deployments_and_small_targets_need_no_consent(pair):
    for files in names("a", 40), names("b", 40), names("b", 20), names("c", 1):
        pair.fill(files)
        pair.sync()
        assert pair.copied() == files


def test_following_mirror_needs_consent_only_at_its_start(sites):
    sites.source.file("PUT", "data/a")
    mirror = sites.mirror("--delete")
    mirror.kill()
    remove(sites.source, "data/a")
    assert "--yes" in sites.follow("--delete").wait_for_exit(2)
    assert set(sites.copied()) == {"a"}
    sites.source.file("PUT", "data/b")
    mirror = sites.mirror("--delete")
    remove(sites.source, "data/b")
    mirror.settle()
    assert sites.copied() == {}


def test_restored_source_needs_its_own_flag(new_server, server, tmp_path):
    with new_server(postgres=False) as source, Sites(source, server, tmp_path) as sites:
        pairs = [Pair(sites, "mirror"), Pair(sites, "download")]
        sites.source.file("PUT", "data/old")
        sites.hay("--token", source.admin_token, "filer", "backup", "--to", "backup")
        sites.source.file("PUT", "data/new")
        for pair in pairs:
            pair.sync()
        source.kill()
        shutil.rmtree(source.directory / "data/filer")
        sites.hay("filer", "restore", "--from", "backup", "--dir", source.directory / "data")
        source.restart()
        assert set(tree(sites.source, "data")) == {"old"}
        for pair in pairs:
            pair.sync("--accept-restored-source", "--dry-run")
            assert "--accept-restored-source" in pair.sync("--yes", "--max-delete=100%", code=1)
            assert "source_restored" in "".join(sites.hay("sync", "--json", *pair.sides, code=1))
            assert pair.copied() == {"old", "new"}
            pair.sync("--accept-restored-source")
            assert pair.copied() == {"old"}
            pair.sync()
