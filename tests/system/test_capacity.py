"""The servers and the tiers report the same capacities."""

import pytest

from harness import native


@pytest.mark.parametrize("max_size", [600_000_000, None])
def test_servers_and_tiers_agree(new_server, tmp_path, max_size):
    flags = ["--cold-url", tmp_path.as_uri(), *(["--hot-max-size", str(max_size)] if max_size else [])]
    with new_server(*flags, postgres=False) as server:

        def get(path):
            return native(server, server.admin_token, "GET", path).json()

        server.group.wait_for(lambda: len(get("cluster/status")["server_usage"]) == 2)
        status = get("cluster/status")
        servers = {node["tier"]: status["server_usage"][node["node"]] for node in status["nodes"]}
        # The usable size of a disk can differ slightly between two heartbeats.
        disk_bytes = pytest.approx(max(node["total_bytes"] for node in status["nodes"]), rel=0.05)
        expected = {"hot": max_size or disk_bytes, "cold": None}
        assert {tier: usage["capacity_bytes"] for tier, usage in servers.items()} == expected
        assert {usage["tier"]: usage["capacity_bytes"] for usage in get("tiers")["tiers"]} == expected
