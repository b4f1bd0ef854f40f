"""Links that follow a renamed folder."""

import pytest

from harness import Tenant
from test_entries import grant
from test_open_files import read
from test_undo import hay
from test_webhooks import move, put


@pytest.fixture
def guest(server):
    return Tenant(server)


def test_both_apis_follow_renames(tenant, guest):
    put(tenant, "projects/plans/a")
    grant(tenant, "projects/plans/", "editor", f"tenant:{guest.name}")
    hay(guest, "link", f"/tenant:{tenant.name}/projects/plans", "/partner")
    move(tenant, "projects/", "archive/")
    move(tenant, "archive/plans/", "archive/2027/")
    assert read(guest, "partner/a") == b"data"
    assert guest.s3.get_object(Bucket="partner", Key="a")["Body"].read() == b"data"
    put(guest, "partner/b")
    guest.s3.put_object(Bucket="partner", Key="c", Body=b"data")
    assert tenant.keys("archive") == ["2027/a", "2027/b", "2027/c"]
    for command in ("ls", "-l", "/"), ("shared", "--kind", "link"):
        assert b"archive/2027/" in hay(guest, "--json", *command).stdout


def test_folder_that_moves_out_of_reach_is_neither_named_nor_recreated(tenant, guest):
    put(tenant, "projects/plans/a")
    grant(tenant, "projects/", "editor", f"tenant:{guest.name}")
    hay(guest, "link", f"/tenant:{tenant.name}/projects/plans", "/partner")
    move(tenant, "projects/plans/", "secret/")
    responses = [guest.file(method, "partner/a", expect=410) for method in ("GET", "PUT")]
    responses += [guest.request("PUT", "/partner/a"), guest.native("GET", "list/")]
    assert [response.status_code for response in responses[2:]] == [403, 200]
    assert not any("secret" in response.text for response in responses)
    assert tenant.native("GET", "list/projects/").json()["entries"] == []
