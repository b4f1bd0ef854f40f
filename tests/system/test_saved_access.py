"""The trash and snapshots have the access of the directories that they came from, wherever those are now."""

import pytest

from harness import Tenant
from test_access import arn, denied, grant, put_policy, statement
from test_webhooks import move, put


@pytest.fixture
def tenant(server):
    tenant = Tenant(server)
    tenant.native("PUT", "trash", json={"period_s": "1d"})
    put(tenant, "staff/pay/", "public/pay/")
    return tenant


@pytest.fixture
def insider(tenant):
    return user_with(tenant, "staff/", "owner")


@pytest.fixture
def outsider(tenant):
    return user_with(tenant, "public/", "owner")


def user_with(tenant, path, permission="viewer"):
    user = tenant.new_user()
    grant(tenant, path, user, permission, include_earlier=True)
    return user


def save(tenant, root="staff/"):
    """Puts `staff/pay/f` in the snapshot `v1` of `root` and in the trash, and returns both addresses."""
    put(tenant, "staff/pay/f")
    tenant.native("POST", "snapshots", json={"name": "v1", "path": root})
    tenant.file("DELETE", "staff/pay/f")
    [item] = tenant.native("GET", "trash").json()["items"]
    return ["tenant:/@v1/staff/pay/f", item["address"]]


def swap(tenant):
    move(tenant, "staff/", "former/")
    move(tenant, "public/", "staff/")


def delete(tenant, path):
    tenant.file("DELETE", path, params={"recursive": "true"})


def expect(addresses, status, *keys):
    for key in keys:
        for address in addresses:
            key.file("GET", address, expect=status)


def listed(key):
    sets = key.native("GET", "snapshots").json()["snapshots"] + key.native("GET", "trash").json()["items"]
    return [item["path"] for item in sets]


def restore(key, address, expect=200, **fields):
    return key.native("POST", "restore", json={"from": address, **fields}, expect=expect).text


def expect_no_s3_access(key):
    with denied():
        key.get("staff_v1", "pay/f")
    with denied():
        key.keys("staff_v1")
    with denied():
        key.s3.copy_object(Bucket="staff", Key="copy", CopySource="staff_v1/pay/f")


def test_saved_files_stay_with_a_renamed_directory(tenant, insider, outsider):
    saved = save(tenant)
    swap(tenant)
    expect(saved, 404, outsider)
    expect(saved, 200, tenant, insider, user_with(tenant, "former/pay/"))
    assert (listed(insider), listed(outsider)) == (["staff/", "staff/pay/f"], [])
    for key, status in (insider, 200), (outsider, 404):
        key.native("GET", "list/tenant:/@v1/staff/pay/", expect=status)
    expect_no_s3_access(outsider)
    assert (insider.keys("staff_v1"), insider.get("staff_v1", "pay/f")) == (["pay/f"], b"data")
    tenant.native("DELETE", "permissions", params={"path": "former/", "to": f"user:{insider.user}"})
    expect(saved, 404, insider)


def test_only_the_renamed_directorys_owner_restores_and_deletes(tenant, insider, outsider):
    saved = save(tenant)
    swap(tenant)
    for number, address in enumerate(saved):
        restore(outsider, address, 404, to="staff/taken")
        assert "to another path" in restore(tenant, address, 412)
        restore(insider, address, to=f"former/{number}")
        assert insider.file("GET", f"former/{number}").content == b"data"
    expect(["staff/pay/f", "staff/taken"], 404, tenant)
    outsider.native("DELETE", "snapshots/v1", expect=404)
    insider.native("DELETE", "snapshots/v1")
    assert listed(tenant) == []


def test_restore_to_the_original_path_works_after_renaming_back(tenant, insider):
    saved = save(tenant)
    move(tenant, "staff/", "former/")
    move(tenant, "former/", "staff/")
    restore(insider, saved[1])
    assert insider.get("staff", "pay/f") == b"data"


@pytest.mark.parametrize("setting", ["policy", "acl"])
def test_new_bucket_with_the_same_name_opens_no_snapshot(tenant, s3, setting):
    saved, user = save(tenant), tenant.new_user()
    move(tenant, "staff/", "former/")
    s3.create_bucket(Bucket="staff")
    if setting == "policy":
        allowed = [statement("Allow", arn(tenant, user), "s3:*", name) for name in ("staff", "staff/*")]
        put_policy(s3, "staff", *allowed)
    else:
        s3.put_bucket_acl(Bucket="staff", ACL="authenticated-read")
    assert user.keys("staff") == []
    expect_no_s3_access(user)
    restore(tenant, saved[1], 412)
    assert tenant.get("staff_v1", "pay/f") == b"data"


@pytest.mark.parametrize("bucket", ["staff", "former"])
def test_denials_of_the_original_and_the_present_path_apply(tenant, s3, insider, bucket):
    saved = save(tenant)
    swap(tenant)
    put_policy(s3, bucket, statement("Deny", "*", "s3:GetObject", f"{bucket}/pay/*"))
    expect(saved, 403, tenant, insider)
    for address in saved:
        restore(insider, address, 403, to="former/copy")
    with denied():
        insider.get("staff_v1", "pay/f")
    put_policy(s3, bucket, statement("Deny", "*", "s3:ListBucket", bucket))
    expect(saved, 200, insider)
    insider.native("GET", "list/tenant:/@v1/staff/pay/", expect=403)
    assert "staff/pay/f" not in listed(insider)
    with denied():
        insider.keys("staff_v1")


def test_moved_and_deleted_directory_leaves_its_saved_files_to_the_tenant(tenant, insider, outsider):
    saved, viewer = save(tenant, "staff/pay/"), user_with(tenant, "staff/pay/")
    move(tenant, "staff/pay/", "public/moved/")
    expect(saved, 200, viewer)
    delete(tenant, "public/moved/")
    move(tenant, "public/", "archive/")
    expect(saved, 404, insider, viewer, outsider)
    expect(saved, 200, tenant)


def test_saved_files_follow_a_parent_that_moves_into_its_child(tenant, insider, outsider):
    saved = save(tenant, "staff/pay/")
    move(tenant, "staff/pay/", "outer/")
    move(tenant, "staff/", "outer/staff/")
    expect(saved, 404, insider, outsider)
    move(tenant, "outer/", "public/pay/inner/")
    move(tenant, "public/", "archive/")
    expect(saved, 404, insider, outsider)
    expect(saved, 200, user_with(tenant, "archive/"))


def test_access_to_a_snapshots_root_covers_a_directory_that_has_left(tenant, insider, outsider):
    put(tenant, "staff/other")
    in_snapshot, in_trash = save(tenant)
    move(tenant, "staff/pay/", "public/moved/")
    newcomer = user_with(tenant, "public/")
    expect([in_snapshot], 200, insider, newcomer)
    expect([in_trash], 404, insider)
    expect(["tenant:/@v1/staff/other"], 404, newcomer)


def test_recreated_directory_gets_no_saved_files(tenant, insider):
    saved = save(tenant, "staff/pay/")
    delete(tenant, "staff/pay/")
    put(tenant, "staff/pay/f")
    newcomers = [user_with(tenant, path) for path in ("staff/pay/", "staff/pay/f")]
    expect(saved, 404, *newcomers)
    assert [listed(key) for key in newcomers] == [[], []]
    expect(saved, 200, insider)
