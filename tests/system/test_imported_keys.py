"""Imported access keys, and the keys and buckets of a server's configuration."""

import json
import secrets
import subprocess
import uuid
from functools import partial

import pytest
import requests
from bench.errors import BenchError
from bench.processes import free_address

from harness import Key, Tenant, fails, native, unique
from servers import Server, hay_binary

SECRET = "q7/Zk+Rw2:pX9=mB4vTn8LcY"
OTHER_SECRET = "Hs5dW1uJ0gKe6AoP3yNf"


def signer(server, key_id, secret=SECRET):
    return Key(server, {"name": key_id, "access_key_id": key_id, "token": secret})


def body(tenant, key_id, secret=SECRET, **fields):
    key = {"access_key_id": key_id, "secret_access_key": secret}
    return {"tenant": tenant.name, "name": unique("key"), "access": "write", **key, **fields}


def import_key(tenant, key_id, secret=SECRET, expect=201, **fields):
    return tenant.admin("POST", "imported-keys", json=body(tenant, key_id, secret, **fields), expect=expect)


def replace(tenant, key_id, secret, expect=204, headers=None, **fields):
    request = body(tenant, key_id, secret, **{"name": "app", **fields})
    del request["access"]
    return tenant.admin("POST", "imported-keys/replace", json=request, headers=headers, expect=expect)


def listed(tenant):
    """The keys by name, without their last use, which a gateway reports in the background."""
    keys = tenant.admin("GET", f"keys?tenant={tenant.name}").json()["keys"]
    return {key["name"]: key | {"last_used": None} for key in keys}


def hay(*arguments, stdin=b"", **environment):
    """Returns the exit status and all output, which never contains the secret."""
    options = {"input": stdin, "env": environment, "capture_output": True, "timeout": 60}
    result = subprocess.run([hay_binary(), *arguments], check=False, **options)
    output = (result.stdout + result.stderr).decode()
    assert SECRET not in output
    return result.returncode, output


def cli_import(tenant, *flags, name=None, stdin=b""):
    server = tenant.server
    environment = {"HAY_SERVER": server.native_url, "HAY_TOKEN": server.admin_token}
    environment |= {"HAY_CA_FILE": str(server.ca_file)} if server.ca_file else {}
    return hay("key", "import", tenant.name, name or unique("key"), *flags, stdin=stdin, **environment)


def buckets(key, url=None):
    return [bucket["Name"] for bucket in key.client(url).list_buckets()["Buckets"]]


def test_ids_of_other_stores_sign_in_every_way(server, tenant, bucket):
    ids = {
        "minio": "ann",
        "minio-mail": "ann+ci@example.com",
        "aws": "AKIA" + "Q" * 16,
        "ceph": "0555B35654AD1656D804",
        "garage": "GK" + secrets.token_hex(12),
        "keystone": uuid.uuid4().hex,
        "uuid": str(uuid.uuid4()),
        "longest": "x" * 128,
    }
    for name, key_id in ids.items():
        assert SECRET not in import_key(tenant, key_id, name=name).text
        assert listed(tenant)[name]["access_key_id"] == key_id
        for version in ("s3v4", "s3"):
            s3 = signer(server, key_id).client(server.s3_urls[-1], signature_version=version)
            s3.put_object(Bucket=bucket, Key="file", Body=name.encode())
            url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "file"})
            assert requests.get(url, verify=server.verify, timeout=60).text == name
    with fails("SignatureDoesNotMatch"):
        buckets(signer(server, "ann", OTHER_SECRET))
    with fails("InvalidAccessKeyId"):
        buckets(signer(server, "ANN"))
    assert SECRET not in server.logs()


def test_an_imported_secret_is_never_a_bearer_token(server, tenant, bucket):
    secret = "hay_" + secrets.token_hex(32)
    import_key(tenant, "not-a-token", secret)
    native(server, secret, "GET", "whoami", expect=401)
    # A secret that is another tenant's token does not act as that tenant.
    token = Tenant(server).token
    import_key(tenant, "same-secret", token)
    assert buckets(signer(server, "same-secret", token)) == [bucket]


