# SPDX-License-Identifier: Apache-2.0
"""The files of `sennit cluster setup`. test_manual.py and packaging/test_production.py run them."""
import base64
import hashlib
import os
import pathlib
import resource
import shutil
import signal
import subprocess

import pytest
import yaml

from cluster import ROOT, run

CREDENTIALS = "[default]\naws_access_key_id = A\naws_secret_access_key = B\nregion = eu-west-1\n"
BACKUP = ["--backup-to", "s3://bucket/sennit"]


@pytest.fixture
def setup(tmp_path):
    """setup(ARG...) runs the command for the directory prod, and checks its exit code."""
    (tmp_path / "keys").write_text(CREDENTIALS)

    def call(*args, code=0, **options):
        done = run("cluster", "setup", "--dir", "prod", *args, cwd=tmp_path, **options)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr
    return call


@pytest.fixture
def prod(tmp_path):
    return tmp_path / "prod"


def contents(directory):
    return {str(path.relative_to(directory)): path.is_file() and path.read_bytes()
            for path in directory.rglob("*")}


def changed(before, directory):
    after = contents(directory)
    return {name for name in before if before[name] != after.get(name)}


def settings(path):
    return dict(line.split(" = ") for line in path.read_text().splitlines()
                if line and not line.startswith("#"))


def test_the_files_are_private_and_valid(setup, prod, tmp_path):
    output = setup("db1.example.com,region=eu,zone=a", "10.0.0.2,region=us",
                   "fd00::3,region=ap,name=c", *BACKUP, "--s3-credentials", "keys",
                   "--config-dir", tmp_path / "etc", umask=0)
    for path in [prod, *prod.rglob("*")]:
        is_public = path.suffix == ".crt" or path.parent.name == "prometheus"
        assert path.stat().st_mode & 0o777 == \
            (0o700 if path.is_dir() else 0o644 if is_public else 0o600), path

    for host, name, peer in [("db1.example.com", "db1", "db1.example.com:16379"),
                             ("10.0.0.2", "10.0.0.2", "10.0.0.2:16379"),
                             ("fd00::3", "c", "[fd00::3]:16379")]:
        conf = settings(prod / host / "sennit.conf")
        assert (conf["name"], conf["advertise-peer"]) == (name, peer)
        assert conf["join"] == "db1.example.com:16379,10.0.0.2:16379,[fd00::3]:16379"
        assert conf["disconnect-on-outage"] == "yes"
        shutil.copytree(prod / host, tmp_path / "etc", dirs_exist_ok=True)
        done = run("config", "check", tmp_path / "etc/sennit.conf", cwd=tmp_path, env={})
        assert (done.returncode, done.stderr) == (0, "")

    # No host gets a password or the authority's key, and no secret is printed.
    on_hosts = b"".join(contents(tmp_path / "etc").values())
    assert (prod / "authority/ca.key").read_bytes() not in on_hosts
    for user in ("admin", "app", "monitor"):
        password = (prod / user / "password").read_bytes().strip()
        assert password not in on_hosts + output.encode()
        assert hashlib.sha256(password).hexdigest().encode() in on_hosts


def test_prometheus_accepts_its_folder(setup, prod):
    setup("db1", "db2", "db3")
    assert (prod / "prometheus/sennit.rules.yml").read_bytes() == \
        pathlib.Path(ROOT, "packaging/monitoring/sennit.rules.yml").read_bytes()
    if shutil.which("promtool"):
        done = subprocess.run(["promtool", "check", "config", prod / "prometheus/prometheus.yml"],
                              capture_output=True, text=True)
        assert done.returncode == 0 and "1 rule files found" in done.stdout, done


def test_only_the_administrators_profile_names_the_backup(setup, prod):
    setup("db1", *BACKUP, "--s3-credentials", "keys")
    profile = settings(prod / "admin/profile")
    assert profile["backup-to"] == settings(prod / "db1/sennit.conf")["backup-to"]
    for name in profile["backup-key-file"], profile["backup-credentials-file"]:
        assert (prod / "admin" / name).read_bytes() == (prod / "shared" / name).read_bytes()
    assert "backup-to" not in settings(prod / "app/profile") | settings(prod / "monitor/profile")


