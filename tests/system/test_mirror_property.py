"""After random changes through both APIs, an idle mirror equals its source."""

import os
import random
import subprocess
from contextlib import nullcontext

import pytest

from harness import MIB
from servers import ROOT
from sites import Sites, remove, tree
from test_feed import move
from test_native import set_versioning

LONG = [pytest.mark.soak, pytest.mark.timeout(1800)]
# Few names, so that paths are reused. They sort on both sides of `a/`.
NAMES = ["a", "a-b", "ab", "é %"]
# Only the first is mirrored.
BUCKETS = ["data", "data2"]


def s3_object(path):
    bucket, key = path.split("/", 1)
    return {"Bucket": bucket, "Key": key}


class Workload:
    """Changes a tenant's files. Every change is valid, and depends only on the seed."""

    def __init__(self, tenant, rng):
        self.tenant = tenant
        self.rng = rng
        tenant.s3.create_bucket(Bucket=BUCKETS[1])

    def run(self, steps):
        for _ in range(steps):
            self.paths = [f"{bucket}/{path}" for bucket in BUCKETS for path in tree(self.tenant, bucket)]
            if len(self.paths) < 8 or self.rng.random() < 0.25:
                path = self.free_path()
                changes = [self.write, self.write, self.write_s3, self.write_multipart, self.mkdir]
            else:
                path = self.rng.choice(self.paths)
                changes = [self.rename, self.rename, self.swap, self.change_type, self.delete]
                if not path.endswith("/"):
                    changes += [
                        self.write,
                        self.write_s3,
                        self.append,
                        self.replace,
                        self.rename_s3,
                        self.delete_s3,
                    ]
            change = self.rng.choice(changes)
            print(change.__name__, path)
            change(path)

    def free_path(self, outside=None):
        """A path that is unused, and not below a file or below the directory `outside`."""
        closed = [path for path in self.paths if path == outside or not path.endswith("/")]
        prefixes = tuple(path.rstrip("/") + "/" for path in closed)
        while True:
            bucket = self.rng.choices(BUCKETS, weights=[4, 1])
            # A number is still free when files have taken all names.
            names = self.rng.choices([*NAMES, str(self.rng.randrange(100))], k=self.rng.randint(1, 3))
            path = "/".join(bucket + names)
            if f"{path}/" not in self.paths and not f"{path}/".startswith(prefixes):
                return path

    def data(self):
        """Some files are empty or equal, too large for a batch, or larger than a chunk."""
        (size,) = self.rng.choices([0, 10, 5000, MIB + 1, 9 * MIB], weights=[10, 50, 35, 4, 1])
        return bytes(size) if self.rng.random() < 0.2 else self.rng.randbytes(size)

    def write(self, path):
        self.tenant.file("PUT", path, data=self.data())

    def write_s3(self, path):
        self.tenant.s3.put_object(**s3_object(path), Body=self.data())

    def write_multipart(self, path):
        s3 = self.tenant.s3
        upload = s3_object(path)
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        etag = s3.upload_part(**upload, PartNumber=1, Body=self.data())["ETag"]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    def append(self, path):
        self.tenant.file("PATCH", path, params={"append": "true"}, data=self.data() + b"\n")

    def mkdir(self, path):
        self.tenant.file("PUT", f"{path}/")

    def delete(self, path):
        remove(self.tenant, path)

    def delete_s3(self, path):
        self.tenant.s3.delete_object(**s3_object(path))

    def change_type(self, path):
        self.delete(path)
        self.write(path.rstrip("/") if path.endswith("/") else f"{path}/a")

    def move(self, path, name):
        """Returns the new path, which ends in a slash if the old one does."""
        moved = name.rstrip("/") + ("/" if path.endswith("/") else "")
        print(" ", path, "->", moved)
        move(self.tenant, path, moved)
        return moved

    def rename(self, path):
        self.move(path, self.free_path(outside=path))

    def rename_s3(self, path):
        self.tenant.s3.copy_object(**s3_object(self.free_path()), CopySource=s3_object(path))
        self.delete_s3(path)

    def replace(self, path):
        if others := [other for other in self.paths if other != path and not other.endswith("/")]:
            self.tenant.native(
                "POST", "rename", json={"from": self.rng.choice(others), "to": path, "replace": True}
            )

    def swap(self, path):
        if others := [
            other for other in self.paths if not other.startswith(path) and not path.startswith(other)
        ]:
            other = self.rng.choice(others)
            parked = self.move(path, "data/parked")
            self.move(other, path)
            self.move(parked, other)


def seeded(request):
    is_soak = request.node.get_closest_marker("soak")
    seed = int(os.environ.get("HAY_SEED", random.getrandbits(32) if is_soak else 1))
    print(f"To repeat: HAY_SEED={seed} .cache/python/bin/pytest 'tests/system/{request.node.nodeid}'")
    return random.Random(seed)


@pytest.fixture
def rng(request):
    return seeded(request)


def assert_rclone_finds_no_difference(sites):
    env = {"HOME": str(sites.directory), "AWS_EC2_METADATA_DISABLED": "true"}
    for name, key in [("SOURCE", sites.source), ("TARGET", sites.target)]:
        settings = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": key.server.s3_url}
        settings |= {"ACCESS_KEY_ID": key.access_key_id, "SECRET_ACCESS_KEY": key.token}
        env |= {f"RCLONE_CONFIG_{name}_{setting}": value for setting, value in settings.items()}
    command = [ROOT / ".cache/rclone/bin/rclone", "check", "--download", "source:data", "target:copy"]
    subprocess.run(command, env=env, check=True)


@pytest.mark.parametrize("target", ["plain", "versioned"])
@pytest.mark.parametrize("rounds", [6, pytest.param(150, marks=LONG)])
def test_following_alone_keeps_the_target_equal(sites, rng, rounds, target):
    """Nothing is killed, because the comparison at a restart would repair the mistakes of following."""
    if target == "versioned":
        sites.target.s3.create_bucket(Bucket="copy")
        set_versioning(sites.target.s3, "copy", "Enabled")
    workload = Workload(sites.source, rng)
    mirror = sites.mirror("--delete")
    for number in range(rounds):
        print("round", number)
        with mirror.paused() if number % 2 else nullcontext():
            workload.run(15)
        mirror.settle()
        sites.assert_equal()


@pytest.mark.interop
@pytest.mark.parametrize("rounds", [1, pytest.param(20, marks=LONG)])
def test_kills_lose_nothing(new_server, tmp_path, rng, rounds):
    with (
        new_server(https=False) as source,
        new_server(https=False) as target,
        Sites(source, target, tmp_path) as sites,
    ):
        workload = Workload(sites.source, rng)
        mirror = sites.mirror("--delete")
        kills = {"mirror": mirror.kill, "source": source.kill, "target": target.kill}
        starts = {"mirror": mirror.start, "source": source.restart, "target": target.restart}
        groups = ["mirror", "source", "target"] * rounds + ["mirror source", "mirror target"] * (rounds // 4)
        rng.shuffle(groups)
        for victims in groups:
            # The backlog keeps the mirror busy when the kill comes.
            with mirror.paused():
                workload.run(15)
            workload.run(rng.randint(1, 4))
            print("kill", victims)
            for name in victims.split():
                kills[name]()
            if "source" not in victims:
                workload.run(10)
            for name in victims.split():
                starts[name]()
            workload.run(5)
            mirror.settle()
            sites.assert_equal()
            assert_rclone_finds_no_difference(sites)
        assert "panicked" not in source.logs() + target.logs()