def test_an_id_is_never_reused(server, tenant):
    other, generated = Tenant(server), tenant.new_key()
    for key_id in ("live", "revoked", "rotated"):
        import_key(tenant, key_id, name=key_id)
    import_key(other, "deleted")
    ended = [signer(server, key_id) for key_id in ("revoked", "rotated", "deleted")] + [generated]
    rotate = f"keys/rotated/rotate?tenant={tenant.name}"
    new_id = tenant.admin("POST", rotate, json={}).json()["access_key_id"]
    rotated = listed(tenant)["rotated"]
    assert (rotated["access_key_id"], rotated["replaced"][0]["access_key_id"]) == (new_id, "rotated")
    assert [buckets(key) for key in ended] == [[]] * 4

    tenant.admin("POST", rotate, json={"overlap_s": 0})
    tenant.admin("DELETE", f"tenants/{other.name}")
    for name in ("revoked", generated.name):
        tenant.admin("DELETE", f"keys/{name}?tenant={tenant.name}")
    for key_id in ["live", tenant.access_key_id, str(uuid.UUID(new_id)), *(k.access_key_id for k in ended)]:
        assert "never reused" in import_key(tenant, key_id, expect=409).text
    for key in ended:
        with fails("InvalidAccessKeyId"):
            buckets(key)


def test_a_replacement_changes_only_the_secret_of_the_named_key(server, tenant, bucket):
    key_id = unique("id")
    manager = tenant.new_user("manager")
    user = manager.user
    import_key(tenant, key_id, OTHER_SECRET, name="app", user=user, access="read", expires_at="2099-01-01")
    before = listed(tenant)
    replace(Tenant(server), key_id, SECRET, 404, user=user)
    assert "belongs to user" in replace(tenant, key_id, SECRET, 412).text
    assert "not imported with" in replace(tenant, key_id, SECRET, 412, name="main").text
    assert "weak" in replace(tenant, key_id, "short", 400, user=user).text
    assert "already has" in replace(tenant, key_id, OTHER_SECRET, 409, user=user).text
    for token in (manager.token, tenant.admin("POST", "tokens").json()["token"]):
        for route in ("check", "replace"):
            native(server, token, "POST", f"imported-keys/{route}", json={}, expect=403)

    line = f"{key_id}:{SECRET}".encode()
    status, output = cli_import(tenant, "--replace", "--user", user, name="app", stdin=line)
    assert status == 0, output
    assert listed(tenant) == before
    assert buckets(signer(server, key_id)) == [bucket]
    with fails("AccessDenied"):
        signer(server, key_id).s3.put_object(Bucket=bucket, Key="file")
    audit = tenant.admin("GET", f"audit?tenant={tenant.name}").text
    assert audit.count(f"secret replaced, access key {key_id}") == 1
    assert SECRET not in audit + server.logs()

    tenant.admin("POST", f"keys/app/rotate?tenant={tenant.name}", json={})
    replace(tenant, key_id, secrets.token_hex(20), 412, user=user)
    tenant.admin("DELETE", f"keys/app?tenant={tenant.name}")
    replace(tenant, key_id, secrets.token_hex(20), 404, user=user)


def test_a_check_compares_only_the_named_key_and_records_nothing(server, tenant):
    key_id = unique("id")
    other = Tenant(server)

    def state(secret=SECRET, **fields):
        request = body(tenant, key_id, secret, name="app") | fields
        audit = tenant.admin("GET", f"audit?tenant={tenant.name}").json()
        reply = tenant.admin("POST", "imported-keys/check", json=request, expect=200)
        assert tenant.admin("GET", f"audit?tenant={tenant.name}").json() == audit
        return reply.json()["state"]

    assert state() == state(tenant="nobody", user="nobody") == "absent"
    import_key(tenant, key_id, name="app")
    import_key(tenant, key_id, name="app", expect=409)
    import_key(other, unique("id"), name="app")
    assert (state(), state(OTHER_SECRET)) == ("same_secret", "different_secret")
    for fields in ({"tenant": other.name}, {"tenant": "nobody"}, {"name": "main"}, {"user": "ann"}):
        assert state(**fields) == state(OTHER_SECRET, **fields) == "taken"
    assert state(tenant.token, name="main", access_key_id=tenant.access_key_id) == "taken"
    tenant.admin("POST", f"keys/app/rotate?tenant={tenant.name}", json={})
    assert state() == "revoked"
    tenant.admin("DELETE", f"keys/app?tenant={tenant.name}")
    assert state() == "revoked"