def test_a_later_run_adds_a_host_and_keeps_the_rest(setup, prod):
    setup("db1", "db2", "db3", *BACKUP, "--alias", "lb.example.com")
    with open(prod / "shared/sennit.conf", "a") as file:
        file.write("memory = 8gb\n")
    before = contents(prod)
    setup("db1", "db2", "db3", *BACKUP, "--alias", "lb.example.com")
    assert contents(prod) == before

    assert "added to prod: db4 db5" in setup("db3", "db4", "db5")
    assert changed(before, prod) == {"admin/profile", "app/profile", "monitor/profile",
                                     "prometheus/sennit-targets.yml"}
    conf = settings(prod / "db5/sennit.conf")
    assert (conf["join"], conf["memory"]) == ("db1:16379,db2:16379,db3:16379", "8gb")
    assert (prod / "db5/cluster-secret").read_bytes() == before["db1/cluster-secret"]
    assert "lb.example.com" in run("cert", "show", prod / "db5/tls.crt").stdout

    shutil.rmtree(prod / "db1")
    setup()
    assert settings(prod / "admin/profile")["server"] == "db2:6379,db3:6379,db4:6379,db5:6379"
    assert yaml.safe_load((prod / "prometheus/sennit-targets.yml").read_text()) == \
        [{"targets": [f"db{i}:8379" for i in (2, 3, 4, 5)]}]


def test_a_single_host_creates_its_cluster_and_the_next_one_joins(setup, prod):
    assert "at least 3 servers" in setup("db1")
    setup("db2")
    assert "join" not in settings(prod / "db1/sennit.conf")
    assert settings(prod / "db2/sennit.conf")["join"] == "db1:16379"


def test_renewal_and_late_credentials_change_only_their_files(setup, prod):
    assert "--s3-credentials FILE" in setup("db1", "db2", *BACKUP)
    before = contents(prod)
    setup("--renew", "--alias", "lb", "--s3-credentials", "keys")
    assert changed(before, prod) == {f"db{i}/tls.{x}" for i in (1, 2) for x in ("crt", "key")}
    assert (prod / "db2/s3-credentials").read_text() == CREDENTIALS


@pytest.mark.parametrize("args, complaint", [
    ([], "list the hosts"),
    (["db1", "--renew"], "has no cluster yet"),
    (["db1", "db2:6379"], "without a port"),
    (["db1", "../db2"], "not a host name"),
    (["db1", "root@db2"], "not a host name"),
    (["db1", "*.example.com"], "not a host name"),
    (["db1", "0.0.0.0"], "not a host name"),
    (["db1", ""], "not a host name"),
    (["db1", "x" * 300], "too long"),
    (["db1,db2,db3"], "separate hosts with spaces"),
    (["db1", "DB1"], "listed twice"),
    (["db1", "admin"], "has another use"),
    (["db.eu.example.com", "db.us.example.com"], "would both be named db"),
    (["db1,region=eu", "db2"], "give every host a region"),
    (["db1,zone=a b"], "letters, digits"),
    ([f"db{i}" for i in range(33)], "at most 32 hosts"),
    (["db1", "--backup-to", "backups"], "absolute path"),
    (["db1", "--backup-to", "s3://"], "invalid bucket name"),
    (["db1", "--backup-to", "s3://b/x\ninsecure = yes"], "white space"),
    (["db1", "--s3-credentials", "missing"], "cannot read missing"),
    (["db1", "--s3-credentials", os.devnull], "needs the line [default]"),
    (["db1", "--alias", "lb:6379"], "without a port"),
    (["db1", "--config-dir", "etc"], "absolute path"),
    (["db1", "--kubernetes", "shop"], "no hosts"),
    (["--kubernetes", "Shop"], "lower-case"),
])
def test_bad_input_writes_nothing(setup, tmp_path, args, complaint):
    assert complaint in setup(*args, code=2)
    assert os.listdir(tmp_path) == ["keys"]


