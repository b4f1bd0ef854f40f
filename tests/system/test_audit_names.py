"""The audit log names its actors after they are gone."""

from harness import Tenant
from test_undo import hay


def grant(key, path, to):
    key.native("POST", "permissions", json={"path": path, "to": to, "permission": "viewer"})


def actors(call, **params):
    found = call("GET", "audit", params=params).json()["records"]
    return [r["principal_name"] for r in found if r["action"] in ("grant_permission", "read")]


def test_revoked_keys_and_deleted_users_keep_their_names(server):
    owner, partner = Tenant(server), Tenant(server)
    bucket = owner.new_bucket()
    owner.s3.put_object(Bucket=bucket, Key="a", Body=b"x")
    own, foreign = owner.new_key(name="ci"), partner.new_key(name="crawler")
    owner.admin("POST", "users", json={"tenant": owner.name, "name": "eve", "role": "manager"})
    grant(own, f"/{bucket}/", f"tenant:{partner.name}")
    grant(owner.new_key(user="eve"), f"/{bucket}/a", f"tenant:{partner.name}")
    foreign.native("GET", f"files/tenant:{owner.name}/{bucket}/a")
    for_owner, for_admin = actors(owner.native), actors(owner.admin, tenant=owner.name)
    assert set(for_owner) == {"key:ci", "user:eve", None}
    assert set(for_admin) == {"key:ci", "user:eve", "key:crawler"}

    owner.admin("DELETE", f"keys/ci?tenant={owner.name}")
    owner.admin("DELETE", f"users/eve?tenant={owner.name}")
    owner.admin("DELETE", f"tenants/{partner.name}")
    assert actors(owner.native) == for_owner
    assert actors(owner.admin, tenant=owner.name) == for_admin
    assert b"key:ci" in hay(owner, "audit", "list").stdout
    hay(owner, "audit", "verify")