class RaftCluster(Server):
    """Two gateways that outlive their filer, which has an embedded database."""

    def _start_cluster(self, gateways, _):
        self.group.run("new-key", [hay_binary(), "cluster", "new-key", "cluster.key"])
        master, filer, key = free_address(), free_address(), "--cluster-key=cluster.key"
        flags = [key, "--masters", master]
        self._start("master", ["master", key, "--dir=master", "--listen", master, "--replicas=1"])
        self._start("volumes", ["volume-server", *flags, "--dir=volumes", "--listen", free_address()])
        self._start("filer", ["filer", *flags, "--dir=filer", "--listen", filer])
        for n, own in enumerate(gateways):
            self._start(f"gateway-{n}", ["gateway", *flags, *own, "--filers", filer])

    def restore(self, backup):
        self.group.kill(["filer"])
        (self.directory / "filer").rename(self.directory / "lost")
        self.group.run("restore", [hay_binary(), "filer", "restore", "--from", backup, "--dir=filer"])
        self._start("filer", *self._commands["filer"])
        self.group.wait_for(self._ready_token)


def test_keys_that_a_restore_lost_can_be_imported_again(tmp_path):
    with RaftCluster(tmp_path / "cluster", postgres=True) as server:
        tenant, backup = Tenant(server), tmp_path / "backup"
        import_key(tenant, "kept")
        hay("filer", "backup", "--to", backup, HAY_SERVER=server.native_url, HAY_TOKEN=server.admin_token)
        for key_id in ("same", "changed"):
            import_key(tenant, key_id)
            buckets(signer(server, key_id))
        server.restore(backup)
        import_key(tenant, "kept", expect=409)
        import_key(tenant, "same")
        import_key(tenant, "changed", OTHER_SECRET)
        with fails("InvalidAccessKeyId"):
            buckets(signer(server, "changed"))
        for key_id, secret in [("kept", SECRET), ("same", SECRET), ("changed", OTHER_SECRET)]:
            assert buckets(signer(server, key_id, secret)) == []


def test_refusals_give_the_reason_and_leave_the_id_free(tenant):
    key_id = "reporting-service"
    for secret, reason in [
        ("", "too short"),
        (OTHER_SECRET[:15], "too short"),
        ("a" * 39 + "b", "pattern"),
        ("minioadmin" * 2, "pattern"),
        ("1234567890123456", "pattern"),
        ("minio-secret-key-change-me", "placeholder"),
        (key_id + "-secret", "made from the access key id"),
        (SECRET + "\r", "control characters"),
        (secrets.token_hex(65), "longer than 128"),
    ]:
        assert reason in import_key(tenant, key_id, secret, expect=400).text
    for bad_id in ("", "ab", "a/b", "a b", "a,b", "änn", "x" * 129, SECRET):
        text = import_key(tenant, bad_id, expect=400).text
        assert "access key id must" in text
        assert SECRET not in text
    import_key(tenant, key_id, name="main", expect=409)
    import_key(tenant, key_id, user="nobody", expect=404)
    manager = tenant.new_user("manager")
    request = body(tenant, key_id, user=manager.user)
    for token in (manager.token, tenant.token, tenant.admin("POST", "tokens").json()["token"]):
        native(tenant.server, token, "POST", "imported-keys", json=request, expect=403)

    headers = {"Idempotency-Key": unique("import")}
    for _ in range(2):
        tenant.admin("POST", "imported-keys", json=request, headers=headers, expect=201)
    request["secret_access_key"] = OTHER_SECRET
    tenant.admin("POST", "imported-keys", json=request, headers=headers, expect=422)
    assert tenant.admin("GET", f"audit?tenant={tenant.name}").text.count(f"{key_id} (imported)") == 1


