"""A client of a tenant that sends more requests than its limit allows."""

import random
from collections import Counter

from harness import Tenant

from .interfaces import OUTAGES, S3

# A gateway delays two seconds' worth of S3 requests before it refuses any, so there are more clients.
REQUESTS_PER_SECOND_MAX = 2
CLIENTS_PER_GATEWAY = 8


class NoisyClient:
    def __init__(self, gateway: S3, seed: str) -> None:
        self.done = Counter()
        self._gateway = gateway
        self._random = random.Random(seed)

    def step(self) -> None:
        try:
            self._gateway.write("noise/file", self._random.randbytes(10_000))
            self.done["noise accepted"] += 1
        except OUTAGES as error:
            if "requests a second" in str(error):
                self.done["noise refused"] += 1


def noisy_clients(tenant: Tenant, seed: int) -> list[NoisyClient]:
    tenant.s3.create_bucket(Bucket="noise")
    tenant.admin("PUT", f"tenants/{tenant.name}/limits", json={"requests_per_s": REQUESTS_PER_SECOND_MAX})
    urls = tenant.server.s3_urls * CLIENTS_PER_GATEWAY
    return [NoisyClient(S3(tenant, url), f"{seed}-{n}") for n, url in enumerate(urls)]
