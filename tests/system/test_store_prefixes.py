"""Every command honours the prefix of a store, or refuses it. `hay:` and bare paths are in the store `source`."""

import os

from test_feed import page, put


def state(sites):
    return page(sites.source)["next"], page(sites.target)["next"], sorted(os.listdir(sites.directory))


def test_commands_go_to_the_store_of_the_profile(sites):
    (sites.directory / "f").write_text("text")
    user = sites.target.new_user().user
    cursor = page(sites.source)["next"]
    for line in [
        "trash period 1d --path target:/",
        "put f target:/d/f",
        "put f target:/d/based --base target:/d/f",
        "mkdir target:/d/a target:/d/b",
        "cp target:/d/f target:/d/g",
        "mv target:/d/g target:/d/h",
        "concat target:/d/i target:/d/f target:/d/h",
        "snapshot create monday target:/d",
        "rm target:/d/h",
        "trash restore target:/d/h --to target:/d/j",
        "get target:/d/j copy",
        "diff f target:/d/f",
        "cat target:/tenant:/@monday/d/h",
        "mount prefetch target:/d/f",
        "share create target:/d/f",
        f"permission grant target:/d --to user:{user} --permission viewer",
        "chunking show target:/d/f",
    ]:
        sites.hay(*line.split())
    assert sites.hay("ls", "target:/d")[0].split() == ["a/", "b/", "based", "f", "i", "j"]
    assert sites.target.file("GET", "d/i").text == "texttext"
    assert "grant_permission" in sites.hay("audit", "list", "--path", "target:/d")[0]
    assert page(sites.source)["next"] == cursor

    # The prefix overrides the flags that select a store, and does not receive their token.
    flags = ["--server", sites.source.server.native_url, "--token", sites.source.token]
    assert sites.hay(*flags, "cat", "target:/d/f")[0] == "text"


def test_prefixes_that_cannot_be_honoured_are_refused(sites):
    put(sites.source, "data/f")
    put(sites.target, "data/f")
    (sites.directory / "f").write_text("text")
    before = state(sites)
    for line, advice in [
        ("put f tagret:/data/g", "there is no profile"),
        ("put f target:data/g", "write target:/data/g"),
        ("sync hay:/data target:data", "write target:/data"),
        ("put f target:/data/g --base /data/f", "works within one store"),
        ("cp /data/f target:/data/g", "works within one store"),
        ("mv target:/data/f hay:/data/g", "works within one store"),
        ("rm source:/data/f target:/data/f", "works within one store"),
        ("get -r /data target:/copy", "must be local"),
        ("archive /data -o target:/data.tar", "must be local"),
        ("put target:/data/f /data/g", "must be local"),
        (f"cp hay:/data/f {sites.directory}/copy", "looks like a local path"),
        ("mv hay:/data/f copy", "looks like a local path"),
        ("bucket create target:/photos", "TENANT:BUCKET"),
    ]:
        assert advice in sites.hay(*line.split(), code=2)[1], line
    assert state(sites) == before


def test_names_may_have_colons(sites):
    (sites.directory / "target:").mkdir()
    (sites.directory / "target:/f").write_text("text")
    for written, stored in [
        ("/target:/f", "target:/f"),
        ("hay:/target:/g", "target:/g"),
        ("/target:h", "target:h"),
        ("12:30.log", "12:30.log"),
        ("data/target:/f", "data/target:/f"),
    ]:
        sites.hay("put", "target:/f", written)
        assert sites.source.file("GET", stored).text == "text"
    sites.hay("cp", "hay:/12:30.log", "/12:45.log")
    sites.hay("get", "12:45.log", "./target:copy")
    assert (sites.directory / "target:copy").read_text() == "text"
    assert sites.hay("ls", "target:/")[0] == ""