def test_a_later_run_refuses_contradictions(setup, prod, tmp_path):
    setup("db1", "db2", *BACKUP, "--s3-credentials", "keys")
    (tmp_path / "keys").write_text(CREDENTIALS.replace("= B", "= C"))
    before = contents(prod)
    for args, complaint in [(["db3", "--backup-to", "s3://other"], "--backup-to differs"),
                            (["db3", "--config-dir", "/opt"], "--config-dir differs"),
                            (["db3", "--s3-credentials", "keys"], "has other contents"),
                            (["db3", "--alias", "lb"], "add --renew"),
                            (["db3", "db1,zone=b"], "already has another"),
                            (["db3", "db1.example.com"], "would both be named db1"),
                            (["--kubernetes", "shop"], "without --kubernetes")]:
        assert complaint in setup(*args, code=2)
    assert contents(prod) == before


def test_an_existing_directory_must_be_empty(setup, prod):
    prod.mkdir()
    (prod / "notes").write_text("mine")
    assert "choose a new --dir" in setup("db1", code=2)
    (prod / "notes").unlink()
    setup("db1", "--dir", "prod/")


def test_a_failed_write_leaves_no_partial_folder(setup, prod, tmp_path):
    def limit_file_size():
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096))
    assert "nothing was written" in setup("db1", code=1, preexec_fn=limit_file_size)
    assert os.listdir(tmp_path) == ["keys"]

    setup("db1")
    (prod / "authority/ca.key").rename(tmp_path / "ca.key")
    before = contents(prod)
    assert "ca.key" in setup("db2", code=1)
    assert contents(prod) == before


def test_kubernetes_secrets_hold_the_folders(setup, prod):
    setup("--kubernetes", "shop", *BACKUP, "--s3-credentials", "keys")
    folders = {"sennit": "kubernetes", "sennit-admin": "admin", "sennit-app": "app",
               "sennit-monitor": "monitor"}
    for secret in yaml.safe_load_all((prod / "secret.yaml").read_text()):
        assert secret["metadata"]["namespace"] == "shop"
        assert {name: base64.b64decode(data) for name, data in secret["data"].items()} == \
            contents(prod / folders.pop(secret["metadata"]["name"]))
    assert folders == {}
    assert not {"name", "client", "join"} & set(settings(prod / "kubernetes/sennit.conf"))
    assert "*.sennit-peers.shop.svc" in run("cert", "show", prod / "kubernetes/tls.crt").stdout

    before = contents(prod)
    assert "another namespace" in setup("--kubernetes", "bank", code=2)
    setup("--kubernetes", "shop", "--renew")
    assert changed(before, prod) == {"kubernetes/tls.crt", "kubernetes/tls.key", "secret.yaml"}


STANDBY = ["--dir", "dr", "--standby-of", "prod"]


def test_a_standby_shares_only_what_clients_see(setup, prod, tmp_path):
    setup("db1", "db2", *BACKUP, "--s3-credentials", "keys", "--alias", "lb.example.com")
    (prod / "admin/password").write_text("changed\n")
    (prod / "shared/clients.crt").write_bytes((prod / "shared/ca.crt").read_bytes())
    (prod / "shared/secret-2").write_text("the source's next secret")
    with open(prod / "shared/sennit.conf", "a") as file:
        file.write("memory = 8gb\ntls-auth-clients = yes\n# log-level = debug\nbackup-region = eu\n"
                   'tls-ca-cert-file = "/etc/sennit/clients.crt"\n'
                   "second-cluster-secret-file = /etc/sennit/secret-2\n")
    before, dr, etc = contents(prod), tmp_path / "dr", tmp_path / "etc"
    (tmp_path / "keys").write_text(CREDENTIALS.replace("= B", "= C"))
    output = setup("dr1", "dr2", *STANDBY, "--backup-to", "s3://bucket/sennit-dr",
                   "--s3-credentials", "keys", "--config-dir", etc, umask=0)
    assert contents(prod) == before
    for path in [dr, *dr.rglob("*")]:
        if path.suffix != ".crt" and path.parent.name != "prometheus":
            assert path.stat().st_mode & 0o077 == 0, path

    everything = b"".join(filter(None, contents(dr).values()))
    for name in "cluster-secret", "secret-2", "backup.key", "s3-credentials":
        assert before[f"shared/{name}"] not in everything
    for name in "app/password", "app/ca.crt", "monitor/password", "admin/password":
        assert (dr / name).read_bytes() == before[name]
    assert settings(dr / "app/profile") == \
        {**settings(prod / "app/profile"), "server": "dr1:6379,dr2:6379"}
    assert settings(dr / "admin/profile")["backup-to"] == "s3://bucket/sennit-dr"
    assert "lb.example.com" in run("cert", "show", dr / "dr2/tls.crt").stdout
    assert hashlib.sha256(b"changed").hexdigest() in (dr / "dr2/users.acl").read_text()
    password = (dr / "dr2/mirror-password").read_text().strip()
    assert hashlib.sha256(password.encode()).hexdigest() in (dr / "mirror-user.acl").read_text()
    rules = (dr / "mirror-user.acl").read_text().split(" ", 6)[6]
    manual = pathlib.Path(ROOT, "docs/operations/standby.md").read_text()
    assert f"# In the source\n{rules}" in manual
    assert password not in output and "dr/mirror-user.acl" in output

    conf = settings(dr / "dr2/sennit.conf")
    assert (conf["mirror-from"], conf["join"]) == ("db1:6379,db2:6379", "dr1:16379,dr2:16379")
    assert (conf["memory"], conf["mirror-cert-file"]) == ("8gb", f"{etc}/tls.crt")
    assert not {"log-level", "backup-region", "second-cluster-secret-file"} & set(conf)
    shutil.copytree(dr / "dr2", etc)
    done = run("config", "check", etc / "sennit.conf", cwd=tmp_path, env={})
    assert done.returncode == 0, done.stderr


