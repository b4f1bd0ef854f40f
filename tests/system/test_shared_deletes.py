"""What a member deletes in a shared namespace stays in its trash for a day."""

import os
from datetime import datetime, timedelta

import pytest
from botocore.exceptions import ClientError

from harness import Tenant, unique
from test_lifecycle import set_rules
from test_open_files import read
from test_undo import hay

FILES = ["d/a", "d/sub/b"]


@pytest.fixture
def partner(server):
    return Tenant(server)


@pytest.fixture
def name(tenant, partner):
    name = unique("joint")
    hay(tenant, "namespace", "create", name, "--member", f"{partner.name}=editor")
    hay(partner, "namespace", "join", name)
    return name


def trash(key, name):
    return key.native("GET", "trash", params={"path": f"/shared/{name}"}).json()["items"]


@pytest.mark.parametrize("client", ["mount", "hay", "s3"])
@pytest.mark.parametrize("deleter", ["owner", "editor"])
def test_member_restores_what_another_has_deleted(tenant, partner, name, request, client, deleter):
    writer, deleter = (partner, tenant) if deleter == "owner" else (tenant, partner)
    for path in FILES:
        writer.file("PUT", f"shared/{name}/{path}", data=path)
    if client == "mount":
        request.getfixturevalue("new_mount")(deleter).shell(f"rm -rf shared/{name}/d")
    elif client == "hay":
        hay(deleter, "rm", "-r", "--yes", f"/shared/{name}/d")
    else:
        deleter.s3.delete_objects(Bucket=f"shared--{name}", Delete={"Objects": [{"Key": k} for k in FILES]})
    assert writer.keys(f"shared--{name}") == []
    assert f"shared/{name}/d/" in hay(writer, "trash", "list", f"/shared/{name}").stdout.decode()
    hay(writer, "trash", "restore", f"/shared/{name}", "--since", "1h")
    assert [read(writer, f"shared/{name}/{path}").decode() for path in FILES] == FILES


def test_only_an_owner_makes_a_delete_final(tenant, partner, name):
    hay(tenant, "trash", "period", "1s", "--path", f"/shared/{name}")
    tenant.file("PUT", f"shared/{name}/f", data=b"work")
    partner.file("DELETE", f"shared/{name}/f")
    [item] = trash(tenant, name)
    kept = datetime.fromisoformat(item["expires"]) - datetime.fromisoformat(item["trashed"])
    assert kept == timedelta(days=1)
    partner.native("DELETE", "trash", params={"path": f"/shared/{name}"}, expect=404)
    hay(tenant, "trash", "empty", f"/shared/{name}", "--yes")
    assert trash(tenant, name) == []


def test_kept_files_take_no_quota_and_are_bounded(tenant, partner, name):
    tenant.admin("PUT", f"namespaces/{name}/quota", json={"hard_bytes": 1000})
    for number in range(8):
        partner.file("PUT", f"shared/{name}/{number}", data=os.urandom(1000))
        partner.file("DELETE", f"shared/{name}/{number}")
    assert [item["path"][-1] for item in trash(tenant, name)] == list("76543")


def test_move_out_in_a_mount_is_a_delete(tenant, partner, name, new_mount):
    tenant.file("PUT", f"shared/{name}/d/f", data=b"work")
    new_mount(partner).shell(f"mv shared/{name}/d taken")
    assert read(partner, "taken/f") == b"work"
    hay(tenant, "trash", "restore", f"/shared/{name}", "--since", "1h")
    assert read(tenant, f"shared/{name}/d/f") == b"work"


def test_editor_cannot_shorten_the_day(tenant, partner, name):
    tenant.file("PUT", f"shared/{name}/f", data=b"work")
    partner.file("DELETE", f"shared/{name}/f")
    partner.file("PUT", f"shared/{name}/f", data=b"other")
    partner.s3.delete_object(Bucket=f"shared--{name}", Key="f", VersionId="null")
    with pytest.raises(ClientError):
        set_rules(partner.s3, f"shared--{name}", {"Expiration": {"Days": 1}})
    assert [read(tenant, item["address"]) for item in trash(tenant, name)] == [b"other", b"work"]
