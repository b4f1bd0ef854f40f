"""Credentials are found as `hay` finds them."""

import json
import subprocess
from pathlib import Path

import pytest
from servers import Server, hay_binary

from haystore import Client, errors

HAY = hay_binary()


def hay(*arguments, **options):
    return subprocess.run([HAY, *arguments], check=True, capture_output=True, text=True, **options).stdout


def save(path, client):
    path.parent.mkdir(exist_ok=True)
    path.touch(0o600)
    path.write_text('server = "{server}"\ntoken = "{token}"\n'.format(**client.options))
    return path


def test_sources_have_the_same_precedence_as_in_hay(server, new_tenant, monkeypatch, tmp_path):
    def expect(tenant, **options):
        flags = [f"--{name}={value}" for name, value in options.items()]
        assert json.loads(hay("whoami", "--json", *flags))["tenant_name"] == tenant.name
        assert Client(**options).request("GET", "whoami")["tenant_name"] == tenant.name

    monkeypatch.chdir(tmp_path)
    with pytest.raises(errors.ConfigError, match="hay login"):
        Client()
    current, local, moved, named, file, token = (new_tenant() for _ in range(6))
    for tenant in (named, current):
        hay("login", server.native_url, "--profile", tenant.name, input=tenant.options["token"])
    expect(current)
    save(Path("data/credentials.toml"), local)
    expect(local)
    monkeypatch.setenv("HAY_DIR", "")
    expect(local)
    monkeypatch.setenv("HAY_DIR", "elsewhere")
    expect(current)
    save(Path("elsewhere/credentials.toml"), moved)
    expect(moved)
    monkeypatch.setenv("HAY_PROFILE", named.name)
    expect(named)
    monkeypatch.setenv("HAY_CREDENTIALS", str(save(Path("other.toml"), file)))
    expect(file)
    monkeypatch.setenv("HAY_TOKEN", token.options["token"])
    expect(token)
    expect(current, profile=current.name)


def test_saved_token_is_protected(client, proxy, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    path = save(Path("data/credentials.toml"), client)
    with pytest.raises(errors.ConfigError, match="no token for"):
        Client(proxy.url)
    with pytest.raises(errors.ConfigError, match="empty"):
        Client(token="")
    path.write_text(client.options["token"])
    with pytest.raises(errors.ConfigError, match="needs two lines") as caught:
        Client()
    assert client.options["token"] not in f"{caught.value} {client!r}"
    path.chmod(0o644)
    with pytest.raises(errors.ConfigError, match="chmod 600"):
        Client()


def test_https_needs_a_trusted_certificate(tmp_path):
    with Server(tmp_path / "server", https=True, master_key=False) as server:
        with pytest.raises(errors.ConfigError, match="ca_file"):
            Client(server.native_url, server.admin_token).exists("f")
        assert not Client(server.native_url, server.admin_token, ca_file=server.ca_file).exists("f")


def test_named_file_is_followed_while_it_is_valid_for_the_server(new_tenant, tmp_path):
    first, second = new_tenant(), new_tenant()
    path = save(tmp_path / "key.toml", first)
    client = Client(credentials=path)
    for text in ("server =", 'server = "http://127.0.0.1:1"\ntoken = "other"'):
        path.write_text(text)
        assert client.request("GET", "whoami")["tenant_name"] == first.name
    save(path, second)
    assert client.request("GET", "whoami")["tenant_name"] == second.name


def test_found_file_is_reread_only_after_a_refusal(client, new_tenant, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    client.write("f", b"")
    path = save(Path("data/credentials.toml"), client)
    path.write_text(path.read_text().replace(client.options["token"], "revoked"))
    running = Client()
    for tenant in (client, new_tenant()):
        save(path, tenant)
        assert running.exists("f")


def test_new_key_does_not_repeat_a_change(admin, client, proxy, monkeypatch, tmp_path):
    path = save(tmp_path / "key.toml", client)
    running = Client(proxy.url, credentials=path)
    key = admin.request("POST", "keys", {"tenant": client.name, "name": "next", "access": "write"})
    client.options["token"] = key["token"]
    monkeypatch.setattr(running._http, "back_off", lambda *_: save(path, client))
    proxy.inject("lose response", times=1)
    running.append("log", b"once")
    assert client.read("log") == b"once"