def test_a_standby_joins_the_monitoring_and_grows(setup, prod, tmp_path):
    setup("db1")
    config, dr = prod / "prometheus/prometheus.yml", tmp_path / "dr"
    assert "sed -i" not in setup("dr1", *STANDBY)
    assert "omit --standby-of" in setup("dr2", *STANDBY, code=2)
    setup("dr2", "--dir", "dr", "--renew")
    assert settings(dr / "dr2/sennit.conf")["mirror-from"] == "db1:6379"
    job, = yaml.safe_load(config.read_text())["scrape_configs"]
    pattern, = job["file_sd_configs"][0]["files"]
    targets, = (dr / "prometheus").iterdir()
    assert targets.match(pattern) and not (prod / "prometheus" / targets.name).exists()
    assert yaml.safe_load(targets.read_text()) == \
        [{"targets": ["dr1:8379", "dr2:8379"], "labels": {"job": "sennit-standby-dr1"}}]

    # Version 0.4.0 wrote no wildcard.
    config.write_text(config.read_text().replace("*", ""))
    assert "sed -i" in setup("--kubernetes", "far", "--dir", "far", "--standby-of", "prod")
    # A promoted standby can get a standby of its own.
    setup("new1", "--dir", "new", "--standby-of", "dr")
    conf = settings(tmp_path / "new/new1/sennit.conf")
    assert (conf["mirror-from"], conf["mirror-user"]) == ("dr1:6379,dr2:6379", "standby-new1")


@pytest.mark.parametrize("args, missing, code, complaint", [
    (["dr1", "--standby-of", "nowhere"], None, 2, "cannot open nowhere"),
    (["dr1", "--standby-of", "prod/db1"], None, 2, "has no shared/sennit.conf"),
    (["dr1", "--dir", "prod"], None, 2, "the first run was without --standby-of"),
    (["dr1", "DB2"], None, 2, "DB2 is a server of the source"),
    (["dr1", "--backup-to", "s3://bucket/sennit"], None, 2, "its own location"),
    (["dr1", "--backup-to", "s3://bucket/sennit/dr"], None, 2, "its own location"),
    (["dr1", "--backup-to", "s3://bucket"], None, 2, "its own location"),
    (["dr1"], "admin/profile", 2, "prod/admin/profile"),
    (["dr1"], "admin/password", 1, "prod/admin/password"),
    (["dr1"], "authority/ca.key", 1, "prod/authority/ca.key"),
])
def test_a_bad_standby_writes_nothing(setup, prod, tmp_path, args, missing, code, complaint):
    setup("db1", "db2", *BACKUP)
    if missing:
        (prod / missing).unlink()
    before = contents(tmp_path)
    assert complaint in setup(*STANDBY, *args, code=code)
    assert contents(tmp_path) == before