def test_the_cli_reads_the_files_of_other_tools(server, tenant, bucket, tmp_path):
    for form, encoding in [
        ("<id>:<secret>", "utf-8"),
        ("# app\r\n<id>:<secret>\r\n", "utf-8-sig"),
        ("export AWS_SECRET_ACCESS_KEY='<secret>'\r\nexport AWS_ACCESS_KEY_ID=<id>\r\n", "utf-16"),
        ("[old]\nendpoint = http://old:9000\naccess_key_id = <id>\nsecret_access_key = <secret>\n", "utf-8"),
        ('MINIO_ROOT_USER=<id>\nMINIO_ROOT_PASSWORD="<secret>"\n', "utf-8"),
        ('{"url": "", "accessKey": "<id>", "secretKey": "<secret>"}\r\n', "utf-8-sig"),
    ]:
        key_id = unique("id")
        content = form.replace("<id>", key_id).replace("<secret>", SECRET).encode(encoding)
        status, output = cli_import(tenant, stdin=content)
        assert status == 0, output
        assert buckets(signer(server, key_id)) == [bucket]

    (tmp_path / "key").write_text(f"reader:{SECRET}\r\n", "utf-8-sig")
    _, output = cli_import(tenant, "--file", tmp_path / "key", "--read-only", "--expires", "7d", "--json")
    assert json.loads(output)["expires_at"]
    with fails("AccessDenied"):
        signer(server, "reader").s3.put_object(Bucket=bucket, Key="file")

    for text, reason in [
        ("", "contains no key"),
        (f"one:{SECRET}\ntwo:{SECRET}", "2 keys"),
        (f"[a]\naccess_key_id=one\n[b]\nsecret_access_key={SECRET}", "lacks its id or its secret"),
        (f"access_key_id=one\nsecret_access_key={SECRET} # old", "line 2 has a comment"),
        (f"one:{SECRET} # the shop", "line 1 has a comment"),
        (f"one:{SECRET}\naws_session_token=x", "temporary"),
        (f'{{"secretKey": "{SECRET}"', "JSON"),
        ("x" * 70_000, "longer than"),
    ]:
        status, output = cli_import(tenant, stdin=text.encode())
        assert status == 2, output
        assert reason in output


def test_initial_keys_and_buckets_are_created_once(new_server, tmp_path):
    keys, settings = tmp_path / "keys", tmp_path / "hay.yaml"
    keys.touch(0o600)
    keys.write_text(f"kept:{SECRET}\n")
    settings.write_text(f"initial_keys: ['revoked:{SECRET}']\ninitial_buckets: [kept, deleted]\n")
    assert "--initial-keys" in hay("server", "--config", settings, "--help", HAY_INITIAL_KEYS=SECRET)[1]
    with new_server("--config", settings, "--initial-keys-file", keys) as server:
        kept, revoked = signer(server, "kept"), signer(server, "revoked")
        for url in server.s3_urls:
            assert buckets(kept, url) == buckets(revoked, url) == ["deleted", "kept"]
        native(server, SECRET, "GET", "whoami", expect=401)
        kept.s3.put_object(Bucket="kept", Key="file", Body=b"data")
        kept.s3.delete_bucket(Bucket="deleted")
        native(server, server.admin_token, "DELETE", "keys/initial-revoked")

        # The store now has only a part of the configuration, as it would after a crash midway.
        server.kill()
        keys.write_text(f"kept:{SECRET}\nadded:{SECRET}\n")
        settings.write_text(settings.read_text().replace("deleted", "deleted, added"))
        server.restart()
        assert buckets(signer(server, "added")) == ["added", "kept"]
        assert signer(server, "kept").get("kept", "file") == b"data"
        with fails("InvalidAccessKeyId"):
            buckets(signer(server, "revoked"))
        assert SECRET not in server.logs()

        server.kill()
        keys.write_text(f"kept:{OTHER_SECRET}\n")
        with pytest.raises(BenchError, match="initial key kept exists with another secret"):
            server.restart()


