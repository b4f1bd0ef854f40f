"""Uploads half of a file with a third-party tus client, then resumes from the URL with a new uploader."""

import os
import sys

from tusclient.client import TusClient

server, token, file, path = sys.argv[1:]
tus = TusClient(server + "/api/tus/", headers={"Authorization": "Bearer " + token})
how = {"file_path": file, "chunk_size": 700_001, "metadata": {"path": path}, "upload_checksum": True}
first = tus.uploader(**how)
first.upload(stop_at=os.path.getsize(file) // 2)
rest = tus.uploader(url=first.url, **how)
assert rest.offset == first.offset > 0, (rest.offset, first.offset)
rest.upload()
