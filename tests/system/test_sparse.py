"""A download leaves holes where the file has blocks of zeros."""

import os
import random

import pytest

from harness import MIB


def image(size, *offsets):
    data = bytearray(size)
    for offset in offsets:
        data[offset : offset + 5000] = random.Random(offset).randbytes(5000)
    return bytes(data)


def assert_sparse(path, data, allocated_bytes_max=100_000):
    is_equal = path.read_bytes() == data
    assert is_equal
    assert path.stat().st_blocks * 512 <= allocated_bytes_max


@pytest.mark.parametrize("size", [200_000, 3 * MIB, 20 * MIB])
def test_new_and_replaced_files_have_holes(sites, tmp_path, size):
    for data in image(size, 1, size // 2), image(size, size // 2, size - 5000), image(size):
        sites.source.file("PUT", "data/image", data=data)
        sites.hay("get", "/data/image", "image")
        assert_sparse(tmp_path / "image", data)
        sites.hay("sync", "hay:/data", "copy")
        assert_sparse(tmp_path / "copy/image", data)


def test_file_that_is_overwritten_in_place_keeps_its_holes(sites, tmp_path):
    (tmp_path / "image").write_bytes(b"old" * 3000)
    os.link(tmp_path / "image", tmp_path / "link")
    for data in image(20 * MIB, 9 * MIB), image(10 * MIB, MIB):
        sites.source.file("PUT", "image", data=data)
        sites.hay("get", "/image", "image")
        assert_sparse(tmp_path / "link", data)


def test_zeros_replace_what_an_interrupted_download_has_left(sites, tmp_path):
    data = image(20 * MIB, 9 * MIB)
    sites.source.file("PUT", "image", data=data)
    with (tmp_path / ".image.hay-part").open("wb") as partial:
        for offset in MIB, 10 * MIB:
            partial.seek(offset)
            partial.write(b"stale")
    sites.hay("get", "/image", "image")
    assert_sparse(tmp_path / "image", data)