def test_text_after_an_initial_key_stops_the_start_only_if_the_key_is_new(new_server, tmp_path):
    keys = tmp_path / "keys"
    keys.touch(0o600)
    keys.write_text(f"first:{SECRET}")
    commented = f"{SECRET} # the shop"
    with new_server("--initial-keys-file", keys) as server:
        tenant = Tenant(server)
        # Earlier releases stored the comment.
        import_key(tenant, "stored", commented)
        import_key(tenant, "corrected", commented, name="app")
        replace(tenant, "corrected", SECRET)
        server.kill()
        keys.write_text(f"stored:{commented}\ncorrected:{commented}")
        server.restart()
        assert "initial key has a comment" in server.logs()

        server.kill()
        keys.write_text(f"added:{commented}")
        with pytest.raises(BenchError, match="initial key added: a comment"):
            server.restart()
        for separator in " ;":
            server.kill()
            keys.write_text(f"added:{SECRET}{separator}second:{OTHER_SECRET}")
            with pytest.raises(BenchError, match="seems to contain another key"):
                server.restart()
        assert SECRET not in server.logs()


def test_a_bad_initial_setting_stops_the_start_before_any_data_is_written(tmp_path):
    (tmp_path / "keys").write_text(f"app:{SECRET}")
    (tmp_path / "keys").chmod(0o644)
    command = ["server", "--dir", tmp_path / "data", "--http", "127.0.0.1:0"]
    for name, value, reason in [
        ("KEYS", "minioadmin:minioadmin", "the secret is weak"),
        ("KEYS", f"app:{SECRET},rest", "ID:SECRET"),
        ("KEYS", f"app:{SECRET},app:{OTHER_SECRET}", "the id of an earlier one"),
        ("KEYS", f"app:{SECRET}", "need --s3"),
        ("KEYS_FILE", str(tmp_path / "keys"), "chmod 600"),
        ("BUCKETS", "good,Not_Good", '"Not_Good" is not a valid bucket name'),
    ]:
        status, output = hay(*command, **{f"HAY_INITIAL_{name}": value})
        assert status != 0
        assert reason in output
    assert not (tmp_path / "data").exists()


def test_a_start_disables_the_initial_keys_that_were_removed(new_server, tmp_path):
    keys = tmp_path / "keys"
    keys.touch(0o600)
    keys.write_text(f"old:{SECRET}\nleaked:{SECRET}\n")
    with new_server("--initial-keys-file", keys) as server:
        admin = partial(native, server, server.admin_token)
        manual = {"name": "initial-import", "access_key_id": "manual", "secret_access_key": SECRET}
        admin("POST", "imported-keys", json=manual | {"access": "write"})

        def working_after_start(*listed):
            server.kill()
            keys.write_text("".join(f"{key_id}:{SECRET}\n" for key_id in listed))
            server.restart()
            ids = ("old", "leaked", "new", "manual")
            return {key_id for key_id in ids if signer(server, key_id).request("GET", "/").status_code == 200}

        assert working_after_start("new") == {"new", "manual"}
        admin("POST", "keys/initial-leaked/disable")
        assert working_after_start("old", "leaked") == {"old", "manual"}


def test_initial_keys_stay_when_the_setting_is_removed(new_server, tmp_path):
    settings = tmp_path / "hay.yaml"
    settings.write_text(f"initial_keys: ['app:{SECRET}']\n")
    with new_server("--config", settings) as server:
        server.kill()
        settings.write_text("initial_buckets: [later]\n")
        server.restart()
        assert buckets(signer(server, "app")) == ["later"]
