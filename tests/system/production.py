# SPDX-License-Identifier: Apache-2.0
"""Prepares the namespaces of manual.py for the cluster of docs/operations/production.md."""
import os
import pathlib
import shlex
import subprocess
import sys
import tempfile

import pytest

import s3_servers
import stand_in
from cluster import ROOT

PAGE = pathlib.Path(ROOT, "docs/operations/production.md")
# These texts identify the page's blocks that create the cluster.
STEPS = ["cluster setup db1", "enable --now", "cluster init"]


def has_s3_server():
    try:
        return bool(s3_servers.program_of("rclone"))
    except pytest.skip.Exception:
        return False


def shadow(directory, scratch, without):
    """Replaces a system directory with a writable one that links to the entries of the original."""
    name = directory.strip("/").replace("/", "-")
    original, copy = scratch / f"{name}-original", scratch / name
    original.mkdir()
    copy.mkdir()
    subprocess.run(["mount", "--rbind", directory, original], check=True)
    for entry in original.iterdir():
        if entry.name not in without:
            (copy / entry.name).symlink_to(entry.readlink() if entry.is_symlink() else entry)
    subprocess.run(["mount", "--bind", copy, directory], check=True)


def create_hosts(scratch):
    """Creates the hosts without servers. Returns the shell command that enters their world."""
    scratch = pathlib.Path(scratch)
    for path in stand_in.PRIVATE:
        shadow(os.path.dirname(path), scratch, {"sennit", "hosts", "prometheus"})
        os.mkdir(path)
    os.mkdir("/etc/prometheus")
    pathlib.Path("/etc/hosts").write_text("127.0.0.1 localhost\n" + "".join(
        f"{address} {host}\n" for host, address in stand_in.ADDRESSES.items()))
    for host, address in stand_in.ADDRESSES.items():
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
        for path in [*stand_in.PRIVATE, "/root"]:
            os.makedirs(f"{scratch}/hosts/{host}{path}", 0o700)
    for name in ("bin", "home"):
        (scratch / name).mkdir()
    for command in stand_in.COMMANDS:
        words = shlex.join([sys.executable, "-I", "-S", stand_in.__file__, command])
        (scratch / "bin" / command).write_text(f'#!/bin/sh\nexec {words} "$@"\n')
        (scratch / "bin" / command).chmod(0o755)
    return (f"export PATH={scratch}/bin:$PATH HOME={scratch}/home STAND_IN_HOSTS={scratch}/hosts; "
            "unset XDG_CONFIG_HOME SENNIT_PROFILE ${!AWS_@} {http,https,all}_proxy "
            "{HTTP,HTTPS,ALL}_PROXY")


def s3_credentials(endpoint):
    return (f"[default]\naws_access_key_id = {s3_servers.ACCESS_KEY}\n"
            f"aws_secret_access_key = {s3_servers.SECRET_KEY}\nregion = {s3_servers.REGION}\n"
            f"endpoint_url = {endpoint}\n")


def start_cluster(shell, page_commands):
    """Follows the production page. `page_commands(text)` returns the commands of the block that
    contains `text`. Without an S3 server, the backup goes to a directory."""
    shell.check(create_hosts(shell.scratch))
    if has_s3_server():
        tempfile.tempdir = shell.scratch  # The server ends with the page's process namespace.
        endpoint, bucket = f"http://127.0.0.1:{s3_servers.S3Server().port}", "s3://backups/"
    else:
        endpoint, bucket = "http://127.0.0.1:1", f"{shell.scratch}/backups-"
    shell.check(f"printf %s {shlex.quote(s3_credentials(endpoint))} >s3-credentials")
    for step in STEPS:
        for command, expected in page_commands(step):
            shell.check(command.replace("s3://backups/", bucket), expected)
    shell.check("eventually 'sennit status | grep ^healthy'")
