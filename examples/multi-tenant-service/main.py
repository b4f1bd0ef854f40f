"""Runs the service, or prints a month's invoices."""

import argparse
import json
import os
import tomllib
from datetime import date
from functools import partial
from http.server import ThreadingHTTPServer
from pathlib import Path

import haystore
from accounts import Database
from service import Service
from web import Handler, Site


def month(text: str) -> date:
    return date.fromisoformat(f"{text}-01")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("credentials", type=Path, help="the provisioner's key, from `hay key create --save`")
    parser.add_argument("--database", type=Path, default=Path("service.db"))
    parser.add_argument("--port", type=int, default=8000)
    parser.add_argument("--origin", help="the page's public origin [default: http://127.0.0.1:PORT]")
    parser.add_argument("--gateway", help="Haystore's public origin [default: the credentials' server]")
    parser.add_argument("--invoices", type=month, metavar="YYYY-MM", help="print the invoices, and exit")
    options = parser.parse_args()

    credentials = tomllib.loads(options.credentials.read_text())
    server = credentials["server"]
    service = Service(Database(options.database), server, haystore.Client(server, credentials["token"]))
    if options.invoices:
        for invoice in service.invoices(options.invoices.year, options.invoices.month):
            print(json.dumps(invoice))
        return
    if not (secret := os.environ.get("WEBHOOK_SECRET")):
        parser.error("WEBHOOK_SECRET is not set; take it from `hay webhook target secret`")
    origin = options.origin or f"http://127.0.0.1:{options.port}"
    site = Site(service, origin, options.gateway or server, secret)
    with ThreadingHTTPServer(("127.0.0.1", options.port), partial(Handler, site)) as listener:
        print(f"Open {origin}", flush=True)
        listener.serve_forever()


if __name__ == "__main__":
    main()
