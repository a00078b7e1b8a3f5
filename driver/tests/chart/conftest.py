"""One Kubernetes for all tests of this directory, with S3 and WebDAV for backups."""

import os
import shutil
from pathlib import Path

import pytest
from kubelet import HUB, Kubernetes
from releases import LOGIN, PORTS, REMOTES


@pytest.fixture(scope="session")
def kubernetes(tmp_path_factory: pytest.TempPathFactory) -> Kubernetes:
    it = Kubernetes(tmp_path_factory.mktemp("kubernetes"))
    os.environ |= {f"AWS_{name}": value for name, value in LOGIN.items()}
    ports = " ".join(f"-{name}.port={port}" for name, port in PORTS.items())
    it.serve(f"weed server -s3 -ip={HUB} -dir=. -volume.max=99 -master.volumeSizeLimitMB=32 {ports}")
    os.mkdir("dav")
    it.serve(f"rclone serve webdav dav --addr {HUB}:8444")
    # There is no kubelet to take `kubectl --namespace N exec POD -- COMMAND`.
    shim = f'[ "$3" = exec ] || exec {shutil.which("kubectl")} "$@"; pod=$2.$4; shift 5; exec sh exec/$pod "$@"'
    Path("bin/kubectl").write_text(f"#!/bin/sh\n{shim}")
    Path("bin/kubectl").chmod(0o755)
    os.environ |= REMOTES | {"PATH": f"{it.dir}/bin:{os.environ['PATH']}"}
    return it
