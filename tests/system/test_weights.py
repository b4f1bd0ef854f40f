"""The weights that are stored with tenants."""

import json
from types import SimpleNamespace

from test_undo import hay


def test_weight_is_set_shown_and_removed(server, tenant):
    administrator = SimpleNamespace(server=server, token=server.admin_token)

    def weigh(*weight):
        return json.loads(hay(administrator, "--json", "tenant", "weight", tenant.name, *weight).stdout)

    def listed():
        return tenant.admin("GET", "tiers").json()["tenant_weights"].get(tenant.name)

    assert weigh("0") == weigh() == {"weight": 0, "effective_weight": 0}
    assert listed() == 0
    route = f"tiers/weights/{tenant.name}"
    tenant.native("GET", route, expect=403)
    tenant.native("PUT", route, json={"weight": 64}, expect=403)
    assert weigh("none") == {"weight": None, "effective_weight": 1}
    assert listed() is None
